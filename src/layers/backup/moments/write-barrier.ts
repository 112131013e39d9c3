import type { Cancel } from '../../../base/platform/clock.ts'
import { type Coroutine, sleep, spawn, suspend } from '../../../base/platform/coroutine.ts'
import {
  BARRIER_LEASE_MS,
  type BarrierId,
  type BarrierStep
} from '../../../base/protocol/backup/barrier.ts'
import { errorOf, type Failure, failure } from '../../../base/protocol/errors.ts'
import { type GroupId, hex } from '../../../base/protocol/ids.ts'
import { toPromise } from '../../../client/calls/promises.ts'
import { runtimeOf } from '../../../client/calls/runtime.ts'
import { type CallContext, createCallContext } from '../../../client/operations/call-context.ts'
import { allGroups } from '../../../client/operations/moments/call-all.ts'
import type { CallOperation, CallOutcome } from '../../../client/routing/calls/types.ts'

export interface BarrierOptions {
  readonly partitions: number
  readonly prefixes: readonly Uint8Array[]
  /** The timeout of each request. */
  readonly timeoutMs: number
  readonly signal?: AbortSignal | undefined
}

const RENEW_EVERY_MS = BARRIER_LEASE_MS / 10
/** A barrier that is not lowered in time ends with its lease. */
const LOWER_TIMEOUT_MS = BARRIER_LEASE_MS / 2
/** Enough for the barrier of a process that was just killed. */
const WAIT_FOR_OTHER_MS = 1.5 * BARRIER_LEASE_MS

/** A call waits for an overloaded node for this many times its timeout. */
const ATTEMPTS_MAX = 10

const ENDED = failure(
  'unavailable',
  `other programs wrote to the selection after this one had been paused or cut off for ` +
    `${BARRIER_LEASE_MS / 1_000} seconds`
)
const TAKEN = failure(
  'conflict',
  'another restore is writing to these keys, or too many run at once. Nothing was changed; wait ' +
    'until it has ended'
)

/**
 * Keeps all other writers away from the keys with some prefixes, in all partitions, for the time of
 * one call of `hold`. Methods reject with KeyMeshError or the reason of the signal.
 */
export class WriteBarrier {
  /**
   * Writes through this context pass the barrier, and fail once it has ended. All calls outlast an
   * overload.
   */
  readonly context: CallContext
  readonly #base: CallContext
  readonly #options: BarrierOptions
  readonly #id: BarrierId
  /** For each partition that has the barrier, stops its renewals. */
  readonly #renewals = new Map<GroupId, Cancel>()
  #state: 'unused' | 'raised' | 'ended' = 'unused'

  constructor(base: CallContext, options: BarrierOptions) {
    this.#base = base
    this.#options = options
    this.#id = hex(base.random.bytes(16))
    const { clock, timers, random, merging, window } = base
    this.context = createCallContext({
      clock,
      timers,
      window,
      call: this.#call,
      // Clients on the same stream would choose the same ids, such as those of file chunks.
      random: random.fork(this.#id),
      ...(merging && { mergeableGroups: merging.mergeableGroups }),
      get view() {
        return base.view
      },
      get map() {
        return base.map
      }
    })
  }

  /** Resolves only if nobody else has written to the keys while `work` ran. */
  async hold<T>(work: () => Promise<T>): Promise<T> {
    try {
      await this.#raise()
      const result = await work().catch(async (error: unknown) => {
        // The end of the barrier explains a failed write better than the error of that write.
        const stands = await this.#stands().catch(() => true)
        throw stands ? error : errorOf(ENDED)
      })
      if (!(await this.#stands())) throw errorOf(ENDED)
      return result
    } finally {
      await this.#lower()
    }
  }

  readonly #call: CallContext['call'] = (operation, options, done) => {
    let attemptsLeft = options.queues ? ATTEMPTS_MAX : 1
    const cancels: Cancel[] = []
    const attempt = (): void =>
      void cancels.push(
        this.#callOnce(operation, options, (outcome) => {
          if (!outcome.ok && --attemptsLeft > 0 && mayRepeat(operation, outcome.failure)) attempt()
          else done(outcome)
        })
      )
    attempt()
    return () => {
      attemptsLeft = 0
      for (const cancel of cancels) cancel()
    }
  }

  readonly #callOnce: CallContext['call'] = (operation, options, done) => {
    if (this.#state !== 'ended')
      return this.#base.call(operation, { ...options, barrier: this.#heldId }, done)
    // A transaction would otherwise be retried until its timeout.
    this.#base.timers.after(0, () => done({ ok: false, failure: ENDED }))
    return () => {}
  }

  get #heldId(): BarrierId | undefined {
    return this.#state === 'raised' ? this.#id : undefined
  }

  /** The first partition decides between two restores, which could otherwise each get some. */
  async #raise(): Promise<void> {
    const [first, ...others] = allGroups(this.#options.partitions)
    await this.#raiseIn(first as GroupId)
    const outcomes = await Promise.allSettled(others.map((group) => this.#raiseIn(group)))
    for (const outcome of outcomes) if (outcome.status === 'rejected') throw outcome.reason
    if (this.#state === 'unused') this.#state = 'raised'
  }

  async #raiseIn(group: GroupId): Promise<void> {
    const { clock } = this.#base
    const { signal } = this.#options
    const deadline = clock.monotonic() + WAIT_FOR_OTHER_MS
    while (!(await this.#step('raise', group))) {
      if (clock.monotonic() >= deadline) throw errorOf(TAKEN)
      await runtimeOf(this.#base).sleep(RENEW_EVERY_MS, signal && { signal })
    }
    this.#renewals.set(group, spawn(this.#renew(group)))
  }

  /** Each partition has its own schedule, so that one without a leader delays no other. */
  *#renew(group: GroupId): Coroutine {
    for (;;) {
      yield* sleep(this.#base.timers, RENEW_EVERY_MS)
      const outcome = yield* suspend<CallOutcome<'mutate'>>((done) =>
        this.#send('renew', group, BARRIER_LEASE_MS, done)
      )
      if (outcome.ok && outcome.result.type === 'absent') break
    }
    this.#state = 'ended'
  }

  async #stands(): Promise<boolean> {
    const groups = allGroups(this.#options.partitions)
    return (await Promise.all(groups.map((group) => this.#step('renew', group)))).every(Boolean)
  }

  async #lower(): Promise<void> {
    this.#state = 'ended'
    const stops = [...this.#renewals.values()]
    this.#renewals.clear()
    for (const stop of stops) stop()
    const lowerIn = (group: GroupId): Promise<unknown> =>
      new Promise((resolve) => this.#send('lower', group, LOWER_TIMEOUT_MS, resolve))
    await Promise.all(allGroups(this.#options.partitions).map(lowerIn))
  }

  async #step(step: BarrierStep['step'], group: GroupId): Promise<boolean> {
    const { timeoutMs, signal } = this.#options
    const { result } = await toPromise<CallOutcome<'mutate'>>(signal, (done) =>
      this.#send(step, group, timeoutMs, done)
    )
    return result.type === 'done'
  }

  /** The steps do not queue, because the holder's own writes may have all slots. */
  #send(
    step: BarrierStep['step'],
    group: GroupId,
    timeoutMs: number,
    done: (outcome: CallOutcome<'mutate'>) => void
  ): Cancel {
    const { prefixes } = this.#options
    const operation = { type: 'barrier', step, id: this.#id, prefixes } as const
    return this.#base.call({ kind: 'mutate', group, operation }, { timeoutMs }, done)
  }
}

/** Nobody else writes behind the barrier, so a restore may write its keys twice, but no pages. */
function mayRepeat(call: CallOperation, { code }: Failure): boolean {
  if (code !== 'unknown_outcome') return code === 'overloaded'
  if (call.kind !== 'mutate' || call.operation.type !== 'restore') return false
  return !call.operation.followsPage && call.operation.records.every(({ type }) => type !== 'page')
}
