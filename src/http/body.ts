import type { IncomingMessage } from 'node:http'
import type { FastifyReply, FastifyRequest } from 'fastify'
import { unreachable } from '../platform/assert.ts'
import { realClock, realTimers } from '../platform/system.ts'
import { type Failure, failure } from '../protocol/errors.ts'
import { fail, guarded, keepSession } from './response.ts'

/** Bodies being read or waiting for their answer, over all callers. */
const BODIES_BYTES_MAX = 64 * 1024 * 1024

/** Bodies of requests, and the answers to those that did not come as they should. */
export class Bodies {
  readonly #reader = new BodyReader(BODIES_BYTES_MAX)

  /**
   * Hands `use` the body and the ms that are left of the timeout. The body counts as inside until
   * the answer left or the caller hung up.
   */
  read(
    request: FastifyRequest,
    reply: FastifyReply,
    limits: BodyLimits,
    use: (bytes: Uint8Array, leftMs: number) => void
  ): void {
    const { timeoutMs } = limits
    const began = realClock.monotonic()
    this.#reader.read(request.raw, limits, (body: Body) => {
      if (body.type === 'bytes') {
        const { length } = body.bytes
        if (length > 0) reply.raw.on('close', () => this.#reader.settle(length))
        const spent = length === 0 ? 0 : Math.floor(realClock.monotonic() - began)
        guarded(reply, () => use(body.bytes, Math.max(1, timeoutMs - spent)))
      } else if (body.type === 'cut-off') {
        reply.hijack()
      } else {
        keepSession(reply)
        fail(reply, withoutBody(body.type, limits))
      }
    })
  }
}

function withoutBody(
  why: 'too-large' | 'overloaded' | 'late',
  { bytesMax, timeoutMs }: BodyLimits
): Failure {
  switch (why) {
    case 'too-large':
      return failure('too_large', `the body is over ${bytesMax} bytes`)
    case 'overloaded':
      return failure('overloaded', 'this node is receiving too many bytes at once')
    case 'late':
      return failure('unavailable', `the body did not come within ${timeoutMs} ms`)
    default:
      return unreachable(why)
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

const NOTHING = new Uint8Array(0)

/** Bytes of bodies that are read now, over all requests of one door. */
export class BodyReader {
  readonly #bytesMax: number
  #inside = 0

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
    const { 'content-length': announced, 'transfer-encoding': coding } = request.headers
    const expected = announced === undefined ? 0 : Number(announced)
    if (expected === 0 && coding === undefined) {
      done({ type: 'bytes', bytes: NOTHING })
      return
    }
    if (expected > bytesMax) {
      request.resume()
      done({ type: 'too-large' })
      return
    }
    const chunks: Buffer[] = []
    let length = 0
    const end = (body: Body): void => {
      stopTimer()
      request.off('data', take).off('end', whole).off('close', lost)
      if (body.type !== 'bytes') this.settle(length)
      request.resume()
      done(body)
    }
    const take = (chunk: Buffer): void => {
      length += chunk.length
      this.#inside += chunk.length
      if (length > bytesMax) end({ type: 'too-large' })
      else if (this.#inside > this.#bytesMax) end({ type: 'overloaded' })
      else chunks.push(chunk)
    }
    const whole = (): void => end({ type: 'bytes', bytes: joined(chunks, length) })
    const lost = (): void => end({ type: 'cut-off' })
    let stopTimer = (): void => clearImmediate(soon)
    // Most bodies came with their head and are whole by then: they need no timer.
    const soon = setImmediate(() => {
      stopTimer = realTimers.after(timeoutMs, () => end({ type: 'late' }))
    })
    request.on('data', take).on('end', whole).on('close', lost)
    // Told on 'close' as well, where it is dealt with.
    request.on('error', () => {})
  }

  /** `bytes` of bodies are no longer needed. */
  settle(bytes: number): void {
    this.#inside -= bytes
  }
}

/** Of its own memory: a view of a socket's buffer would keep all of it, and values are kept. */
function joined(chunks: readonly Buffer[], length: number): Uint8Array {
  const bytes = new Uint8Array(length)
  let offset = 0
  for (const chunk of chunks) {
    bytes.set(chunk, offset)
    offset += chunk.length
  }
  return bytes
}
