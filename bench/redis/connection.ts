import { once } from 'node:events'
import { connect, type Socket } from 'node:net'
import { HOST } from '../peers/peer.ts'

export function encode(...argv: readonly string[]): string {
  let text = `*${argv.length}\r\n`
  for (const argument of argv) text += `$${argument.length}\r\n${argument}\r\n`
  return text
}

/**
 * A minimal RESP2 client, so that the generator takes little CPU from the servers. It has one
 * request in flight, and finds the end of the reply by counting lines.
 */
export class Connection {
  readonly #socket: Socket
  #pending = Promise.withResolvers<string>()
  #received = ''
  #linesLeft = 0

  private constructor(port: number) {
    const buffer = Buffer.allocUnsafe(4_096)
    const callback = (length: number): boolean => {
      this.#onText(buffer.toString('latin1', 0, length))
      return true
    }
    this.#socket = connect({ host: HOST, port, noDelay: true, onread: { buffer, callback } })
    this.#socket.on('close', () =>
      this.#pending.reject(new Error('the server closed the connection'))
    )
  }

  static async open(port: number, database: number): Promise<Connection> {
    const connection = new Connection(port)
    await once(connection.#socket, 'connect')
    await connection.send(encode('SELECT', `${database}`), 1)
    return connection
  }

  /** Rejects if a reply is an error or null. */
  send(request: string, replyLines: number): Promise<string> {
    this.#pending = Promise.withResolvers()
    this.#received = ''
    this.#linesLeft = replyLines
    this.#socket.write(request, 'latin1')
    return this.#pending.promise
  }

  close(): void {
    this.#socket.destroy()
  }

  #onText(text: string): void {
    this.#received += text
    for (let at = text.indexOf('\n'); at >= 0; at = text.indexOf('\n', at + 1)) this.#linesLeft--
    if (/^\$?-/m.test(this.#received)) this.#pending.reject(new Error(this.#received))
    else if (this.#linesLeft === 0) this.#pending.resolve(this.#received)
  }
}
