import type { IncomingMessage } from 'node:http'
import type { FastifyReply, FastifyRequest } from 'fastify'
import { unreachable } from '../platform/assert.ts'
import { realClock, realTimers } from '../platform/system.ts'
import { type Failure, failure } from '../protocol/errors.ts'
import { catchBadRequest, echoSessionToken, sendError } from './response.ts'

/** Bodies being read or waiting for their answer, over all callers. */
const BODIES_BYTES_MAX = 64 * 1024 * 1024

/** Bodies of requests, and the answers to those that did not come as they should. */
export class RequestBodies {
  readonly #reader = new BodyReader(BODIES_BYTES_MAX)

  /**
   * Hands `use` the body and the ms that are left of the timeout. The body counts as inside until
   * the answer left or the caller hung up.
   */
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
      } else if (body.type === 'cut-off') {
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
      return failure('too_large', `the body is over ${bytesMax} bytes`)
    case 'overloaded':
      return failure('overloaded', 'this node is receiving too many bytes at once')
    case 'late':
      return failure('unavailable', `the body did not come within ${timeoutMs} ms`)
    default:
      return unreachable(reason)
  }
}

export interface BodyLimits {
  readonly bytesMax: number
  /** For all of it to come. */
  readonly timeoutMs: number
}

/** `cut-off`: the caller hung up; nobody reads an answer. */
export type Body =
  | { readonly type: 'bytes'; readonly bytes: Uint8Array }
  | { readonly type: 'too-large' | 'overloaded' | 'late' | 'cut-off' }

const EMPTY = new Uint8Array(0)

/** Bytes of bodies that are read now, over all requests of one door. */
export class BodyReader {
  readonly #bytesMax: number
  #bufferedBytes = 0

  constructor(bytesMax: number) {
    this.#bytesMax = bytesMax
  }

  /**
   * Calls `done` once with the body of `request`. Its bytes count as inside until `settle` is
   * called. A body beyond its limits is judged at once and the rest of it dropped as it comes:
   * closing the connection under a caller who still sends would lose the answer.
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
    const onClose = (): void => finish({ type: 'cut-off' })
    let stopTimer = (): void => clearImmediate(immediate)
    // Most bodies came with their head and are whole by then: they need no timer.
    const immediate = setImmediate(() => {
      stopTimer = realTimers.after(timeoutMs, () => finish({ type: 'late' }))
    })
    request.on('data', onData).on('end', onEnd).on('close', onClose)
    // Told on 'close' as well, where it is dealt with.
    request.on('error', () => {})
  }

  /** `bytes` of bodies are no longer needed. */
  release(bytes: number): void {
    this.#bufferedBytes -= bytes
  }
}

/** Of its own memory: a view of a socket's buffer would keep all of it, and values are kept. */
function copyChunks(chunks: readonly Buffer[], length: number): Uint8Array {
  const bytes = new Uint8Array(length)
  let offset = 0
  for (const chunk of chunks) {
    bytes.set(chunk, offset)
    offset += chunk.length
  }
  return bytes
}
