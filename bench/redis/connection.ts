import { once } from 'node:events'
import { connect, type Socket } from 'node:net'
import process from 'node:process'
import { HOST } from '../peers/peer.ts'

export function encode(...argv: readonly string[]): string {
  let text = `*${argv.length}\r\n`
  for (const argument of argv) text += `$${argument.length}\r\n${argument}\r\n`
  return text
}

interface Pending {
  readonly resolve: (isAnswered: true) => void
  readonly reject: (error: Error) => void
  linesLeft: number
}

const buffer = Buffer.allocUnsafe(64 * 1024)

/**
 * A minimal RESP2 client, so that the generator takes little CPU from the servers. It finds the end
 * of a reply by counting lines. Requests that are sent together share one write.
 */
export class Connection {
  readonly #socket: Socket
  readonly #pending: Pending[] = []
  #output = ''

  private constructor(port: number) {
    const callback = (length: number): boolean => {
      this.#onText(buffer.toString('latin1', 0, length))
      return true
    }
    this.#socket = connect({ host: HOST, port, noDelay: true, onread: { buffer, callback } })
    this.#socket.on('close', () => this.#fail('the server closed the connection'))
  }

  static async open(port: number, database: number): Promise<Connection> {
    const connection = new Connection(port)
    await once(connection.#socket, 'connect')
    await connection.send(encode('SELECT', `${database}`), 1)
    return connection
  }

  /** Rejects if a reply is an error or null. */
  send(request: string, replyLines: number): Promise<true> {
    if (this.#output === '') process.nextTick(this.#flush)
    this.#output += request
    return new Promise((resolve, reject) =>
      this.#pending.push({ resolve, reject, linesLeft: replyLines })
    )
  }

  close(): void {
    this.#socket.destroy()
  }

  readonly #flush = (): void => {
    if (this.#socket.destroyed) this.#fail('the connection is closed')
    else this.#socket.write(this.#output, 'latin1')
    this.#output = ''
  }

  #onText(text: string): void {
    // Only errors and null contain a minus sign.
    if (text.includes('-')) this.#fail(text)
    for (let at = text.indexOf('\n'); at >= 0; at = text.indexOf('\n', at + 1)) {
      const oldest = this.#pending[0]
      if (oldest !== undefined && --oldest.linesLeft === 0) this.#pending.shift()?.resolve(true)
    }
  }

  #fail(message: string): void {
    for (const { reject } of this.#pending.splice(0)) reject(new Error(message))
  }
}
