import { once } from 'node:events'
import { connect, type Socket } from 'node:net'
import { HOST } from '../../peers/peer.ts'

export interface Summary {
  /** The first error in the reply. */
  error: string | undefined
  /** The last string or number in the reply. */
  last: string
}

/**
 * A RESP2 client for one command at a time. It skips through a reply without building it, so that a
 * large one does not delay the other measurements of this process.
 */
export class Client {
  readonly #socket: Socket
  #input = ''
  /** The length at which `#input` has the rest of a long string. */
  #neededLength = 0
  #itemsLeft = 0
  #summary: Summary = { error: undefined, last: '' }
  #pending: PromiseWithResolvers<Summary> | undefined

  private constructor(port: number) {
    this.#socket = connect({ host: HOST, port, noDelay: true }).setEncoding('latin1')
    this.#socket.on('data', (text: string) => this.#onText(text))
    this.#socket.on('close', () => this.#pending?.reject(new Error('the connection was closed')))
  }

  static async open(port: number): Promise<Client> {
    const client = new Client(port)
    await once(client.#socket, 'connect')
    return client
  }

  send(request: Uint8Array): Promise<Summary> {
    this.#itemsLeft = 1
    this.#summary = { error: undefined, last: '' }
    this.#pending = Promise.withResolvers()
    this.#socket.write(request)
    return this.#pending.promise
  }

  /** Returns the end of the reply, and rejects if it has an error. */
  async require(argv: readonly string[]): Promise<string> {
    const { error, last } = await this.send(requestOf(argv))
    if (error !== undefined) throw new Error(`${argv[0]}: ${error}`)
    return last
  }

  close(): void {
    this.#socket.destroy()
  }

  #onText(text: string): void {
    this.#input += text
    const input = this.#input
    if (input.length < this.#neededLength) return
    this.#neededLength = 0
    let at = 0
    for (let end = input.indexOf('\r\n'); end >= 0; end = input.indexOf('\r\n', at)) {
      const [type, line] = [input[at], input.slice(at + 1, end)]
      const hasBody = type === '$' && line !== '-1'
      const next = end + 2 + (hasBody ? Number(line) + 2 : 0)
      if (next > input.length) {
        this.#neededLength = next - at
        break
      }
      if (type === '-') this.#summary.error ??= line
      else if (type === '*') this.#itemsLeft += Math.max(0, Number(line))
      else this.#summary.last = hasBody ? input.slice(end + 2, next - 2) : line
      this.#itemsLeft--
      at = next
    }
    this.#input = input.slice(at)
    if (this.#itemsLeft === 0) this.#pending?.resolve(this.#summary)
  }
}

export function requestOf(argv: readonly string[]): Uint8Array {
  const items = argv.map((argument) => `$${argument.length}\r\n${argument}\r\n`)
  return Buffer.from(`*${argv.length}\r\n${items.join('')}`, 'latin1')
}
