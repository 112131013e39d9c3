import { connect, type Socket } from 'node:net'
import { expect } from 'vitest'

/**
 * Sends inline commands and compares the bytes of the replies, with a space for each line break.
 */
export class RawClient implements Disposable {
  readonly socket: Socket
  readonly closed: Promise<unknown>
  #received = ''

  constructor(url: URL | undefined) {
    this.socket = connect(Number(url?.port), '127.0.0.1').setEncoding('latin1')
    this.socket.on('data', (text: string) => {
      this.#received += text
    })
    this.closed = new Promise((resolve) => this.socket.on('close', resolve).on('error', resolve))
  }

  /** Sends the commands, which are separated by semicolons, in one write. */
  send(commands: string): this {
    this.socket.write(`${commands.replaceAll('; ', '\r\n')}\r\n`)
    return this
  }

  async expect(replies: string | RegExp): Promise<void> {
    const received = expect.poll(() => this.#received.replaceAll('\r\n', ' ').trimEnd(), {
      interval: 5
    })
    await (typeof replies === 'string' ? received.toBe(replies) : received.toMatch(replies))
    this.#received = ''
  }

  [Symbol.dispose](): void {
    this.socket.destroy()
  }
}
