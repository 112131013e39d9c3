import { once } from 'node:events'
import { connect, type Socket } from 'node:net'
import { expect } from 'vitest'

/** A TCP connection for sending raw HTTP text. */
export class RawHttp {
  readonly #socket: Socket
  readonly #ended: Promise<unknown>
  #text = ''

  constructor(url: URL) {
    this.#socket = connect(Number(url.port), '127.0.0.1')
    this.#socket.on('error', () => {})
    this.#socket.on('data', (chunk: Buffer) => {
      this.#text += chunk.toString()
    })
    this.#ended = once(this.#socket, 'close')
  }

  write(text: string): void {
    this.#socket.write(text)
  }

  get text(): string {
    return this.#text
  }

  get statuses(): number[] {
    return [...this.#text.matchAll(/HTTP\/1\.1 (\d{3}) /g)].map((match) => Number(match[1]))
  }

  get isOpen(): boolean {
    return this.#socket.readable && this.#socket.writable
  }

  /** Unlike `disconnect`, sends a TCP reset, which the server notices without probing. */
  reset(): void {
    this.#socket.resetAndDestroy()
  }

  disconnect(): void {
    this.#socket.destroy()
  }

  /** Waits until the connection closes, and returns all received text. */
  async end(): Promise<string> {
    await this.#ended
    return this.#text
  }
}

export const CLOSE = 'connection: close\r\n'

/** `head` holds additional header lines. */
export function rawRequest(start: string, head = '', body = ''): string {
  const length = body === '' ? '' : `content-length: ${body.length}\r\n`
  return `${start} HTTP/1.1\r\nhost: localhost\r\n${length}${head}\r\n${body}`
}

/** `expect.poll` with an interval that suits a server in the same process. */
export function poll<T>(read: () => T) {
  return expect.poll(read, { interval: 2, timeout: 5_000 })
}
