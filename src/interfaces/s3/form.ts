import { isUtf8 } from 'node:buffer'
import { MIMEType } from 'node:util'
import { quote } from '../http/bad-request.ts'
import { S3Error } from './errors.ts'
import { uriDecode } from './request.ts'

// The parser is our own, because the libraries accept what must be refused. @fastify/busboy 3.2
// and busboy 1.6 skip a part whose headers they cannot use, so a file that contains the boundary
// would be stored cut off, and the upload would succeed. multipasta 0.2 rejects a valid form if a
// network read ends between its last two hyphens.

/** The limit of all that is not the file's content, as in S3. */
export const FIELDS_BYTES_MAX = 20 * 1024
const HEADERS_END = Buffer.from('\r\n\r\n')
/** Some clients escape a quote with a backslash, and others end a Windows path with one. */
const PARAMETER = /;\s*([\w*]+)=(?:"((?:\\"|[^"])*)"(?=\s*(?:;|$))|([^;\s]*))/g
const CONTAINS_BOUNDARY = 'a field or the file contains the boundary'

type Source = AsyncIterator<Uint8Array>

/** Returns undefined unless `type` is `multipart/form-data`. */
export function boundaryOf(type = ''): string | undefined {
  if (!/^multipart\/form-data *(;|$)/i.test(type)) return undefined
  return new MIMEType(type).params.get('boundary') || malformed('its type names no boundary')
}

/**
 * A `multipart/form-data` body (RFC 7578) that ends with the field `file`. It is read in two steps,
 * because its signature is among the fields, and must be verified before the file is accepted.
 */
export class Form {
  /** The fields before the file, by their names in lower case. */
  readonly fields = new Map<string, string>()
  filename = ''
  /** False if invalid bytes in a field or the file name have been replaced with U+FFFD. */
  isUtf8 = true
  readonly #delimiter: Buffer
  /** The line break lets the first delimiter look like the others. */
  #buffered: Buffer = Buffer.from('\r\n')
  #fieldBytes = 0

  constructor(boundary: string) {
    this.#delimiter = Buffer.from(`\r\n--${boundary}`)
  }

  required(name: string): string {
    const value = this.fields.get(name)
    if (value) return value
    throw new S3Error('InvalidArgument', `the form must have the field ${name} before its file`)
  }

  /** Reads `body` up to the content of the file. */
  async readFields(body: AsyncIterable<Uint8Array>): Promise<void> {
    const source = body[Symbol.asyncIterator]()
    try {
      await this.#textUntil(source, this.#delimiter)
      for (;;) {
        const part = (await this.#nextPart(source)) ?? malformed('it has no field called file')
        if (part.name === 'file') {
          this.filename = part.filename
          return
        }
        if (this.fields.has(part.name)) malformed(`it repeats the field ${quote(part.name)}`)
        this.fields.set(part.name, await this.#textUntil(source, this.#delimiter))
      }
    } finally {
      await source.return?.()
    }
  }

  /** Yields the file from the rest of the body. Fails at the end if the form is incomplete. */
  async *readFile(rest: AsyncIterable<Uint8Array>): AsyncGenerator<Uint8Array> {
    const source = rest[Symbol.asyncIterator]()
    try {
      yield* this.#until(source, this.#delimiter)
      // Other fields may follow, such as the button of an HTML form.
      for (let part = await this.#nextPart(source); part; part = await this.#nextPart(source)) {
        if (/^(file$|x-amz-)/.test(part.name)) malformed(`${quote(part.name)} follows the file`)
        await this.#textUntil(source, this.#delimiter)
      }
      await this.#readEpilogue(source)
    } finally {
      await source.return?.()
    }
  }

  /** Reads the headers after a delimiter. Returns undefined after the last one. */
  async #nextPart(source: Source) {
    while (this.#buffered.length < 2) await this.#fill(source)
    if (this.#buffered.toString('latin1', 0, 2) === '--') return undefined
    const headers = await this.#textUntil(source, HEADERS_END)
    if (!/^[ \t]*\r\n/.test(`${headers}\r\n`)) malformed(CONTAINS_BOUNDARY)
    const [, disposition = ''] = /\r\ncontent-disposition:([^\r]*)/i.exec(headers) ?? []
    const parameters = new Map<string | undefined, string | undefined>()
    for (const [, name, quoted, plain] of disposition.matchAll(PARAMETER)) {
      parameters.set(name?.toLowerCase(), quoted?.replaceAll('\\"', '"') ?? plain)
    }
    const name = parameters.get('name')?.toLowerCase() ?? malformed('a field has no name')
    const [, encoded] = /^utf-8'[^']*'(.*)/i.exec(parameters.get('filename*') ?? '') ?? []
    const path = encoded === undefined ? parameters.get('filename') : uriDecode(encoded)
    // Some clients send the whole path of the file.
    return { name, filename: path?.split(/[/\\]/).at(-1) ?? '' }
  }

  /** Reads the body to its end, so that the connection can be used again. */
  async #readEpilogue(source: Source): Promise<void> {
    const pieces: Uint8Array[] = [this.#buffered]
    for (let next = await source.next(); !next.done; next = await source.next()) {
      this.#count(next.value.length)
      pieces.push(next.value)
    }
    if (Buffer.concat(pieces).includes(this.#delimiter)) malformed(CONTAINS_BOUNDARY)
  }

  async #textUntil(source: Source, end: Buffer): Promise<string> {
    const pieces: Uint8Array[] = []
    this.#count(end.length)
    for await (const piece of this.#until(source, end)) {
      this.#count(piece.length)
      pieces.push(piece)
    }
    const bytes = Buffer.concat(pieces)
    this.isUtf8 &&= isUtf8(bytes)
    return bytes.toString()
  }

  /** Yields the bytes before `end`, and then skips it. */
  async *#until(source: Source, end: Buffer): AsyncGenerator<Uint8Array> {
    for (;;) {
      const buffered = this.#buffered
      const at = buffered.indexOf(end)
      // The last bytes may be the beginning of `end`.
      const size = at >= 0 ? at : Math.max(0, buffered.length - end.length + 1)
      this.#buffered = buffered.subarray(at >= 0 ? at + end.length : size)
      if (size > 0) yield buffered.subarray(0, size)
      if (at >= 0) return
      await this.#fill(source)
    }
  }

  async #fill(source: Source): Promise<void> {
    const { done, value } = await source.next()
    if (done) malformed('it ends before its last boundary')
    this.#buffered = Buffer.concat([this.#buffered, value])
  }

  #count(bytes: number): void {
    this.#fieldBytes += bytes
    if (this.#fieldBytes <= FIELDS_BYTES_MAX) return
    const message = `the fields of the form exceed the maximum of ${FIELDS_BYTES_MAX} bytes`
    throw new S3Error('MaxPostPreDataLengthExceededError', message)
  }
}

function malformed(reason: string): never {
  throw new S3Error('MalformedPOSTRequest', `the form is invalid: ${reason}`)
}
