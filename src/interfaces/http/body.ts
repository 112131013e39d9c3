import type { ServerResponse } from 'node:http'
import type { Cancel } from '../../base/platform/clock.ts'
import type { InputBudget, Sender } from '../../base/platform/input-budget.ts'
import { GUARANTEED_BYTES } from '../../base/platform/output-budget.ts'
import { realClock, realTimers } from '../../base/platform/system.ts'
import { type Failure, failure } from '../../base/protocol/errors.ts'
import type { Handler, HttpReply } from './exchange.ts'
import { uploading } from './files/uploading.ts'
import { ABORT_FAILURES, DISCONNECTED, RequestInput } from './request-input.ts'
import { echoSessionToken, sendError } from './response.ts'

interface BodyLimits {
  readonly bytesMax: number
  readonly timeoutMs: number
}

type OnBody = (body: Uint8Array | Failure) => void

const EMPTY = new Uint8Array(0)
const ignore = (): void => {}
/** A request that has arrived and does not wait for the budget is never aborted. */
const COMPLETE: Sender = { kind: 'http', progress: () => undefined, abort: ignore }

/**
 * Counts a body that was read elsewhere. Returns the function that releases it, or undefined if it
 * does not fit.
 */
export function tryReserveBody(budget: InputBudget, bytes: number): Cancel | undefined {
  if (bytes <= GUARANTEED_BYTES) return ignore
  const claim = budget.open(COMPLETE)
  return budget.tryResize(claim, bytes) ? () => budget.release(claim) : undefined
}

/** Reads the whole body, which counts against the input budget until the response closes. */
export function readBody(
  reply: HttpReply,
  limits: BodyLimits,
  onBody: (bytes: Uint8Array, remainingMs: number) => ReturnType<Handler>
): void {
  const { raw, backend } = reply.request
  const startedAt = realClock.monotonic()
  const done: OnBody = (body) => {
    if (body instanceof Uint8Array) {
      const elapsedMs = body.length === 0 ? 0 : Math.floor(realClock.monotonic() - startedAt)
      reply.attempt(() => onBody(body, Math.max(1, limits.timeoutMs - elapsedMs)))
    } else if (body !== DISCONNECTED) {
      // Discard the rest. Closing while the client is sending would lose the response.
      raw.resume()
      echoSessionToken(reply)
      sendError(reply, body)
    }
  }
  const expectedBytes = Number(raw.headers['content-length'] ?? 0)
  if (expectedBytes === 0 && raw.headers['transfer-encoding'] === undefined) done(EMPTY)
  else if (expectedBytes > limits.bytesMax) done(tooLarge(limits))
  else new BodyReader(backend().input, reply.raw, limits, done).start(expectedBytes)
}

const tooLarge = ({ bytesMax }: BodyLimits): Failure =>
  failure('too_large', `the body exceeds the maximum of ${bytesMax} bytes`)

/** Copies one body into a buffer, and pauses the request while the budget has no room for that. */
class BodyReader {
  readonly #budget: InputBudget
  readonly #response: ServerResponse
  readonly #limits: BodyLimits
  readonly #done: OnBody
  #input: RequestInput | undefined
  /** 0 for a chunked body. */
  #expectedBytes = 0
  #buffer = EMPTY
  #length = 0
  #stopTimer: Cancel = ignore

  constructor(budget: InputBudget, response: ServerResponse, limits: BodyLimits, done: OnBody) {
    this.#budget = budget
    this.#response = response
    this.#limits = limits
    this.#done = done
  }

  start(expectedBytes: number): void {
    this.#expectedBytes = expectedBytes
    // Start the timer one event-loop turn later. Most bodies are complete by then, which saves the
    // timer.
    const immediate = setImmediate(() => {
      this.#stopTimer = realTimers.after(this.#limits.timeoutMs, () => this.#onTimeout())
    })
    this.#stopTimer = () => clearImmediate(immediate)
    const request = this.#response.req
    request.on('data', this.#onData).on('end', this.#onEnd).on('close', this.#onClose)
    // A 'close' event follows every error.
    request.on('error', ignore)
  }

  readonly #onData = (chunk: Buffer): void => {
    const length = this.#length + chunk.length
    if (length > this.#limits.bytesMax) this.#finish(tooLarge(this.#limits))
    else if (length > this.#buffer.length && !this.#tryGrow(length))
      this.#response.req.pause().unshift(chunk)
    else {
      this.#buffer.set(chunk, this.#length)
      this.#length = length
    }
  }

  readonly #onEnd = (): void => {
    const isFull = this.#length === this.#buffer.length
    this.#finish(isFull ? this.#buffer : this.#buffer.slice(0, this.#length))
  }

  readonly #onClose = (): void => this.#finish(DISCONNECTED)

  #onTimeout(): void {
    const { timeoutMs } = this.#limits
    const late = `the body did not arrive within ${timeoutMs} ms; retry with a longer timeout`
    const isWaiting = this.#response.req.isPaused()
    this.#finish(isWaiting ? ABORT_FAILURES.overloaded : failure('unavailable', late))
  }

  #tryGrow(neededBytes: number): boolean {
    // Content-Length alone reserves nothing, because the body may never follow.
    const bytesMax = neededBytes <= GUARANTEED_BYTES ? GUARANTEED_BYTES : this.#limits.bytesMax
    const wantedBytes = this.#expectedBytes || Math.max(neededBytes, 2 * this.#length)
    const bytes = Math.min(bytesMax, wantedBytes)
    if (bytes > GUARANTEED_BYTES && !this.#reserve(bytes)) return false
    const buffer = new Uint8Array(bytes)
    if (this.#length > 0) buffer.set(this.#buffer)
    this.#buffer = buffer
    return true
  }

  #reserve(bytes: number): boolean {
    const request = this.#response.req
    this.#input ??= new RequestInput(this.#budget, this.#response, 'http')
    this.#input.onFailure = (failed) => this.#finish(failed)
    if (this.#input.resizeOrWait(bytes, () => request.resume())) return true
    uploading.add(request.socket)
    return false
  }

  #finish(body: Uint8Array | Failure): void {
    const request = this.#response.req
    this.#stopTimer()
    this.#buffer = EMPTY
    request.off('data', this.#onData).off('end', this.#onEnd).off('close', this.#onClose)
    if (this.#input !== undefined) {
      this.#input.onFailure = undefined
      uploading.delete(request.socket)
    }
    this.#done(body)
  }
}
