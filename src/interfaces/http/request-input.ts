import type { ServerResponse } from 'node:http'
import type { Socket } from 'node:net'
import type { Cancel } from '../../base/platform/clock.ts'
import {
  ABORT_MESSAGES,
  type AbortReason,
  type Claim,
  type InputBudget,
  type InputKind,
  type Sender
} from '../../base/platform/input-budget.ts'
import { GUARANTEED_BYTES } from '../../base/platform/output-budget.ts'
import { progressOf } from '../../base/platform/socket-progress.ts'
import { errorOf, type Failure, failure } from '../../base/protocol/errors.ts'

export const DISCONNECTED = failure('unavailable', 'the client has disconnected')

export const ABORT_FAILURES: Readonly<Record<AbortReason, Failure>> = {
  stalled: failure('unavailable', ABORT_MESSAGES.stalled),
  overloaded: failure('overloaded', ABORT_MESSAGES.overloaded)
}

/**
 * The claims of one request on the input budget. All are released when the response has been sent
 * or its connection has closed.
 */
export class RequestInput implements Sender {
  readonly kind: InputKind
  readonly socket: Socket
  /** Set once the body must not be read any further. */
  failure: Failure | undefined
  /** Set by whoever is waiting for the body or for the budget. */
  onFailure: ((failed: Failure) => void) | undefined
  readonly #budget: InputBudget
  readonly #response: ServerResponse
  readonly #claims = new Set<Claim>()
  #bodyClaim: Claim | undefined

  constructor(budget: InputBudget, response: ServerResponse, kind: InputKind) {
    this.kind = kind
    this.#budget = budget
    this.#response = response
    const { socket } = response.req
    this.socket = socket
    const end = (): void => {
      socket.off('close', end)
      for (const claim of this.#claims) budget.release(claim)
      this.#fail(DISCONNECTED)
    }
    if (socket.destroyed || response.closed) this.failure = DISCONNECTED
    else {
      response.once('close', end)
      // A response that waits behind another one gets no 'close' event.
      socket.once('close', end)
    }
  }

  /** NaN for a chunked body. */
  get contentLength(): number {
    const { 'content-length': length = 0, 'transfer-encoding': coding } = this.#response.req.headers
    return coding === undefined ? Number(length) : Number.NaN
  }

  progress(): number | undefined {
    const { complete, readableLength, socket } = this.#response.req
    return complete || readableLength > 0 ? progressOf(socket) : socket.bytesRead
  }

  abort(reason: AbortReason): void {
    const response = this.#response
    if (response.headersSent) this.socket.destroy()
    else if (reason === 'stalled') response.setHeader('connection', 'close')
    this.#fail(ABORT_FAILURES[reason])
  }

  /** For a body that is kept whole. See `InputBudget.resizeOrWait`. */
  resizeOrWait(bytes: number, onGranted: () => void): boolean {
    this.#bodyClaim ??= this.#open()
    return this.#claimOrWait(this.#bodyClaim, bytes, onGranted)
  }

  /**
   * Reserves memory for a part of the body, and resolves to the function that releases it. Earlier
   * parts must get released without this one. A small request that has arrived never waits.
   */
  reserve(bytes: number): Promise<Cancel> {
    const isSmall = this.#response.req.complete && this.contentLength <= GUARANTEED_BYTES
    return this.reserveBuffer(isSmall ? 0 : bytes)
  }

  /** Like `reserve`, for memory that does not depend on the size of the body. */
  reserveBuffer(bytes: number): Promise<Cancel> {
    const claim = this.#open()
    const release = (): void => {
      this.#claims.delete(claim)
      this.#budget.release(claim)
    }
    return new Promise((resolve, reject) => {
      const onGranted = (): void => {
        this.onFailure = undefined
        resolve(release)
      }
      this.onFailure = (failed) => reject(errorOf(failed))
      if (this.failure !== undefined) this.onFailure(this.failure)
      else if (this.#claimOrWait(claim, bytes, onGranted)) onGranted()
    })
  }

  /** Resolves to the next piece of the body, or to undefined at its end. */
  async read(): Promise<Uint8Array | undefined> {
    const request = this.#response.req
    while (this.failure === undefined) {
      const piece: Uint8Array | null = request.read()
      if (piece !== null || request.complete) return piece ?? undefined
      await new Promise<void>((resolve) => {
        const wake = (): void => {
          request.off('readable', wake)
          resolve()
        }
        this.onFailure = wake
        request.on('readable', wake)
      })
    }
    throw errorOf(this.failure)
  }

  #claimOrWait(claim: Claim, bytes: number, onGranted: () => void): boolean {
    return this.failure === undefined && this.#budget.resizeOrWait(claim, bytes, onGranted)
  }

  #open(): Claim {
    const claim = this.#budget.open(this)
    this.#claims.add(claim)
    return claim
  }

  #fail(failed: Failure): void {
    if (this.failure !== undefined) return
    this.failure = failed
    this.onFailure?.(failed)
  }
}
