import { connect, type Socket } from 'node:net'

/** Requests are pipelined over raw sockets: the HTTP client of Node.js needs ten times the CPU. */
const CONNECTIONS = 4
const DEPTH = 128
const END_OF_HEAD = '\r\n\r\n'
/** Back-off after a 429 response. */
const PAUSE_MS = 200

export interface ExpectedRecord {
  readonly key: string
  readonly value: string
}

/** Reads every record with strong consistency and returns how many are missing or wrong. */
export async function countLost(
  url: string,
  records: readonly ExpectedRecord[],
  onRead: () => void
): Promise<number> {
  const { hostname, port } = new URL(url)
  const source = records.values()
  const lost = await Promise.all(
    Array.from({ length: CONNECTIONS }, () =>
      readPipelined(connect(Number(port), hostname), source, onRead)
    )
  )
  return lost.reduce((sum, count) => sum + count, 0)
}

/** The pipelined requests of one connection. Responses arrive in request order. */
class Pipeline {
  readonly #source: Iterator<ExpectedRecord>
  readonly #inFlight: ExpectedRecord[] = []
  readonly #retries: ExpectedRecord[] = []

  constructor(source: Iterator<ExpectedRecord>) {
    this.#source = source
  }

  /** Number of records that are in flight or waiting for a retry. */
  get pending(): number {
    return this.#inFlight.length + this.#retries.length
  }

  /** Returns the text of the requests that refill the pipeline. */
  next(): string {
    let requests = ''
    while (this.#inFlight.length < DEPTH) {
      const record: ExpectedRecord | undefined = this.#retries.pop() ?? this.#source.next().value
      if (record === undefined) break
      this.#inFlight.push(record)
      requests += `GET /v1/kv/${record.key}?timeout=30000 HTTP/1.1\r\nhost: localhost\r\n\r\n`
    }
    return requests
  }

  takeOldest(): ExpectedRecord | undefined {
    return this.#inFlight.shift()
  }

  retry(record: ExpectedRecord): void {
    this.#retries.push(record)
  }
}

/** Reads records until `source` is exhausted and returns how many are missing or wrong. */
function readPipelined(
  socket: Socket,
  source: Iterator<ExpectedRecord>,
  onRead: () => void
): Promise<number> {
  const pipeline = new Pipeline(source)
  let pause: NodeJS.Timeout | undefined
  let lost = 0
  let rest: Buffer = Buffer.alloc(0)
  const send = (): void => {
    if (pause !== undefined) return
    const requests = pipeline.next()
    if (requests !== '') socket.write(requests)
    else if (pipeline.pending === 0) socket.end()
  }
  const resume = (): void => {
    pause = undefined
    send()
  }
  return new Promise((resolve, reject) => {
    socket.on('connect', send)
    socket.on('error', reject)
    socket.on('close', () => {
      clearTimeout(pause)
      if (pipeline.pending === 0) resolve(lost)
      else
        reject(new Error(`the node closed the connection with ${pipeline.pending} reads pending`))
    })
    socket.on('data', (chunk: Buffer) => {
      rest = Buffer.concat([rest, chunk])
      for (
        let response = parseResponse(rest);
        response !== undefined;
        response = parseResponse(rest)
      ) {
        rest = rest.subarray(response.length)
        const record = pipeline.takeOldest()
        if (response.status === 200 || response.status === 404) {
          if (response.status === 404 || response.body !== record?.value) lost++
          onRead()
        } else if (response.status === 429 && record !== undefined) {
          pipeline.retry(record)
          pause ??= setTimeout(resume, PAUSE_MS)
        } else socket.destroy(new Error(`${record?.key}: ${response.status} ${response.body}`))
      }
      send()
    })
  })
}

interface RawResponse {
  readonly status: number
  readonly body: string
  /** Size of head and body in bytes. */
  readonly length: number
}

/** Parses the first response in `bytes`; returns undefined if that response is incomplete. */
function parseResponse(bytes: Buffer): RawResponse | undefined {
  const headEnd = bytes.indexOf(END_OF_HEAD)
  if (headEnd < 0) return undefined
  const head = bytes.subarray(0, headEnd).toString('latin1')
  const bodyAt = headEnd + END_OF_HEAD.length
  const length = bodyAt + Number(/^content-length: (\d+)$/im.exec(head)?.[1] ?? 0)
  if (bytes.length < length) return undefined
  const status = Number(head.slice(9, 12))
  return { status, body: bytes.subarray(bodyAt, length).toString(), length }
}
