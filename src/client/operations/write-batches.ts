import type { Cancel } from '../../base/platform/clock.ts'
import { logOf, placementOf } from '../../base/protocol/cluster/log-placement.ts'
import type { ClusterMap } from '../../base/protocol/cluster/map.ts'
import { operationBytes } from '../../base/protocol/commands/command.ts'
import { WRITE_BATCHES_SINCE } from '../../base/protocol/commands/write-batch.ts'
import { CODES, type Failure, failure } from '../../base/protocol/errors.ts'
import type { GroupId } from '../../base/protocol/ids.ts'
import type { DataOperation } from '../../base/protocol/keys/operation.ts'
import { BATCH_WRITES_MAX, LARGE_WRITE_BYTES } from '../../base/protocol/limits.ts'
import { NOT_ADMITTED, unknownOutcome } from '../routing/calls/call.ts'
import { groupOf } from '../routing/calls/transaction-plan.ts'
import type { CallOutcome, OnOutcome, RequestOptions } from '../routing/calls/types.ts'
import type { BaseContext } from './base-context.ts'

/** With its header and its groups, a batch remains a small command. */
const SMALL_BYTES_MAX = LARGE_WRITE_BYTES - 512
/** With less of its timeout left, a write would often end with an unknown outcome. */
const REMAINING_SHARE_MIN = 1 / 4
/** Timeouts within this factor of each other count as one, the shortest. */
const TIMEOUT_STEP = 1.02

const CANCELLED = failure('unavailable', 'the call was cancelled')
const IN_DOUBT = unknownOutcome(CANCELLED.message)
const NO_REPLY = unknownOutcome('no reply arrived in time')
const TOO_LATE = failure(
  'unavailable',
  `the write, or an earlier one of its key, was not accepted in time. ${CODES.unavailable.advice}`
)

export interface SingleWrite {
  readonly operation: DataOperation
  /** A batch has the options of its first write; see `batchNameOf`. */
  readonly options: RequestOptions
  /** Otherwise its timeout begins again whenever an earlier write of its run gets a result. */
  readonly hasFixedDeadline?: boolean | undefined
  readonly done: OnOutcome<'mutate'>
}

/** Consecutive writes of one key. It has at most one request in flight. */
class Run {
  readonly members: Member[] = []
  /** All members before this index have ended. */
  next = 0
  group: GroupId = 0
  /** The end of its first turn, and that of the turn of its latest result. */
  startedAt: number | undefined
  progressAt: number | undefined
  /** Set by a skip, until a write has got a result by itself. */
  goesAlone = false
  /** Whether its latest write has got a result. */
  isAnswered = false

  get lateFailure(): Failure {
    return this.isAnswered ? NOT_ADMITTED : TOO_LATE
  }

  get first(): Member | undefined {
    while (this.members[this.next]?.hasEnded) this.next++
    return this.members[this.next]
  }
}

/** A write, from `send` until it ends. */
class Member {
  readonly write: SingleWrite
  readonly run: Run
  batch: Batch | undefined
  stopTimer: Cancel | undefined
  /** Set if it is cancelled or expires in a batch. It fails with this if the batch omits it. */
  withdrawal: Failure | undefined
  hasEnded = false

  constructor(write: SingleWrite, run: Run) {
    this.write = write
    this.run = run
  }

  remainingMs(now: number): number {
    const since = this.write.hasFixedDeadline ? this.run.startedAt : this.run.progressAt
    return this.write.options.timeoutMs - (now - (since ?? now))
  }

  end(outcome: CallOutcome<'mutate'>): void {
    if (this.hasEnded) return
    this.hasEnded = true
    this.stopTimer?.()
    this.write.done(outcome)
  }

  expire(): void {
    this.fail(this.run.lateFailure)
  }

  fail(failed: Failure): void {
    this.end({ ok: false, failure: failed })
  }
}

/** The writes of one request. A single one goes as an ordinary command. */
interface Batch {
  readonly members: [Member, ...Member[]]
  bytes: number
  cancel?: Cancel
}

/** Sends the single writes of one turn to each log in one command; see `WriteBatch`. */
export class WriteBatches {
  readonly #context: BaseContext
  readonly #map: () => ClusterMap | undefined
  /** The runs that send their next request at the end of this turn. */
  #ready: Run[] = []

  /** Without a map, each write is sent by itself. */
  constructor(context: BaseContext, map: () => ClusterMap | undefined) {
    this.#context = context
    this.#map = map
  }

  /**
   * Makes writes of one key take effect in their order, and returns a function to cancel each. It
   * calls no `done` before it returns.
   */
  send(writes: readonly SingleWrite[]): Cancel[] {
    const run = new Run()
    this.#schedule(run)
    let waitMsMax = 0
    return writes.map((write) => {
      const member = new Member(write, run)
      run.members.push(member)
      // Only a write that earlier ones may outlast needs a timer.
      const lastsMs = write.hasFixedDeadline ? write.options.timeoutMs : Infinity
      if (lastsMs < waitMsMax)
        member.stopTimer = this.#context.timers.after(lastsMs, () => {
          if (member.batch === undefined) member.expire()
        })
      waitMsMax = Math.max(waitMsMax, lastsMs)
      return () => this.#withdraw(member, CANCELLED, IN_DOUBT)
    })
  }

  /** A batch that may have been applied goes on for its other writes. */
  #withdraw(member: Member, notApplied: Failure, inDoubt: Failure): void {
    if (member.batch === undefined) return member.fail(notApplied)
    member.withdrawal = notApplied
    member.batch.cancel?.()
    if (!member.hasEnded) this.#context.timers.soon(() => member.fail(inDoubt))
  }

  #schedule(run: Run): void {
    if (this.#ready.push(run) === 1) this.#context.timers.soon(() => this.#flush())
  }

  #flush(): void {
    const runs = this.#ready
    this.#ready = []
    const now = this.#context.clock.monotonic()
    const isLone = runs.length === 1 && runs[0]?.members.length === 1
    const map = isLone ? undefined : this.#map()
    const hasBatches = map !== undefined && map.clusterVersion >= WRITE_BATCHES_SINCE
    const open = new Map<string, Batch>()
    for (const run of runs) {
      run.startedAt ??= now
      run.progressAt ??= now
      while (run.first && isTooLate(run.first, now)) run.first.expire()
      const { first } = run
      if (first === undefined) continue
      const bytes = operationBytes(first.write.operation)
      if (hasBatches && !run.goesAlone && bytes <= SMALL_BYTES_MAX)
        this.#join(first, open, map, now)
      else this.#send({ members: [first], bytes }, now)
    }
    for (const batch of open.values()) this.#send(batch, now)
  }

  /**
   * Adds `first` to an open batch, with as many of its successors as fit. Their timeouts may differ,
   * or a busy key would take a round trip for each timeout.
   */
  #join(first: Member, open: Map<string, Batch>, map: ClusterMap, now: number): void {
    const { run, write } = first
    const timeoutMs = first.remainingMs(now)
    run.group = groupOf(write.operation.key, map.settings.partitions)
    const placement = placementOf(map, run.group)
    const log = placement ? logOf(placement) : run.group
    let joined: Batch | undefined
    for (const member of run.members.slice(run.next, run.next + BATCH_WRITES_MAX)) {
      if (isTooLate(member, now)) member.expire()
      if (member.hasEnded) continue
      const bytes = operationBytes(member.write.operation)
      const name = batchNameOf(log, member.write.options, timeoutMs)
      const batch = open.get(name)
      const fits = batch !== undefined && hasRoom(batch, bytes)
      if (joined !== undefined && (batch !== joined || !fits)) return
      if (fits) {
        batch.members.push(member)
        batch.bytes += bytes
      } else {
        open.set(name, { members: [member], bytes })
        if (batch !== undefined) this.#send(batch, now)
      }
      joined = open.get(name)
    }
  }

  /** The request lasts as long as its most patient write, and the others are withdrawn in time. */
  #send(batch: Batch, now: number): void {
    const { members } = batch
    const [{ write, run, hasEnded }] = members
    const longestMs = members.reduce((ms, member) => Math.max(ms, member.remainingMs(now)), 0)
    let timeoutMs = longestMs
    const timers: Cancel[] = []
    for (const member of members) {
      member.batch = batch
      const ms = member.remainingMs(now)
      const expire = (): void => this.#withdraw(member, member.run.lateFailure, NO_REPLY)
      if (ms * TIMEOUT_STEP >= longestMs) timeoutMs = Math.min(timeoutMs, ms)
      else timers.push(this.#context.timers.after(ms, expire))
    }
    const done = (outcome: CallOutcome<'mutate' | 'write-batch'>): void => {
      for (const stop of timers) stop()
      this.#end(batch, outcome)
    }
    if (members.length === 1 && !hasEnded) {
      const call = { kind: 'mutate', operation: write.operation } as const
      batch.cancel = this.#context.call(call, { ...write.options, timeoutMs }, done)
      return
    }
    // A callback may have cancelled a write since it joined.
    const writes = members.map((member) =>
      member.hasEnded ? undefined : { group: member.run.group, operation: member.write.operation }
    )
    batch.cancel = this.#context.call(
      { kind: 'write-batch', group: run.group, operation: { type: 'write-batch', writes } },
      { ...write.options, timeoutMs, outlivesCancel: true },
      done
    )
  }

  #end({ members }: Batch, outcome: CallOutcome<'mutate' | 'write-batch'>): void {
    // If a withdrawal has stopped the batch, its other writes go in the next one.
    const isStopped =
      !outcome.ok &&
      outcome.failure.outcome === 'not_applied' &&
      members.some(({ withdrawal }) => withdrawal !== undefined)
    for (const [i, member] of members.entries()) {
      const { run } = member
      const own = outcome.ok && outcome.kind === 'write-batch' ? outcome.outcomes[i] : outcome
      member.batch = undefined
      if (own === undefined || own.ok) run.goesAlone = own === undefined
      run.isAnswered = own?.ok === true
      if (own?.ok) run.progressAt = undefined
      if (own !== undefined && !isStopped) member.end(own)
      else if (member.withdrawal) member.fail(member.withdrawal)
      if (members[i + 1]?.run !== run && run.first !== undefined) this.#schedule(run)
    }
  }
}

const isTooLate = (member: Member, now: number): boolean =>
  member.remainingMs(now) < REMAINING_SHARE_MIN * member.write.options.timeoutMs

const hasRoom = ({ members, bytes }: Batch, moreBytes: number): boolean =>
  members.length < BATCH_WRITES_MAX && bytes + moreBytes <= SMALL_BYTES_MAX

/** Equal for the writes that may share a request. */
function batchNameOf(log: GroupId, options: RequestOptions, timeoutMs: number): string {
  const { queues = false, principal = '', trace = '' } = options
  const step = Math.round(Math.log(timeoutMs) / Math.log(TIMEOUT_STEP))
  return `${log} ${step} ${queues} ${trace} ${principal}`
}
