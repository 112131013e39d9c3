import { connect, type Socket } from 'node:net'

const CONNECTIONS_PER_NODE = 16
const KEYS = 1_999
const VALUE = 'x'.repeat(100)
/** Every third request is a get. */
const GET_PERIOD = 3
const EXPECTED_STATUS = /^HTTP\/1\.1 (200|404)/

/**
 * Sends HTTP puts and gets over plain sockets, so that V8 wastes no time optimizing an HTTP client.
 */
export class ScratchLoad {
  /** The number of requests that have succeeded. */
  completed = 0
  readonly #sockets: Socket[]
  readonly #headers: string
  #sent = 0
  #pending = 0
  #endAt = 0
  #run: PromiseWithResolvers<void> | undefined
  #error: Error | undefined

  constructor(urls: readonly URL[], token: string) {
    this.#headers = `host: localhost\r\nauthorization: Bearer ${token}\r\n`
    this.#sockets = urls.flatMap((url) =>
      Array.from({ length: CONNECTIONS_PER_NODE }, () => this.#connect(url))
    )
  }

  /** Keeps one request in flight on each connection, and then waits for the last responses. */
  async run(durationMs: number): Promise<void> {
    if (this.#error !== undefined) throw this.#error
    this.#run = Promise.withResolvers()
    this.#endAt = performance.now() + durationMs
    this.#pending = this.#sockets.length
    for (const socket of this.#sockets) socket.write(this.#request(this.#sent++))
    await this.#run.promise
  }

  close(): void {
    for (const socket of this.#sockets) socket.destroy()
  }

  #connect({ hostname, port }: URL): Socket {
    const socket = connect({ host: hostname, port: Number(port), noDelay: true })
    return socket
      .on('data', (chunk: Buffer) => this.#onResponse(socket, chunk))
      .on('error', (error) => this.#fail(error))
      .on('close', () => this.#fail(new Error('a connection to the scratch cluster closed')))
  }

  #request(number: number): string {
    // Squaring the number makes some keys repeat early, so that gets find values and puts replace
    // them.
    const head = `/v1/kv/warm-up/${(number * number) % KEYS} HTTP/1.1\r\n${this.#headers}`
    if (number % GET_PERIOD === 0) return `GET ${head}\r\n`
    return `PUT ${head}content-length: ${VALUE.length}\r\n\r\n${VALUE}`
  }

  /** A response is small and written at once, so it arrives as one chunk. */
  #onResponse(socket: Socket, chunk: Buffer): void {
    if (EXPECTED_STATUS.test(chunk.toString('latin1'))) this.completed++
    if (performance.now() < this.#endAt) socket.write(this.#request(this.#sent++))
    else if (--this.#pending === 0) this.#run?.resolve()
  }

  #fail(error: Error): void {
    this.#error ??= error
    this.#run?.reject(error)
  }
}
