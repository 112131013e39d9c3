import { unreachable } from '../../../../base/platform/assert.ts'
import type { Cancel } from '../../../../base/platform/clock.ts'
import { GUARANTEED_BYTES } from '../../../../base/platform/output-budget.ts'
import type { Failure } from '../../../../base/protocol/errors.ts'
import { completed, type Outcome } from '../../../../client/redis/call.ts'
import type { ByteString } from '../../../../client/redis/reply.ts'
import type { ExecutorDeps } from '../deps.ts'
import { failureReply, isTemporary } from '../partition-client.ts'
import { POLL_RETRY_MS, type Wait } from '../waits.ts'
import type { AwaitedKeys } from './awaited-keys.ts'
import type { BatchPacer } from './batch-pacer.ts'
import type { Pop } from './pop.ts'
import { type BatchResult, PopBatch, type PopSource } from './pop-batch.ts'

/** A proof costs a transaction, which is saved for the pops that are served within this time. */
const PROOF_DELAY_MS = 250

/** What the queues of one node share. */
export interface SharedPopState {
  readonly deps: ExecutorDeps
  readonly awaitedKeys: AwaitedKeys
  /** What is left for the rows of batches, beyond GUARANTEED_BYTES for each. */
  freeBytes: number
}

/**
 * The pops of one node that wait for the same keys. They are served in their order of arrival, by
 * one batch at a time, so the work for an element does not grow with their number.
 *
 * A pop waits as soon as the keys seem absent, so it may have missed a write that preceded it. It
 * needs proof that all were absent at one moment after its arrival before it times out, ignores a
 * value of another type, or appears as blocked to other clients.
 */
export class PopQueue implements PopSource {
  readonly deps: ExecutorDeps
  readonly awaitedKeys: AwaitedKeys
  readonly pacer: BatchPacer
  readonly database: number
  readonly keys: ReadonlyMap<ByteString, ByteString>
  readonly #shared: SharedPopState
  readonly #onEmpty: () => void
  /** Numbered in their order of arrival. */
  readonly #pops = new Map<Pop, number>()
  readonly #notYetBlocked = new Set<Pop>()
  /** The pops whose wait has been ended, but which lack the proof or an outcome. */
  readonly #ending = new Set<Pop>()
  #arrivals = 0
  /** The pops up to this number have the proof. */
  #provenUpTo = 0
  /** The pops up to this number have waited long enough to get it. */
  #proofDueUpTo = 0
  #stopProofTimer: Cancel | undefined
  #batch: PopBatch | undefined
  #alone: Pop | undefined
  /** Whether `#advance` is going to be called. */
  #isBusy = false

  /** After `onEmpty`, the queue must not be used. */
  constructor(
    shared: SharedPopState,
    { call, blocked }: Pop,
    pacer: BatchPacer,
    onEmpty: () => void
  ) {
    const { layout } = shared.deps.settings
    this.deps = shared.deps
    this.awaitedKeys = shared.awaitedKeys
    this.pacer = pacer
    this.database = call.database
    this.keys = new Map(blocked.keys.map((key) => [key, layout.storedKey(call.database, key)]))
    this.#shared = shared
    this.#onEmpty = onEmpty
    for (const storedKey of this.keys.values()) this.awaitedKeys.add(storedKey, this)
  }

  get needsProof(): boolean {
    if (this.#ending.size > 0) return true
    if (this.#provenUpTo >= this.#proofDueUpTo) return false
    const [oldest = Number.POSITIVE_INFINITY] = this.#pops.values()
    return oldest <= this.#proofDueUpTo
  }

  pops(): Iterable<Pop> {
    return this.#pops.keys()
  }

  add(pop: Pop): Wait {
    this.#pops.set(pop, ++this.#arrivals)
    this.#notYetBlocked.add(pop)
    this.#scheduleProof()
    this.wake()
    return { end: () => this.#end(pop), isTentative: () => !this.#hasProof(pop) }
  }

  wake(): void {
    if (this.#isBusy) return
    this.#isBusy = true
    this.deps.context.timers.soon(() => this.#advance())
  }

  releaseEnded(): void {
    for (const pop of this.#ending) this.#end(pop)
  }

  #end(pop: Pop): void {
    const isRunning = pop === this.#alone || this.#batch?.served.has(pop)
    if (!isRunning && (pop.waiter.isAbandoned || this.#hasProof(pop))) {
      this.#remove(pop)
      pop.onEnded()
    } else this.#ending.add(pop)
    this.wake()
  }

  #hasProof(pop: Pop): boolean {
    return pop.call.resumes !== undefined || (this.#pops.get(pop) as number) <= this.#provenUpTo
  }

  #scheduleProof(): void {
    const arrivals = this.#arrivals
    this.#stopProofTimer ??= this.deps.context.timers.after(PROOF_DELAY_MS, () => {
      this.#stopProofTimer = undefined
      this.#proofDueUpTo = arrivals
      if (this.#arrivals > arrivals) this.#scheduleProof()
      this.wake()
    })
  }

  #advance(): void {
    const storedKeys = [...this.keys.values()]
    const seemsEmpty = storedKeys.every((storedKey) => this.awaitedKeys.seemsAbsent(storedKey))
    for (const pop of seemsEmpty ? this.#notYetBlocked : []) {
      this.#notYetBlocked.delete(pop)
      pop.onBlocked()
    }
    this.releaseEnded()
    if (this.#pops.size === 0) {
      for (const storedKey of storedKeys) this.awaitedKeys.remove(storedKey, this)
      this.#stopProofTimer?.()
      this.#onEmpty()
    } else if (seemsEmpty && !this.needsProof) this.#isBusy = false
    else this.#runBatch()
  }

  #runBatch(): void {
    const shared = this.#shared
    const arrivals = this.#arrivals
    let takenBytes = 0
    const mayHold = (bytes: number): boolean => {
      const addedBytes = Math.max(0, bytes - GUARANTEED_BYTES - takenBytes)
      if (addedBytes > shared.freeBytes) return false
      shared.freeBytes -= addedBytes
      takenBytes += addedBytes
      return true
    }
    const batch = new PopBatch(this, mayHold, (result) => {
      shared.freeBytes += takenBytes
      for (const [pop, outcome] of batch.served)
        this.#answer(pop, result.type === 'failed' ? outcomeOf(result.failure) : outcome)
      this.#batch = undefined
      this.#onBatchEnded(result, arrivals)
    })
    this.#batch = batch
    batch.start()
  }

  /** `arrivals` is the number of the last pop that had arrived when the batch began. */
  #onBatchEnded(result: BatchResult, arrivals: number): void {
    switch (result.type) {
      case 'done':
        return this.#onAbsent(result.absent)
      case 'proven-absent':
        return this.#onProof(arrivals)
      case 'unsuitable':
        return this.#runAlone()
      case 'failed':
        return this.#onFailed(result.failure, arrivals)
      default:
        unreachable(result)
    }
  }

  #onAbsent(storedKeys: Iterable<ByteString>): void {
    for (const storedKey of storedKeys) this.awaitedKeys.onAbsent(storedKey)
    this.#advance()
  }

  #onProof(arrivals: number): void {
    this.#provenUpTo = arrivals
    this.#onAbsent(this.keys.values())
  }

  /** Blocked pops outlast an outage, as they do in one partition. */
  #onFailed(failure: Failure, arrivals: number): void {
    this.releaseEnded()
    for (const [pop, number] of failure.outcome === 'not_applied' ? this.#pops : []) {
      if (number > arrivals) break
      const isBlocked = !this.#notYetBlocked.has(pop) && !this.#ending.has(pop)
      if (!isBlocked || !isTemporary(failure)) this.#answer(pop, outcomeOf(failure))
    }
    this.deps.context.timers.after(POLL_RETRY_MS, () => this.#advance())
  }

  #runAlone(): void {
    const [pop] = this.#pops.keys()
    if (pop === undefined) return this.#advance()
    const arrivals = this.#arrivals
    // A resumed call keeps waiting if its key gets a value of another type.
    const resumes = this.#hasProof(pop) ? pop.blocked : undefined
    this.#alone = pop
    pop.runAlone({ ...pop.call, resumes }, (outcome) => {
      this.#alone = undefined
      if (outcome?.type === 'waiting' && outcome.revisions.every((revision) => revision === 0))
        return this.#onProof(arrivals)
      this.#answer(pop, outcome)
      this.#advance()
    })
  }

  #answer(pop: Pop, outcome: Outcome | undefined): void {
    this.#remove(pop)
    pop.done(outcome)
  }

  #remove(pop: Pop): void {
    this.#pops.delete(pop)
    this.#notYetBlocked.delete(pop)
    this.#ending.delete(pop)
  }
}

const outcomeOf = (failure: Failure): Outcome => completed(failureReply(failure))
