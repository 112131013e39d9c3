import { once } from 'node:events'
import { type IncomingMessage, request } from 'node:http'
import { type AddressInfo, connect, createServer, type Socket } from 'node:net'
import type { Readable } from 'node:stream'
import { expect } from 'vitest'

const STEP_MS = 20
const SLOW_BYTES_PER_SECOND = 2 * 1024 * 1024

/** How fast a reader takes its bytes. It can be changed at any time. */
export interface Pace {
  bytesPerSecond: number
}

/** Resolves with whether all bytes arrived, or with `closed` if the node ended the connection. */
export type Reader = (pace: Pace) => Promise<'complete' | 'closed'>

/** Pauses `stream` whenever it has delivered more than `pace` allows. */
export function throttle(stream: Readable, pace: Pace): void {
  let credit = pace.bytesPerSecond === 0 ? 0 : 1
  const timer = setInterval(() => {
    credit = Math.min(credit, 0) + (pace.bytesPerSecond * STEP_MS) / 1_000
    if (credit > 0) stream.resume()
  }, STEP_MS)
  stream.on('close', () => clearInterval(timer))
  stream.on('data', ({ length }: Buffer) => {
    credit = pace.bytesPerSecond === Number.POSITIVE_INFINITY ? 0 : credit - length
    if (credit < 0) stream.pause()
  })
}

/**
 * Starts stalled, slow and fast readers together. The slow and the fast ones must get everything.
 * The stalled ones then begin to read, and must get everything or find their connection closed.
 */
export async function readTogether(
  read: Reader,
  counts: { readonly stalled: number; readonly slow: number; readonly fast: number }
): Promise<void> {
  const start = (length: number, pace: Pace) =>
    Promise.all(Array.from({ length }, () => read(pace)))
  const stalledPace = { bytesPerSecond: 0 }
  const stalled = start(counts.stalled, stalledPace)
  const others = await Promise.all([
    start(counts.slow, { bytesPerSecond: SLOW_BYTES_PER_SECOND }),
    start(counts.fast, { bytesPerSecond: Number.POSITIVE_INFINITY })
  ])
  expect(others.flat()).not.toContain('closed')
  stalledPace.bytesPerSecond = Number.POSITIVE_INFINITY
  await stalled
}

/** Counts the occurrences of a text in a stream. */
class Counter {
  count = 0
  readonly #text: Buffer
  #tail: Buffer = Buffer.alloc(0)

  constructor(text: string) {
    this.#text = Buffer.from(text)
  }

  add(chunk: Buffer): void {
    const { length } = this.#text
    const seam = Buffer.concat([this.#tail, chunk.subarray(0, length - 1)])
    for (const bytes of [seam, chunk]) {
      for (let at = bytes.indexOf(this.#text); at >= 0; at = bytes.indexOf(this.#text, at + length))
        this.count++
    }
    this.#tail = (chunk.length < length ? seam : chunk).subarray(1 - length)
  }
}

interface Expected {
  /** The end of each answer. */
  readonly ending: string
  readonly count: number
  /** The least size of all answers together. */
  readonly bytes: number
  /** A text that means an error. */
  readonly error: string
}

/** Reads `stream` until all expected answers have arrived, and then closes it. */
export async function receive(
  stream: Readable,
  pace: Pace,
  expected: Expected
): ReturnType<Reader> {
  const [endings, errors] = [new Counter(expected.ending), new Counter(expected.error)]
  errors.add(Buffer.from('\r\n'))
  let bytes = 0
  let last: Buffer | undefined
  stream.on('error', () => {})
  stream.on('data', (chunk: Buffer) => {
    last = chunk
    bytes += chunk.length
    endings.add(chunk)
    errors.add(chunk)
    if (endings.count === expected.count || errors.count > 0) stream.destroy()
  })
  throttle(stream, pace)
  await new Promise((resolve) => stream.on('close', resolve))
  expect(errors.count, last?.subarray(-500).toString()).toBe(0)
  if (endings.count < expected.count) return 'closed'
  expect(bytes).toBeGreaterThanOrEqual(expected.bytes)
  return 'complete'
}

/** Opens a connection to the host and port of `url`, and sends `text` at once. */
export function sendRaw(url: string, text: string): Socket {
  const { hostname, port } = new URL(url)
  const socket = connect(Number(port), hostname)
  socket.write(text)
  return socket
}

/** Resolves when the headers of a successful response have arrived. */
export async function openResponse(url: string, body?: string): Promise<IncomingMessage> {
  const sent = request(url, { method: body === undefined ? 'GET' : 'POST', agent: false })
  const [response] = (await once(sent.end(body), 'response')) as [IncomingMessage]
  sent.on('error', () => {})
  if (response.statusCode !== 200) throw new Error((await response.toArray()).join(''))
  return response
}

export interface SlowLink extends Disposable {
  readonly address: string
}

/** A proxy for a port on this machine. `pace` applies to each direction of each connection. */
export async function slowLink(port: number, pace: Pace): Promise<SlowLink> {
  const server = createServer((near) => {
    const far = connect(port, '127.0.0.1')
    for (const [from, to] of [
      [near, far],
      [far, near]
    ] as const) {
      from.setNoDelay().on('error', () => {})
      from.on('data', (chunk) => to.write(chunk)).on('close', () => to.destroy())
      throttle(from, pace)
    }
  })
  await once(server.listen(0, '127.0.0.1'), 'listening')
  const address = `/ip4/127.0.0.1/tcp/${(server.address() as AddressInfo).port}`
  return { address, [Symbol.dispose]: () => void server.close() }
}
