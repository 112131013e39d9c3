import { connect, type Socket } from 'node:net'

/** Requests are pipelined over raw sockets: the HTTP client of Node.js needs ten times the CPU. */
const CONNECTIONS = 4
const DEPTH = 128
const END_OF_HEAD = '\r\n\r\n'
/** Back-off after a 429 response. */
const PAUSE_MS = 200

export interface Expected {
  readonly key: string
  readonly value: string
}

/** Reads every record with strong consistency and returns how many are missing or wrong. */
export async function countLost(
  url: string,
  records: readonly Expected[],
  onRead: () => void
): Promise<number> {
  const { hostname, port } = new URL(url)
  const source = records.values()
  const lost = await Promise.all(
    Array.from({ length: CONNECTIONS }, () =>
      readAlong(connect(Number(port), hostname), source, onRead)
    )
  )
  return lost.reduce((sum, some) => sum + some, 0)
}

/** The pipelined requests of one connection. Responses arrive in request order. */
class Questions {
  readonly #source: Iterator<Expected>
  readonly #asked: Expected[] = []
  readonly #refused: Expected[] = []

  constructor(source: Iterator<Expected>) {
    this.#source = source
  }

  /** Number of records that are in flight or waiting for a retry. */
  get owed(): number {
    return this.#asked.length + this.#refused.length
  }

  /** Returns the text of the requests that refill the pipeline. */
  next(): string {
    let requests = ''
    while (this.#asked.length < DEPTH) {
      const record: Expected | undefined = this.#refused.pop() ?? this.#source.next().value
      if (record === undefined) break
      this.#asked.push(record)
      requests += `GET /v1/kv/${record.key}?timeout=30000 HTTP/1.1\r\nhost: localhost\r\n\r\n`
    }
    return requests
  }

  answered(): Expected | undefined {
    return this.#asked.shift()
  }

  refused(record: Expected): void {
    this.#refused.push(record)
  }
}

/** Reads records until `source` is exhausted and returns how many are missing or wrong. */
function readAlong(
  socket: Socket,
  source: Iterator<Expected>,
  onRead: () => void
): Promise<number> {
  const questions = new Questions(source)
  let pause: NodeJS.Timeout | undefined
  let lost = 0
  let rest: Buffer = Buffer.alloc(0)
  const ask = (): void => {
    if (pause !== undefined) return
    const requests = questions.next()
    if (requests !== '') socket.write(requests)
    else if (questions.owed === 0) socket.end()
  }
  const askLater = (): void => {
    pause = undefined
    ask()
  }
  return new Promise((resolve, reject) => {
    socket.on('connect', ask)
    socket.on('error', reject)
    socket.on('close', () => {
      clearTimeout(pause)
      if (questions.owed === 0) resolve(lost)
      else reject(new Error(`the node closed the connection with ${questions.owed} reads pending`))
    })
    socket.on('data', (chunk: Buffer) => {
      rest = Buffer.concat([rest, chunk])
      for (let answer = takeAnswer(rest); answer !== undefined; answer = takeAnswer(rest)) {
        rest = rest.subarray(answer.length)
        const record = questions.answered()
        if (answer.status === 200 || answer.status === 404) {
          if (answer.status === 404 || answer.body !== record?.value) lost++
          onRead()
        } else if (answer.status === 429 && record !== undefined) {
          questions.refused(record)
          pause ??= setTimeout(askLater, PAUSE_MS)
        } else socket.destroy(new Error(`${record?.key}: ${answer.status} ${answer.body}`))
      }
      ask()
    })
  })
}

interface Answer {
  readonly status: number
  readonly body: string
  /** Size of head and body in bytes. */
  readonly length: number
}

/** Parses the first response in `bytes`; returns undefined if that response is incomplete. */
function takeAnswer(bytes: Buffer): Answer | undefined {
  const headEnd = bytes.indexOf(END_OF_HEAD)
  if (headEnd < 0) return undefined
  const head = bytes.subarray(0, headEnd).toString('latin1')
  const bodyAt = headEnd + END_OF_HEAD.length
  const length = bodyAt + Number(/^content-length: (\d+)$/im.exec(head)?.[1] ?? 0)
  if (bytes.length < length) return undefined
  const status = Number(head.slice(9, 12))
  return { status, body: bytes.subarray(bodyAt, length).toString(), length }
}
