import type { Clock } from '../../../base/platform/clock.ts'
import { operationTypeOf } from '../../../base/protocol/commands/command.ts'
import { LARGE_WRITE_BYTES } from '../../../base/protocol/limits.ts'
import { LOCAL_COMMIT_MS } from '../../../base/protocol/timing.ts'
import type { Responder } from '../replies.ts'

/** No large write enters a log that has this many bytes in flight. */
const WINDOW_BYTES = 1024 * 1024
/**
 * The window grows if even the quickest commit takes longer than a local one. It shrinks again
 * while commits take this many times as long, because the link is then full.
 */
const QUEUEING_FACTOR = 2

/** A batch consists of small writes, which must not wait behind large ones. */
export const isLargeWrite = (command: Uint8Array): boolean =>
  command.length >= LARGE_WRITE_BYTES && operationTypeOf(command) !== 'write-batch'

interface PacedLog {
  readonly mayServe: boolean
  /** The size of the commands that the leader has accepted and not yet applied. */
  readonly bytesInFlight: number
}

/**
 * Lets large writes enter a log a few at a time, in the order of their arrival. A log commits in
 * order, so a small write would otherwise wait for all large ones that arrived before it.
 */
export class LargeWrites {
  readonly #log: PacedLog
  readonly #clock: Clock
  readonly #waiting: { readonly responder: Responder; submit(): void }[] = []
  #quickestCommitMs: number | undefined
  /** How much in flight keeps the links busy. More would only delay small writes. */
  #usefulBytes = Number.POSITIVE_INFINITY

  constructor(log: PacedLog, clock: Clock) {
    this.#log = log
    this.#clock = clock
  }

  /** Calls `submit` when the write's turn has come, unless its request has ended by then. */
  add(responder: Responder, submit: () => void): void {
    this.#waiting.push({ responder, submit })
    this.release()
  }

  /** Submits what the window allows. A log that cannot serve gets all writes, and rejects them. */
  release(): void {
    while (this.#waiting.length > 0 && !this.#isFull) {
      const next = this.#waiting.shift()
      if (next?.responder.isExpired(this.#clock.monotonic()) === false) next.submit()
    }
  }

  onCommitted(ms: number, bytes: number): void {
    this.#quickestCommitMs = Math.min(ms, this.#quickestCommitMs ?? ms)
    const targetMs = QUEUEING_FACTOR * this.latencyFactor * LOCAL_COMMIT_MS
    if (ms <= targetMs) this.#usefulBytes += bytes
    else this.#usefulBytes = ((this.#log.bytesInFlight + bytes) * targetMs) / ms
  }

  /** How many times the usual amount of work may be in flight. It is at least 1. */
  get latencyFactor(): number {
    return Math.max(1, (this.#quickestCommitMs ?? 0) / LOCAL_COMMIT_MS)
  }

  get #isFull(): boolean {
    const grownBytes = Math.min(this.#usefulBytes, this.latencyFactor * WINDOW_BYTES)
    return this.#log.mayServe && this.#log.bytesInFlight >= Math.max(WINDOW_BYTES, grownBytes)
  }
}
