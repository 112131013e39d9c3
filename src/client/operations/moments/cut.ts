import type { Cancel } from '../../../base/platform/clock.ts'
import { probe } from '../../../base/platform/code-probe.ts'
import {
  BACKUP_LEASE_MS,
  type BackupKind,
  type BackupRef,
  type BackupStep,
  leaseMsOf,
  SNAPSHOT_LEASE_MS
} from '../../../base/protocol/backup/operation.ts'
import type { BackupQuery, Cut } from '../../../base/protocol/backup/query.ts'
import { CODES, type Failure, failure, type OrFailure } from '../../../base/protocol/errors.ts'
import { MOMENT_DROPPED } from '../../../base/protocol/history/moment.ts'
import type { Stamp } from '../../../base/protocol/history/stamp.ts'
import { type GroupId, hex } from '../../../base/protocol/ids.ts'
import { backOff } from '../../routing/calls/retry.ts'
import type { CallKind, CallOf, CallOutcome } from '../../routing/calls/types.ts'
import type { CallContext } from '../call-context.ts'
import { allGroups, callAll } from './call-all.ts'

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

type Success<Kind extends CallKind> = Extract<CallOutcome<Kind>, { readonly ok: true }>

/** What the polls of a rewind have found so far. */
interface RewindProgress {
  readonly polls: number
  readonly blocksAtFirst: number
  readonly blocksLeft: number
  /** When `blocksLeft` last fell, on the monotonic clock. */
  readonly advancedAt: number
}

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
  #cancel: Cancel = () => {}
  #stopRenewing: Cancel = () => {}
  #done: ((outcome: CutOutcome) => void) | undefined

  constructor(context: BackupContext, options: CutOptions) {
    this.#context = context
    this.#options = options
    this.#groups = options.groups ?? allGroups(options.partitions)
    this.#ref = this.#newRef()
  }

  /** `release` must be called afterwards, also after a failure. */
  take(done: (outcome: CutOutcome) => void): Cancel {
    this.#done = done
    const { stamp } = this.#options
    if (stamp === undefined) this.#attempt(0)
    else this.#beginAt(stamp)
    return () => this.#fail(failure('timeout', 'the backup was cancelled'))
  }

  release(done: () => void): void {
    this.#done = undefined
    this.#cancel()
    this.#stopRenewing()
    callAll(this.#context, this.#steps('release'), RELEASE_TIMEOUT_MS, () => done())
  }

  #beginAt(stamp: Stamp): void {
    this.#run<'backup'>(this.#queries({ type: 'close', stamp, ...this.#ref }), () =>
      this.#begin(0, () => this.#fetchCuts())
    )
  }

  #begin(pauseMs: number, proceed: () => void): void {
    this.#stopRenewing()
    this.#renewLater()
    this.#run<'mutate'>(this.#steps('begin', pauseMs), (outcomes) => {
      if (outcomes.every(isDone)) proceed()
      else if (outcomes.some(({ result }) => result.type === 'absent'))
        this.#fail(failure('compacted', MOMENT_DROPPED))
      else this.#fail(this.#options.isSnapshot ? TOO_MANY_SNAPSHOTS : TOO_MANY_BACKUPS)
    })
  }

  /**
   * Starts by sending `release`, to end the previous attempt. The first attempt sends it too, in
   * order to find all leaders before any writes are paused.
   */
  #attempt(attempt: number): void {
    const { clock, random, timers } = this.#context
    const startedAt = clock.monotonic()
    const begin = (stepMs: number): void => {
      this.#ref = this.#newRef()
      this.#begin(FIRST_PAUSE_MS * 2 ** attempt + stepMs, () => this.#confirm(attempt))
    }
    this.#run(this.#steps('release'), () => {
      const stepMs = Math.min(STEP_MS_MAX, Math.round(clock.monotonic() - startedAt))
      if (attempt === 0) begin(stepMs)
      else this.#cancel = timers.after(backOff(attempt - 1, random, RETRY), () => begin(stepMs))
    })
  }

  #confirm(attempt: number): void {
    this.#run<'mutate'>(this.#steps('confirm'), (confirmations) => {
      if (confirmations.every(isDone)) this.#fetchCuts()
      else if (attempt + 1 === ATTEMPTS_MAX) this.#fail(UNSTABLE)
      else {
        probe('operations: a partition changes before the cut is confirmed')
        this.#attempt(attempt + 1)
      }
    })
  }

  /** Polls until no partition is rewinding. */
  #fetchCuts(progress?: RewindProgress): void {
    const { clock } = this.#context
    const { isSnapshot, stamp, onRewind } = this.#options
    const sentAt = clock.monotonic()
    this.#run<'backup'>(this.#queries({ type: 'cut', ...this.#ref }), (outcomes) => {
      const cuts: Cut[] = []
      let blocksLeft = 0
      for (const { reply } of outcomes) {
        if (reply.type === 'cut') cuts.push(reply)
        else if (reply.type === 'rewinding') blocksLeft += reply.blocks
      }
      if (blocksLeft > 0) return this.#awaitRewind(blocksLeft, progress)
      const roundTripMs = clock.monotonic() - sentAt
      if (progress !== undefined) onRewind?.(1)
      this.#end({ ok: true, moment: { ...this.#ref, isSnapshot, stamp, cuts, roundTripMs } })
    })
  }

  #awaitRewind(blocksLeft: number, last: RewindProgress | undefined): void {
    const { clock, random, timers } = this.#context
    const { timeoutMs, onRewind } = this.#options
    const { polls = 0, blocksAtFirst = blocksLeft } = last ?? {}
    const now = clock.monotonic()
    const advancedAt = last?.blocksLeft === blocksLeft ? last.advancedAt : now
    if (now - advancedAt > Math.max(STALL_MS_MAX, timeoutMs)) return this.#fail(STALLED)
    const progress = { polls: polls + 1, blocksAtFirst, blocksLeft, advancedAt }
    this.#cancel = timers.after(backOff(polls, random, POLL), () => this.#fetchCuts(progress))
    onRewind?.(1 - blocksLeft / blocksAtFirst)
  }

  /** Outcomes are not checked here: if a lease expires, the next read of its partition fails. */
  #renewLater(cancelCalls?: Cancel): void {
    const context = this.#context
    const intervalMs = leaseMsOf(this.#options) / RENEWALS_PER_LEASE
    const stopTimer = context.timers.after(intervalMs, () =>
      this.#renewLater(callAll(context, this.#steps('renew'), intervalMs, () => {}))
    )
    this.#stopRenewing = () => {
      stopTimer()
      cancelCalls?.()
    }
  }

  /** If any call fails, the running `take()` fails too and `proceed` is not called. */
  #run<Kind extends CallKind>(
    calls: readonly CallOf<Kind>[],
    proceed: (outcomes: readonly Success<Kind>[]) => void
  ): void {
    this.#cancel = callAll<Kind>(this.#context, calls, this.#options.timeoutMs, (outcomes) => {
      if (this.#done === undefined) return
      for (const outcome of outcomes as readonly CallOutcome[])
        if (!outcome.ok) return this.#fail(asBackupFailure(outcome.failure))
      proceed(outcomes as readonly Success<Kind>[])
    })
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

  #fail(failed: Failure): void {
    this.#end({ ok: false, failure: failed })
  }

  #end(outcome: CutOutcome): void {
    const done = this.#done
    if (done === undefined) return
    this.#done = undefined
    if (!outcome.ok) this.#cancel()
    done(outcome)
  }
}

/**
 * Reports an unknown outcome as `unavailable`: a backup changes no key, so a retry is always safe.
 */
function asBackupFailure(failed: Failure): Failure {
  if (failed.outcome !== 'unknown') return failed
  return failure('unavailable', `${failed.problem ?? failed.message}. ${CODES.unavailable.advice}`)
}

const isDone = ({ result }: Success<'mutate'>): boolean => result.type === 'done'
