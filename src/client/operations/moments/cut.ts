import type { Cancel } from '../../../base/platform/clock.ts'
import { probe } from '../../../base/platform/code-probe.ts'
import { type Coroutine, sleep, spawn, Task } from '../../../base/platform/coroutine.ts'
import {
  BACKUP_LEASE_MS,
  type BackupKind,
  type BackupRef,
  type BackupStep,
  leaseMsOf,
  SNAPSHOT_LEASE_MS
} from '../../../base/protocol/backup/operation.ts'
import type { BackupQuery, Cut } from '../../../base/protocol/backup/query.ts'
import {
  CODES,
  type Failed,
  type Failure,
  failure,
  type OrFailure
} from '../../../base/protocol/errors.ts'
import { MOMENT_DROPPED } from '../../../base/protocol/history/moment.ts'
import type { Stamp } from '../../../base/protocol/history/stamp.ts'
import { type GroupId, hex } from '../../../base/protocol/ids.ts'
import { backOff } from '../../routing/calls/retry.ts'
import type { CallKind, CallOf, CallResults } from '../../routing/calls/types.ts'
import type { CallContext } from '../call-context.ts'
import { type AllOutcome, allGroups, callAll } from './call-all.ts'

export type BackupContext = Pick<CallContext, 'call' | 'clock' | 'timers' | 'random'>

export interface CutOptions extends BackupKind {
  readonly partitions: number
  /** Cuts only these groups. `Moment.cuts` then has one cut for each of them, in this order. */
  readonly groups?: readonly GroupId[]
  readonly prefix: Uint8Array
  /** The timeout of each request. */
  readonly timeoutMs: number
  /** Reports how much of the way back to `stamp` is done, from 0 to 1, while that takes time. */
  readonly onRewind?: ((fraction: number) => void) | undefined
}

/**
 * The cluster at one point in time. It consists of one cut, a position in its history, per
 * partition.
 */
export interface Moment extends BackupRef, BackupKind {
  /** Indexed by partition. */
  readonly cuts: readonly Cut[]
  /** How long the slowest partition took to return its cut. */
  readonly roundTripMs: number
}

export type CutOutcome = OrFailure<{ readonly moment: Moment }>

const ATTEMPTS_MAX = 10
/** How long the first attempt may pause writes. The limit doubles with each further attempt. */
const FIRST_PAUSE_MS = 500
/** The time that `release` has just taken is added, up to this, because `begin` takes as long. */
const STEP_MS_MAX = 2_500
const RETRY = { firstMs: 100, maxMs: 10_000, jitter: 'equal' } as const
const POLL = { firstMs: 20, maxMs: 500, jitter: 'equal' } as const
/** A rewind fails if it stands still for this long, or for the timeout if that is longer. */
const STALL_MS_MAX = 30_000
const RENEWALS_PER_LEASE = 10
/** A release may safely time out: the partition then ends the backup when the lease expires. */
const RELEASE_TIMEOUT_MS = 3_000

const UNSTABLE = failure(
  'unavailable',
  `the partitions could not be paused at the same moment in ${ATTEMPTS_MAX} attempts, because ` +
    'nodes are too slow or leaders keep changing. Check "keymesh status", then retry'
)
const STALLED = failure(
  'unavailable',
  'a partition has stopped rewinding to the moment. Check "keymesh status", then retry'
)
const TOO_MANY_SNAPSHOTS = failure(
  'overloaded',
  'too many snapshots are open or have just ended; close each one after use, and retry. That of ' +
    `a killed client ends after ${SNAPSHOT_LEASE_MS / 1_000} seconds`
)
const TOO_MANY_BACKUPS = failure(
  'overloaded',
  'too many backups are in progress. A killed backup still ' +
    `counts as in progress for ${BACKUP_LEASE_MS / 60_000} minutes`
)

/**
 * Takes a consistent snapshot of all partitions, and keeps it readable until `release`.
 *
 * With a stamp, each partition logs `begin` once it is closed up to that stamp, and its leader then
 * rewinds the later changes. Writes go on meanwhile.
 *
 * Without one, each partition pauses writes and fixes its snapshot at `begin`. `confirm` is sent
 * only after all have answered, and succeeds only in a partition that has not changed since. So all
 * snapshots were current at the same time: between the last reply to `begin` and the first
 * `confirm`. No clock is involved.
 */
export class ClusterCut {
  readonly #context: BackupContext
  readonly #options: CutOptions
  readonly #groups: readonly GroupId[]
  #ref: BackupRef
  #taking: Task<CutOutcome> | undefined
  #stopRenewing: Cancel = () => {}

  constructor(context: BackupContext, options: CutOptions) {
    this.#context = context
    this.#options = options
    this.#groups = options.groups ?? allGroups(options.partitions)
    this.#ref = this.#newRef()
  }

  /** `release` must be called afterwards, also after a failure. */
  take(done: (outcome: CutOutcome) => void): Cancel {
    const taking = new Task(this.#take(), done)
    this.#taking = taking
    taking.start()
    return () => taking.end({ ok: false, failure: failure('timeout', 'the backup was cancelled') })
  }

  release(done: () => void): void {
    this.#taking?.cancel()
    this.#stopRenewing()
    spawn(callAll(this.#context, this.#steps('release'), RELEASE_TIMEOUT_MS), () => done())
  }

  *#take(): Coroutine<CutOutcome> {
    const { stamp } = this.#options
    const failed = yield* stamp === undefined ? this.#beginNow() : this.#beginAt(stamp)
    return failed ?? (yield* this.#fetchCuts())
  }

  *#beginAt(stamp: Stamp): Coroutine<Failed | undefined> {
    const closed = yield* this.#call<'backup'>(
      this.#queries({ type: 'close', stamp, ...this.#ref })
    )
    return closed.ok ? yield* this.#begin(0) : closed
  }

  /**
   * Each attempt starts by sending `release`, to end the previous one. The first attempt sends it
   * too, in order to find all leaders before any writes are paused.
   */
  *#beginNow(): Coroutine<Failed | undefined> {
    const { clock, random, timers } = this.#context
    for (let attempt = 0; ; attempt++) {
      const startedAt = clock.monotonic()
      const released = yield* this.#call(this.#steps('release'))
      if (!released.ok) return released
      const stepMs = Math.min(STEP_MS_MAX, Math.round(clock.monotonic() - startedAt))
      if (attempt > 0) yield* sleep(timers, backOff(attempt - 1, random, RETRY))
      this.#ref = this.#newRef()
      const failed = yield* this.#begin(FIRST_PAUSE_MS * 2 ** attempt + stepMs)
      if (failed !== undefined) return failed
      const confirmed = yield* this.#call<'mutate'>(this.#steps('confirm'))
      if (!confirmed.ok) return confirmed
      if (confirmed.results.every(isDone)) return undefined
      if (attempt + 1 === ATTEMPTS_MAX) return { ok: false, failure: UNSTABLE }
      probe('operations: a partition changes before the cut is confirmed')
    }
  }

  *#begin(pauseMs: number): Coroutine<Failed | undefined> {
    this.#stopRenewing()
    this.#renewLater()
    const begun = yield* this.#call<'mutate'>(this.#steps('begin', pauseMs))
    if (!begun.ok) return begun
    if (begun.results.every(isDone)) return undefined
    if (begun.results.some(({ result }) => result.type === 'absent'))
      return { ok: false, failure: failure('compacted', MOMENT_DROPPED) }
    return { ok: false, failure: this.#options.isSnapshot ? TOO_MANY_SNAPSHOTS : TOO_MANY_BACKUPS }
  }

  /** Polls until no partition is rewinding. */
  *#fetchCuts(): Coroutine<CutOutcome> {
    const { clock, random, timers } = this.#context
    const { isSnapshot, stamp, timeoutMs, onRewind } = this.#options
    let blocksAtFirst = 0
    let lastAdvance = { blocksLeft: 0, at: 0 }
    for (let polls = 0; ; polls++) {
      const sentAt = clock.monotonic()
      const all = yield* this.#call<'backup'>(this.#queries({ type: 'cut', ...this.#ref }))
      if (!all.ok) return all
      const now = clock.monotonic()
      const cuts: Cut[] = []
      let blocksLeft = 0
      for (const { reply } of all.results) {
        if (reply.type === 'cut') cuts.push(reply)
        else if (reply.type === 'rewinding') blocksLeft += reply.blocks
      }
      if (blocksLeft === 0) {
        if (polls > 0) onRewind?.(1)
        const roundTripMs = now - sentAt
        return { ok: true, moment: { ...this.#ref, isSnapshot, stamp, cuts, roundTripMs } }
      }
      blocksAtFirst ||= blocksLeft
      if (blocksLeft !== lastAdvance.blocksLeft) lastAdvance = { blocksLeft, at: now }
      if (now - lastAdvance.at > Math.max(STALL_MS_MAX, timeoutMs))
        return { ok: false, failure: STALLED }
      onRewind?.(1 - blocksLeft / blocksAtFirst)
      yield* sleep(timers, backOff(polls, random, POLL))
    }
  }

  /** Outcomes are not checked here: if a lease expires, the next read of its partition fails. */
  #renewLater(cancelCalls?: Cancel): void {
    const context = this.#context
    const intervalMs = leaseMsOf(this.#options) / RENEWALS_PER_LEASE
    const stopTimer = context.timers.after(intervalMs, () =>
      this.#renewLater(spawn(callAll(context, this.#steps('renew'), intervalMs)))
    )
    this.#stopRenewing = () => {
      stopTimer()
      cancelCalls?.()
    }
  }

  *#call<Kind extends CallKind>(calls: readonly CallOf<Kind>[]): Coroutine<AllOutcome<Kind>> {
    const all = yield* callAll<Kind>(this.#context, calls, this.#options.timeoutMs)
    return all.ok ? all : { ok: false, failure: asBackupFailure(all.failure) }
  }

  #steps(step: BackupStep['step'], pauseMs = 0): readonly CallOf<'mutate'>[] {
    const { isSnapshot, stamp } = this.#options
    const operation = { type: 'backup', step, pauseMs, isSnapshot, stamp, ...this.#ref } as const
    return this.#groups.map((group) => ({ kind: 'mutate', group, operation }))
  }

  #queries(query: BackupQuery): readonly CallOf<'backup'>[] {
    return this.#groups.map((group) => ({ kind: 'backup', group, query }))
  }

  #newRef(): BackupRef {
    return { id: hex(this.#context.random.bytes(16)), prefix: this.#options.prefix }
  }
}

/**
 * Reports an unknown outcome as `unavailable`: a backup changes no key, so a retry is always safe.
 */
function asBackupFailure(failed: Failure): Failure {
  if (failed.outcome !== 'unknown') return failed
  return failure('unavailable', `${failed.problem ?? failed.message}. ${CODES.unavailable.advice}`)
}

const isDone = ({ result }: CallResults['mutate']): boolean => result.type === 'done'
