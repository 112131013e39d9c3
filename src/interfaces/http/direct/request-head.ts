import type { IncomingHttpHeaders } from 'node:http'

export interface RequestHead {
  readonly method: string
  readonly url: string
  /** Shared by consecutive requests with equal headers, so it must not be modified. */
  readonly headers: IncomingHttpHeaders
  readonly headBytes: number
  readonly bodyBytes: number
}

type Fields = Pick<RequestHead, 'headers' | 'bodyBytes'>

const HEAD_BYTES_MAX = 8 * 1024

const REQUEST_LINE = /^(GET|PUT|DELETE|POST|HEAD) (\/[!"$-~]*) HTTP\/1\.1\r\n/
const FIELD_LINE = /^([A-Za-z0-9-]+): ([!-~](?:[ -~]*[!-~])?)$/
const CONTENT_LENGTH = /^\d{1,9}$/

/** These headers change how a message is framed, or what follows it on the connection. */
const FRAMING_HEADERS: ReadonlySet<string> = new Set([
  'transfer-encoding',
  'expect',
  'upgrade',
  'proxy-connection'
])

/**
 * Parses the request line and headers, but only in a form that all HTTP parsers agree on: HTTP/1.1
 * in printable ASCII, with a Host, no repeated header, and a body of known length. Other input is
 * not rejected, but left to the parser of Node.js. Each connection has its own reader.
 */
export class HeadReader {
  /** Most clients send the same headers with each request, so the last result is kept. */
  #lastText = ''
  #lastFields: Fields | undefined

  /**
   * Returns undefined unless `chunk` starts with a complete request head that this class
   * recognizes.
   */
  read(chunk: Buffer): RequestHead | undefined {
    const text = chunk.toString('latin1', 0, HEAD_BYTES_MAX)
    const line = REQUEST_LINE.exec(text)
    const end = text.indexOf('\r\n\r\n')
    if (line === null || end < 0) return undefined
    const fieldsText = text.slice(line[0].length, end)
    if (fieldsText !== this.#lastText) {
      this.#lastText = fieldsText
      this.#lastFields = parseFields(fieldsText)
    }
    if (this.#lastFields === undefined) return undefined
    const { headers, bodyBytes } = this.#lastFields
    const method = line[1] as string
    return { method, url: line[2] as string, headers, headBytes: end + 4, bodyBytes }
  }
}

function parseFields(text: string): Fields | undefined {
  // Use an object without a prototype. V8 stores it as a hash table, so new header names cause no
  // recompilation.
  const headers: IncomingHttpHeaders = Object.create(null)
  for (const line of text.split('\r\n')) {
    const field = FIELD_LINE.exec(line)
    if (field === null) return undefined
    const name = (field[1] as string).toLowerCase()
    if (name in headers || FRAMING_HEADERS.has(name)) return undefined
    headers[name] = field[2]
  }
  const { host, connection = 'keep-alive', 'content-length': length = '0' } = headers
  if (host === undefined || connection.toLowerCase() !== 'keep-alive') return undefined
  return CONTENT_LENGTH.test(length) ? { headers, bodyBytes: Number(length) } : undefined
}
