import type { IncomingMessage } from 'node:http'
import type { FastifyReply, FastifyRequest } from 'fastify'
import { unreachable } from '../../base/platform/assert.ts'
import { realClock, realTimers } from '../../base/platform/system.ts'
import { type Failure, failure } from '../../base/protocol/errors.ts'
import { catchBadRequest, echoSessionToken, sendError } from './response.ts'

/** Limits the total size of the bodies of all requests in progress. */
const BODIES_BYTES_MAX = 64 * 1024 * 1024

interface BodyLimits {
  readonly bytesMax: number
  readonly timeoutMs: number
}

/** `aborted` means that the client disconnected. */
type Body =
  | { readonly type: 'bytes'; readonly bytes: Uint8Array }
  | { readonly type: 'too-large' | 'overloaded' | 'late' | 'aborted' }

const EMPTY = new Uint8Array(0)

export class RequestBodies {
  readonly #reader = new BodyReader(BODIES_BYTES_MAX)

  /**
   * Counts a body that was read elsewhere toward BODIES_BYTES_MAX. Returns false if it does not
   * fit.
   */
  tryReserve(bytes: number): boolean {
    return this.#reader.tryReserve(bytes)
  }

  release(bytes: number): void {
    this.#reader.release(bytes)
  }

  /** Reads the body, which then counts toward `BODIES_BYTES_MAX` until the response closes. */
  read(
    request: FastifyRequest,
    reply: FastifyReply,
    limits: BodyLimits,
    onBody: (bytes: Uint8Array, remainingMs: number) => void
  ): void {
    const { timeoutMs } = limits
    const startedAt = realClock.monotonic()
    this.#reader.read(request.raw, limits, (body: Body) => {
      if (body.type === 'bytes') {
        const { length } = body.bytes
        if (length > 0) reply.raw.on('close', () => this.#reader.release(length))
        const elapsedMs = length === 0 ? 0 : Math.floor(realClock.monotonic() - startedAt)
        catchBadRequest(reply, () => onBody(body.bytes, Math.max(1, timeoutMs - elapsedMs)))
      } else if (body.type === 'aborted') {
        reply.hijack()
      } else {
        echoSessionToken(reply)
        sendError(reply, bodyFailure(body.type, limits))
      }
    })
  }
}

function bodyFailure(
  reason: 'too-large' | 'overloaded' | 'late',
  { bytesMax, timeoutMs }: BodyLimits
): Failure {
  switch (reason) {
    case 'too-large':
      return failure('too_large', `the body exceeds the maximum of ${bytesMax} bytes`)
    case 'overloaded':
      return failure(
        'overloaded',
        `this node has reached its limit of ${BODIES_BYTES_MAX} bytes of request bodies in ` +
          'progress; retry later'
      )
    case 'late':
      return failure(
        'unavailable',
        `the body did not arrive within ${timeoutMs} ms; retry with a longer timeout`
      )
    default:
      return unreachable(reason)
  }
}

class BodyReader {
  readonly #bytesMax: number
  #bufferedBytes = 0

  constructor(bytesMax: number) {
    this.#bytesMax = bytesMax
  }

  /**
   * Calls `done` once. The caller must `release` the bytes of a complete body. A body that exceeds
   * a limit fails immediately, and the rest is read and discarded: closing the connection while the
   * client is sending would lose the response.
   */
  read(request: IncomingMessage, limits: BodyLimits, done: (body: Body) => void): void {
    const { bytesMax, timeoutMs } = limits
    const { 'content-length': contentLength, 'transfer-encoding': coding } = request.headers
    const expectedBytes = contentLength === undefined ? 0 : Number(contentLength)
    if (expectedBytes === 0 && coding === undefined) {
      done({ type: 'bytes', bytes: EMPTY })
      return
    }
    if (expectedBytes > bytesMax) {
      request.resume()
      done({ type: 'too-large' })
      return
    }
    const chunks: Buffer[] = []
    let length = 0
    const finish = (body: Body): void => {
      stopTimer()
      request.off('data', onData).off('end', onEnd).off('close', onClose)
      if (body.type !== 'bytes') this.release(length)
      request.resume()
      done(body)
    }
    const onData = (chunk: Buffer): void => {
      length += chunk.length
      this.#bufferedBytes += chunk.length
      if (length > bytesMax) finish({ type: 'too-large' })
      else if (this.#bufferedBytes > this.#bytesMax) finish({ type: 'overloaded' })
      else chunks.push(chunk)
    }
    const onEnd = (): void => finish({ type: 'bytes', bytes: copyChunks(chunks, length) })
    const onClose = (): void => finish({ type: 'aborted' })
    let stopTimer = (): void => clearImmediate(immediate)
    // Start the timer one event-loop turn later. Most bodies are complete by then, which saves the
    // timer.
    const immediate = setImmediate(() => {
      stopTimer = realTimers.after(timeoutMs, () => finish({ type: 'late' }))
    })
    request.on('data', onData).on('end', onEnd).on('close', onClose)
    // A 'close' event follows every error and is handled above.
    request.on('error', () => {})
  }

  tryReserve(bytes: number): boolean {
    if (this.#bufferedBytes + bytes > this.#bytesMax) return false
    this.#bufferedBytes += bytes
    return true
  }

  release(bytes: number): void {
    this.#bufferedBytes -= bytes
  }
}

/** Even one chunk is copied, so that the socket buffer can be freed. */
function copyChunks(chunks: readonly Buffer[], length: number): Uint8Array {
  const bytes = new Uint8Array(length)
  let offset = 0
  for (const chunk of chunks) {
    bytes.set(chunk, offset)
    offset += chunk.length
  }
  return bytes
}
