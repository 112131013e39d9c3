import { spawn } from '../../../../base/platform/coroutine.ts'
import type { Check } from '../../../../base/protocol/commit/transaction.ts'
import type { Failure } from '../../../../base/protocol/errors.ts'
import type { KeyModes } from '../../../../client/operations/order/key-table.ts'
import { TransactionRetries } from '../../../../client/operations/transactions/transaction-retries.ts'
import type { Completed } from '../../../../client/redis/call.ts'
import { type ByteString, isErrorReply } from '../../../../client/redis/reply.ts'
import type { AbortCause, MayHold, OutcomeWaiter } from '../../../../client/routing/calls/types.ts'
import { type Changes, NO_CHANGES } from '../../evaluation/draft.ts'
import { Evaluation } from '../../evaluation/evaluation.ts'
import { SLICE_MS } from '../../evaluation/time-slices.ts'
import { CHANGE_BYTES_MAX } from '../../evaluation/write-limits.ts'
import type { ExecutorDeps } from '../deps.ts'
import { RemoteRows } from '../remote-rows.ts'
import type { AwaitedKeys } from './awaited-keys.ts'
import type { BatchPacer } from './batch-pacer.ts'
import type { Pop } from './pop.ts'

const POPS_MAX = 256

/** The queue from which a batch takes its pops. */
export interface PopSource {
  readonly deps: ExecutorDeps
  readonly awaitedKeys: AwaitedKeys
  readonly pacer: BatchPacer
  readonly database: number
  /** The stored form of each awaited key. */
  readonly keys: ReadonlyMap<ByteString, ByteString>
  /** Whether a pop needs proof that all keys were absent at one moment. */
  readonly needsProof: boolean
  /** Oldest first. */
  pops(): Iterable<Pop>
  /** Removes the pops whose wait has ended during a commit that did not serve them. */
  releaseEnded(): void
}

export type BatchResult =
  /** `absent` lists the awaited keys that were left absent. */
  | { readonly type: 'done'; readonly absent: readonly ByteString[] }
  /** All awaited keys were absent at one moment during the batch. */
  | { readonly type: 'proven-absent' }
  /** The oldest pop fails, or is too large or too slow for a batch. */
  | { readonly type: 'unsuitable' }
  | { readonly type: 'failed'; readonly failure: Failure }

/**
 * Serves the oldest pops of a queue in one transaction, until the keys are empty. Keys that seem
 * absent are not fetched. That is safe, because the commit checks every key that a pop has used.
 */
export class PopBatch implements OutcomeWaiter {
  /** The pops whose commit has been sent and not aborted. They must wait for its outcome. */
  readonly served = new Map<Pop, Completed>()
  readonly #source: PopSource
  readonly #storedKeys: readonly ByteString[]
  readonly #mayHold: MayHold
  readonly #done: (result: BatchResult) => void
  readonly #loop: TransactionRetries
  #rows: RemoteRows
  #attempts = 0
  #conflicts = 0
  #attemptAt = 0
  #popsMax = POPS_MAX

  constructor(source: PopSource, mayHold: MayHold, done: (result: BatchResult) => void) {
    const { deps, keys } = source
    this.#source = source
    this.#storedKeys = [...keys.values()]
    this.#mayHold = mayHold
    this.#done = done
    this.#loop = new TransactionRetries(deps.context, { timeoutMs: deps.client.timeoutMs }, false)
    this.#rows = new RemoteRows(deps, mayHold)
  }

  get isAbandoned(): boolean {
    return [...this.served.keys()].every(({ waiter }) => waiter.isAbandoned)
  }

  start(): void {
    this.#afterPause(() =>
      spawn(this.#loop.acquireKeys(exclusive(this.#storedKeys)), this.#attempt)
    )
  }

  #afterPause(proceed: () => void): void {
    const pauseMs = this.#source.pacer.drawPauseMs()
    if (pauseMs === 0) proceed()
    else this.#source.deps.context.timers.after(pauseMs, proceed)
  }

  readonly #attempt = (failed: Failure | undefined): void => {
    if (failed !== undefined) return this.#fail(failed)
    const { deps, awaitedKeys, pacer } = this.#source
    // A hint stays wrong for seconds if its poll waits at a deposed leader.
    const usesHints = ++this.#attempts <= pacer.optimisticAttempts
    this.#attemptAt = deps.clock.monotonic()
    const unknown: ByteString[] = []
    this.#rows = new RemoteRows(deps, this.#mayHold)
    for (const storedKey of this.#storedKeys) {
      if (usesHints && awaitedKeys.seemsAbsent(storedKey)) this.#rows.assumeAbsent(storedKey)
      else unknown.push(storedKey)
    }
    this.#rows.fetch(unknown, this.#onFetched)
  }

  readonly #onFetched = (failed: Failure | undefined): void => {
    const rows = this.#rows
    if (failed !== undefined) return this.#fail(failed)
    if (rows.isOutdated) return this.#retry('moved')
    const reads = this.#storedKeys.map((storedKey) => rows.load(storedKey))
    if (reads.some(({ head }) => head !== undefined))
      this.#source.deps.slices.run(
        () => this.#evaluate(),
        () => rows.isLarge
      )
    else if (this.#source.needsProof)
      this.#commit({ ...NO_CHANGES, reads }, { type: 'proven-absent' })
    else this.#finish({ type: 'done', absent: this.#storedKeys })
  }

  #evaluate(): void {
    const rows = this.#rows
    const { deps } = this.#source
    const { times, inlineUnitsMax } = deps
    const { layout } = deps.settings
    const options = { source: rows, layout, times, isReadOnly: false, inlineUnitsMax }
    const evaluation = new Evaluation(deps, options)
    const { outcomes, absent } = this.#runPops(evaluation)
    const changes = evaluation.finish()
    if (rows.isLarge) this.#popsMax = Math.max(1, outcomes.size)
    if (rows.fetchMissing(this.#onFetched)) return
    if (outcomes.size === 0 || changes === undefined || changes.bytes > CHANGE_BYTES_MAX)
      return this.#finish({ type: 'unsuitable' })
    for (const [pop, outcome] of outcomes) this.served.set(pop, outcome)
    this.#commit(changes, { type: 'done', absent })
  }

  #runPops(evaluation: Evaluation) {
    const { settings, clock } = this.#source.deps
    const outcomes = new Map<Pop, Completed>()
    let absent: readonly ByteString[] = []
    for (const pop of this.#source.pops()) {
      const { outcome } = evaluation.run(pop.call, settings.settings.events)
      if (outcome.type !== 'completed' || isErrorReply(outcome.reply)) break
      outcomes.set(pop, outcome)
      absent = this.#absentKeys(evaluation)
      if (absent.length === this.#storedKeys.length || outcomes.size >= this.#popsMax) break
      if (clock.monotonic() - evaluation.startedAt >= SLICE_MS) break
    }
    return { outcomes, absent }
  }

  /** Loads no further key into the draft, because the commit would then have to check it. */
  #absentKeys({ draft, keyspace }: Evaluation): readonly ByteString[] {
    const { database, keys } = this.#source
    const exists = (key: ByteString, storedKey: ByteString): boolean =>
      draft.isLoaded(database, key)
        ? keyspace.has(key)
        : this.#rows.load(storedKey).head !== undefined
    return [...keys].flatMap(([key, storedKey]) => (exists(key, storedKey) ? [] : storedKey))
  }

  #commit({ reads, written, writes }: Changes, result: BatchResult): void {
    const checks = [...reads, ...written].map(
      ({ key, revision }): Check => ({ type: 'revision', key, revision })
    )
    // The evaluation has checked the disks for each command.
    spawn(this.#loop.transact({ checks, writes, allowsLowDisk: true, waiter: this }), (outcome) => {
      if (!outcome.ok) return this.#fail(outcome.failure)
      if (outcome.decision.type === 'aborted') return this.#retry(outcome.decision.why)
      this.#source.pacer.onCommit(this.#conflicts)
      this.#finish(result)
    })
  }

  #retry(why: AbortCause): void {
    this.served.clear()
    this.#source.releaseEnded()
    const { deps, pacer } = this.#source
    if (why === 'moved') this.#conflicts++
    pacer.onConflict(deps.clock.monotonic() - this.#attemptAt)
    const mustLock = this.#attempts >= pacer.optimisticAttempts
    const modes = exclusive(this.#rows.storedKeys)
    this.#loop.releaseKeys()
    this.#afterPause(() => spawn(this.#loop.retry(why, modes, mustLock), this.#attempt))
  }

  #fail(failure: Failure): void {
    if (failure.outcome === 'not_applied') this.served.clear()
    this.#finish(
      failure.code === 'too_large' ? { type: 'unsuitable' } : { type: 'failed', failure }
    )
  }

  #finish(result: BatchResult): void {
    this.#loop.end()
    this.#done(result)
  }
}

const exclusive = (storedKeys: readonly ByteString[]): KeyModes =>
  new Map(storedKeys.map((storedKey) => [storedKey, 'exclusive']))
