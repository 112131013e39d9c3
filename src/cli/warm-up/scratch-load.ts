import { connect, type Socket } from 'node:net'

const CONNECTIONS = 12
const KEYS = 1_999
const VALUE = 'x'.repeat(100)
/** Every third request is a get. */
const GET_PERIOD = 3
const EXPECTED_STATUS = /^HTTP\/1\.1 (200|404)/

/** Sends puts and gets over plain sockets, so that V8 compiles no HTTP client for them. */
export class ScratchLoad {
  /** The number of requests that have succeeded. */
  completed = 0
  readonly #sockets: Socket[]
  readonly #headers: string
  #sent = 0
  #pending = 0
  #round: PromiseWithResolvers<void> | undefined
  #error: Error | undefined

  constructor(url: URL, token: string) {
    this.#headers = `host: ${url.host}\r\nauthorization: Bearer ${token}\r\n`
    this.#sockets = Array.from({ length: CONNECTIONS }, () =>
      connect({ host: url.hostname, port: Number(url.port), noDelay: true })
        .on('data', (chunk) => this.#onResponse(chunk))
        .on('error', (error) => this.#fail(error))
        .on('close', () => this.#fail(new Error('a connection to the scratch cluster closed')))
    )
  }

  /** Sends one request on each connection, and waits for all responses. */
  async round(): Promise<void> {
    if (this.#error !== undefined) throw this.#error
    this.#round = Promise.withResolvers()
    this.#pending = CONNECTIONS
    for (const socket of this.#sockets) socket.write(this.#request(this.#sent++))
    await this.#round.promise
  }

  close(): void {
    for (const socket of this.#sockets) socket.destroy()
  }

  #request(number: number): string {
    // Squares make some keys repeat early, so that gets find values and puts replace them.
    const head = `/v1/kv/warm-up/${(number * number) % KEYS} HTTP/1.1\r\n${this.#headers}`
    if (number % GET_PERIOD === 0) return `GET ${head}\r\n`
    return `PUT ${head}content-length: ${VALUE.length}\r\n\r\n${VALUE}`
  }

  /** A response is small and written at once, so it arrives as one chunk. */
  #onResponse(chunk: Buffer): void {
    if (EXPECTED_STATUS.test(chunk.toString('latin1'))) this.completed++
    if (--this.#pending === 0) this.#round?.resolve()
  }

  #fail(error: Error): void {
    this.#error ??= error
    this.#round?.reject(error)
  }
}
