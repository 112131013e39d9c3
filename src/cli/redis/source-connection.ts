import { connect, isIP, type Socket } from 'node:net'
import { connect as connectTls, type SecureContextOptions } from 'node:tls'
import { utf8 } from '../../base/protocol/bytes.ts'
import { errorOf, failure } from '../../base/protocol/errors.ts'
import { toByteString } from '../../client/redis/byte-string.ts'
import { type ByteString, ReplyError } from '../../client/redis/reply.ts'
import { encodeReply } from '../../interfaces/redis/server/reply-encoder.ts'
import { InvalidOptions } from '../../node/options.ts'
import { codeOf, tlsAdvice } from '../client-tls.ts'
import type { SourceAddress } from './source-url.ts'

const LINE_BYTES_MAX = 64 * 1024
const BULK_BYTES_MAX = 256 * 1024 * 1024
const NESTING_MAX = 8

/** Integer replies stay strings, because a number cannot hold all 64 bits. */
export type SourceReply = ByteString | null | readonly SourceReply[]

/**
 * A RESP2 connection to the Redis server that is being imported. Concurrent calls are pipelined.
 */
export class SourceConnection implements Disposable {
  /** Names the server in messages. */
  readonly name: string
  readonly #socket: Socket
  readonly #chunks: AsyncIterator<ByteString>
  readonly #timeoutMs: number
  readonly #signal: AbortSignal
  #unread: ByteString = ''
  #lastReply: Promise<unknown> = Promise.resolve()

  constructor(
    { host, port, usesTls }: SourceAddress,
    tls: SecureContextOptions,
    timeoutMs: number,
    signal: AbortSignal
  ) {
    this.name = `Redis at ${isIP(host) === 6 ? `[${host}]` : host}:${port}`
    this.#timeoutMs = timeoutMs
    this.#signal = signal
    const options = { host, port, signal, ...(isIP(host) ? {} : { servername: host }) }
    const socket = usesTls ? connectTls({ ...options, ...tls }) : connect(options)
    socket.setNoDelay().setEncoding('latin1')
    socket.on('timeout', () => socket.destroy(new Error(`no reply within ${timeoutMs} ms`)))
    this.#socket = socket
    this.#chunks = socket[Symbol.asyncIterator]()
  }

  async logIn(credentials: readonly string[]): Promise<void> {
    const words = credentials.map((word) => toByteString(utf8(word)))
    try {
      await this.call(words.length > 0 ? 'auth' : 'ping', ...words)
    } catch (error) {
      if (!(error instanceof ReplyError)) throw error
      // The server's text is left out, because it can quote the password.
      if (words.length > 0) throw new InvalidOptions(`${this.name} refused the user or password`)
      if (error.code !== 'NOAUTH') throw error
      throw new InvalidOptions(`${this.name} needs a password; put it in the URL or REDISCLI_AUTH`)
    }
  }

  /** Rejects with a ReplyError if Redis returns an error. The connection remains usable. */
  async call<T extends SourceReply = ByteString>(
    ...argv: readonly (ByteString | number)[]
  ): Promise<T> {
    this.#socket.write(encodeReply(argv.map(String), false), 'latin1')
    const next = this.#lastReply.then(async () => {
      const line = await this.#readLine()
      return line.startsWith('-') ? new ReplyError(line.slice(1)) : this.#readValue(line, 0)
    })
    this.#lastReply = next
    const reply = await next
    if (reply instanceof ReplyError) throw reply
    return reply as T
  }

  [Symbol.dispose](): void {
    this.#socket.destroy()
  }

  async #readValue(line: ByteString, depth: number): Promise<SourceReply> {
    if (/^[+:]/.test(line)) return line.slice(1)
    if (!/^[$*](-1|\d+)$/.test(line) || depth > NESTING_MAX) this.#fail('the reply is not RESP')
    const length = Number(line.slice(1))
    if (length < 0) return null
    if (line.startsWith('$')) {
      if (length > BULK_BYTES_MAX)
        this.#fail(`an element has ${length} bytes; the maximum is ${BULK_BYTES_MAX}`)
      while (this.#unread.length < length + 2) await this.#receive()
      return this.#take(length)
    }
    const items: SourceReply[] = []
    while (items.length < length)
      items.push(await this.#readValue(await this.#readLine(), depth + 1))
    return items
  }

  async #readLine(): Promise<ByteString> {
    while (!this.#unread.includes('\r\n')) {
      if (this.#unread.length > LINE_BYTES_MAX) this.#fail('the reply is not RESP')
      await this.#receive()
    }
    return this.#take(this.#unread.indexOf('\r\n'))
  }

  /** Consumes `length` bytes and the CRLF after them. */
  #take(length: number): ByteString {
    const text = this.#unread.slice(0, length)
    this.#unread = this.#unread.slice(length + 2)
    return text
  }

  async #receive(): Promise<void> {
    this.#socket.setTimeout(this.#timeoutMs)
    const chunk = await this.#chunks.next().catch((error) => this.#onSocketError(error))
    this.#socket.setTimeout(0)
    if (chunk.done) this.#fail('the server closed the connection')
    this.#unread += chunk.value
  }

  #onSocketError(error: Error): never {
    const code = codeOf(error)
    const advice = tlsAdvice(error, 'use redis:// for a server without TLS')
    if (advice !== undefined) {
      throw new InvalidOptions(`TLS to ${this.name} failed (${code}); ${advice}`)
    }
    // A reset or timeout before the first byte suggests that only one side is using TLS.
    const mayMismatch = !this.#socket.bytesRead && (code === 'ECONNRESET' || code === '')
    const hint = mayMismatch ? '; check whether the port needs redis:// or rediss://' : ''
    return this.#fail((error.message || code) + hint)
  }

  #fail(reason: string): never {
    this.#signal.throwIfAborted()
    throw errorOf(failure('unavailable', `cannot read from ${this.name}: ${reason.trim()}`))
  }
}

/** Redis has no code for this. The second text is that of a KeyMesh cluster before its upgrade. */
export function isUnsupportedCommand(error: unknown): boolean {
  const pattern = /^ERR (unknown command|the request needs cluster version)/
  return error instanceof ReplyError && pattern.test(error.message)
}
