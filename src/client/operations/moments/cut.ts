import type { Cancel } from '../../../base/platform/clock.ts'
import { probe } from '../../../base/platform/code-probe.ts'
import {
  BACKUP_LEASE_MS,
  type BackupRef,
  type BackupStep
} from '../../../base/protocol/backup/operation.ts'
import type { Cut } from '../../../base/protocol/backup/query.ts'
import { CODES, type Failure, failure } from '../../../base/protocol/errors.ts'
import { groupOfPartition, hex } from '../../../base/protocol/ids.ts'
import { backOff } from '../../routing/retry.ts'
import type { CallOperation, CallOutcome } from '../../routing/types.ts'
import type { CallContext } from '../call-context.ts'

export type BackupContext = Pick<CallContext, 'call' | 'clock' | 'timers' | 'random'>

export interface CutOptions {
  readonly partitions: number
  readonly prefix: Uint8Array
  /** The timeout of each request. */
  readonly timeoutMs: number
}

/**
 * The cluster at one point in time. It consists of one cut, a position in its history, per
 * partition.
 */
export interface Moment extends BackupRef {
  /** Indexed by partition. */
  readonly cuts: readonly Cut[]
  /** How long the slowest partition took to return its cut. */
  readonly roundTripMs: number
}

export type CutOutcome =
  | { readonly ok: true; readonly moment: Moment }
  | { readonly ok: false; readonly failure: Failure }

type OnOutcomes = (outcomes: readonly CallOutcome[]) => void

const ATTEMPTS_MAX = 10
/** How long the first attempt may pause writes. The limit doubles with each further attempt. */
const FIRST_PAUSE_MS = 500
/** The time that `release` has just taken is added, up to this, because `begin` takes as long. */
const STEP_MS_MAX = 2_500
const RETRY = { firstMs: 100, maxMs: 10_000, jitter: 'equal' } as const
const RENEW_MS = BACKUP_LEASE_MS / 10
/** A release may safely time out: the partition then ends the backup when the lease expires. */
const RELEASE_TIMEOUT_MS = 3_000

const UNSTABLE = failure(
  'unavailable',
  `the partitions could not be paused at the same moment in ${ATTEMPTS_MAX} attempts, because ` +
    'nodes are too slow or leaders keep changing. Check "keymesh status", then retry'
)
const TOO_MANY = failure(
  'overloaded',
  'too many backups are in progress. A killed backup still ' +
    `counts as in progress for ${BACKUP_LEASE_MS / 60_000} minutes`
)

/**
 * Takes a consistent snapshot of all partitions, and keeps it readable until `release`. Each
 * partition pauses writes and fixes its snapshot at `begin`. `confirm` is sent only after all have
 * answered, and succeeds only in a partition that has not changed since. So all snapshots were
 * current at the same time: between the last reply to `begin` and the first `confirm`. No clock is
 * involved.
 */
export class ClusterCut {
  readonly #context: BackupContext
  readonly #options: CutOptions
  #ref: BackupRef
  #cancel: Cancel = () => {}
  #done: ((outcome: CutOutcome) => void) | undefined

  constructor(context: BackupContext, options: CutOptions) {
    this.#context = context
    this.#options = options
    this.#ref = this.#newRef()
  }

  /** `release` must be called afterwards, also after a failure. */
  take(done: (outcome: CutOutcome) => void): Cancel {
    this.#done = done
    this.#attempt(0)
    return () => this.#end({ ok: false, failure: failure('timeout', 'the backup was cancelled') })
  }

  release(done: () => void): void {
    this.#cancel()
    this.#broadcast(this.#stepOf('release'), done, RELEASE_TIMEOUT_MS)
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
      this.#run(this.#stepOf('begin', FIRST_PAUSE_MS * 2 ** attempt + stepMs), (outcomes) => {
        if (outcomes.every(isDone)) this.#confirm(attempt)
        else this.#end({ ok: false, failure: TOO_MANY })
      })
    }
    this.#run(this.#stepOf('release'), () => {
      const stepMs = Math.min(STEP_MS_MAX, Math.round(clock.monotonic() - startedAt))
      if (attempt === 0) begin(stepMs)
      else this.#cancel = timers.after(backOff(attempt - 1, random, RETRY), () => begin(stepMs))
    })
  }

  #confirm(attempt: number): void {
    this.#run(this.#stepOf('confirm'), (confirmations) => {
      if (confirmations.every(isDone)) this.#fetchCuts()
      else if (attempt + 1 === ATTEMPTS_MAX) this.#end({ ok: false, failure: UNSTABLE })
      else {
        probe('backup: a partition changes before the cut is confirmed')
        this.#attempt(attempt + 1)
      }
    })
  }

  #fetchCuts(): void {
    const query = { type: 'cut', ...this.#ref } as const
    const { clock } = this.#context
    const sentAt = clock.monotonic()
    this.#run(
      (group) => ({ kind: 'backup', group, query }),
      (outcomes) => {
        const cuts = outcomes.flatMap((one) =>
          one.ok && one.kind === 'backup' && one.reply.type === 'cut' ? [one.reply] : []
        )
        this.#renewLater()
        const roundTripMs = clock.monotonic() - sentAt
        this.#end({ ok: true, moment: { ...this.#ref, cuts, roundTripMs } })
      }
    )
  }

  /** Outcomes are not checked here: if a lease expires, the next read of its partition fails. */
  #renewLater(): void {
    this.#cancel = this.#context.timers.after(RENEW_MS, () => {
      this.#broadcast(this.#stepOf('renew'), () => this.#renewLater(), RENEW_MS)
    })
  }

  /**
   * Like `#broadcast`, but if any call fails, the running `take()` fails too and `proceed` is not
   * called.
   */
  #run(operationOf: (group: number) => CallOperation, proceed: OnOutcomes): void {
    this.#broadcast(operationOf, (outcomes) => {
      const failed = outcomes.find((outcome) => !outcome.ok)
      if (failed === undefined) proceed(outcomes)
      else this.#end({ ok: false, failure: asBackupFailure(failed.failure) })
    })
  }

  /** Calls all partitions in parallel, and passes their outcomes in partition order. */
  #broadcast(
    operationOf: (group: number) => CallOperation,
    done: OnOutcomes,
    timeoutMs = this.#options.timeoutMs
  ): void {
    const { partitions } = this.#options
    const outcomes: CallOutcome[] = []
    const cancels: Cancel[] = []
    let remaining = partitions
    let isCancelled = false
    this.#cancel = () => {
      isCancelled = true
      for (const cancel of cancels) cancel()
    }
    for (let partition = 0; partition < partitions; partition++) {
      const operation = operationOf(groupOfPartition(partition))
      const cancel = this.#context.call(operation, { timeoutMs, queues: true }, (outcome) => {
        outcomes[partition] = outcome
        if (--remaining === 0 && !isCancelled) done(outcomes)
      })
      cancels.push(cancel)
    }
  }

  #stepOf(step: BackupStep['step'], pauseMs = 0): (group: number) => CallOperation {
    const operation = { type: 'backup', step, pauseMs, ...this.#ref } as const
    return (group) => ({ kind: 'mutate', group, operation })
  }

  #newRef(): BackupRef {
    return { id: hex(this.#context.random.bytes(16)), prefix: this.#options.prefix }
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

function isDone(outcome: CallOutcome): boolean {
  return outcome.ok && outcome.kind === 'mutate' && outcome.result.type === 'done'
}
