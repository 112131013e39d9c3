import { assert } from '../../base/platform/assert.ts'
import type { Cancel } from '../../base/platform/clock.ts'
import { logOf, placementOf } from '../../base/protocol/cluster/log-placement.ts'
import type { ClusterMap } from '../../base/protocol/cluster/map.ts'
import { operationBytes } from '../../base/protocol/commands/command.ts'
import { WRITE_BATCHES_SINCE } from '../../base/protocol/commands/write-batch.ts'
import type { Failure } from '../../base/protocol/errors.ts'
import type { GroupId } from '../../base/protocol/ids.ts'
import type { DataOperation } from '../../base/protocol/keys/operation.ts'
import { BATCH_WRITES_MAX, batchBytesMax, LARGE_WRITE_BYTES } from '../../base/protocol/limits.ts'
import { CANCELLED, unknownOutcome, withAdvice } from '../routing/calls/call.ts'
import { groupOf } from '../routing/calls/transaction-plan.ts'
import type { CallOutcome, OnOutcome, RequestOptions } from '../routing/calls/types.ts'
import { reserveMsOf } from '../routing/window/waiting-call.ts'
import type { BaseContext } from './base-context.ts'

/** What the groups and the header of a batch add to its operations. */
const OVERHEAD_BYTES = 512
/** Timeouts within this factor of each other count as one, the shortest. */
const TIMEOUT_STEP = 1.02

const IN_DOUBT = unknownOutcome(CANCELLED.message)
const NO_REPLY = unknownOutcome('no reply arrived in time')
const TOO_LATE = withAdvice('unavailable', 'the write was not accepted in time')

type Context = Omit<BaseContext, 'random'>

export interface SingleWrite {
  readonly operation: DataOperation
  /** A batch has the options of its first write; see `batchNameOf`. */
  readonly options: RequestOptions
  readonly done: OnOutcome<'mutate'>
  /** Replaces `done` if it has had no effect, and must wait for an earlier write of its run. */
  readonly onSkipped?: () => void
}

/** A write, from `send` until it ends or is handed back. */
interface Member {
  readonly write: SingleWrite
  readonly run: readonly SingleWrite[]
  group: GroupId
  leftMs: number
  /** Set while its request is in flight. */
  cancelRequest?: Cancel | undefined
  /** Set if it is cancelled or expires in a batch. It fails with this if the batch omits it. */
  withdrawal?: Failure
  hasEnded: boolean
}

/** The writes of one request. A single one goes as an ordinary command. */
interface Batch {
  readonly members: Member[]
  bytes: number
}

/** Sends the single writes of one turn to each log in one command; see `WriteBatch`. */
export class WriteBatches {
  readonly #context: Context
  readonly #map: () => ClusterMap | undefined
  #runs: (readonly Member[])[] = []

  /** Without a map, each write is sent by itself. */
  constructor(context: Context, map: () => ClusterMap | undefined) {
    this.#context = context
    this.#map = map
  }

  /** Whether so many writes, with so many `operationBytes`, fit into a batch; by default into any. */
  fits(count: number, bytes: number, bytesMax = LARGE_WRITE_BYTES): boolean {
    if (count > BATCH_WRITES_MAX || bytes + OVERHEAD_BYTES > bytesMax) return false
    return (this.#map()?.clusterVersion ?? 0) >= WRITE_BATCHES_SINCE
  }

  /**
   * Sends a *run*: one write, or consecutive writes of one key that fit into a command. Returns a
   * function to cancel each, and calls no `done` before that.
   */
  send(run: readonly SingleWrite[]): Cancel[] {
    const members = run.map(
      (write): Member => ({
        write,
        run,
        group: 0,
        leftMs: write.options.timeoutMs,
        hasEnded: false
      })
    )
    this.#schedule(members)
    return members.map((member) => () => this.#withdraw(member, CANCELLED, IN_DOUBT))
  }

  /** A batch that may have been applied goes on for its other writes. */
  #withdraw(member: Member, notApplied: Failure, inDoubt: Failure): void {
    if (member.cancelRequest === undefined) return fail(member, notApplied)
    member.withdrawal = notApplied
    member.cancelRequest()
    if (!member.hasEnded) this.#context.timers.soon(() => fail(member, inDoubt))
  }

  #schedule(run: readonly Member[]): void {
    if (this.#runs.push(run) === 1) this.#context.timers.soon(() => this.#flush())
  }

  #flush(): void {
    const runs = this.#runs
    this.#runs = []
    const isLone = runs.length === 1 && runs[0]?.length === 1
    const map = isLone ? undefined : this.#map()
    const open = new Map<string, Batch>()
    for (const run of runs) {
      const bytes = run.reduce((sum, { write }) => sum + operationBytes(write.operation), 0)
      if (map === undefined || !this.fits(run.length, bytes)) {
        assert(run.length === 1, 'a run does not fit into a command')
        this.#send(run)
        continue
      }
      const first = run[0] as Member
      const group = groupOf(first.write.operation.key, map.settings.partitions)
      for (const member of run) member.group = group
      const name = batchNameOf(first, map)
      const batch = open.get(name)
      const bytesMax = batchBytesMax(first.leftMs)
      if (batch && this.fits(batch.members.length + run.length, batch.bytes + bytes, bytesMax)) {
        batch.members.push(...run)
        batch.bytes += bytes
      } else {
        open.set(name, { members: [...run], bytes })
        if (batch) this.#send(batch.members)
      }
    }
    for (const { members } of open.values()) this.#send(members)
  }

  /** The request lasts as long as its most patient write, and the others are withdrawn in time. */
  #send(batch: readonly Member[]): void {
    const { call, clock, timers } = this.#context
    const members = batch.filter(({ hasEnded }) => !hasEnded)
    const [first] = members
    if (first === undefined) return
    const longestMs = members.reduce((ms, { leftMs }) => Math.max(ms, leftMs), 0)
    let timeoutMs = longestMs
    const stopTimers: Cancel[] = []
    for (const member of members) {
      const expire = (): void => this.#withdraw(member, TOO_LATE, NO_REPLY)
      if (member.leftMs * TIMEOUT_STEP >= longestMs) timeoutMs = Math.min(timeoutMs, member.leftMs)
      else stopTimers.push(timers.after(member.leftMs, expire))
    }
    const { operation, options } = first.write
    if (members.length === 1) {
      const done: OnOutcome<'mutate'> = (outcome) => end(first, outcome)
      first.cancelRequest = call({ kind: 'mutate', operation }, { ...options, timeoutMs }, done)
      return
    }
    const writes = members.map(({ group, write }) => ({ group, operation: write.operation }))
    const isPatient = members.every(({ write }) => write.options.isPatient)
    const onHeldProgress = (): void => {
      for (const { write } of members) write.options.onHeldProgress?.()
    }
    const sentAt = clock.monotonic()
    const cancel = call(
      { kind: 'write-batch', group: first.group, operation: { type: 'write-batch', writes } },
      { ...options, timeoutMs, isPatient, onHeldProgress, outlivesCancel: true },
      (outcome: CallOutcome<'write-batch'>) => {
        for (const stop of stopTimers) stop()
        this.#onOutcome(members, outcome, sentAt)
      }
    )
    for (const member of members) member.cancelRequest = cancel
  }

  /** Of the writes of a run that have had no effect, only the first is sent again. */
  #onOutcome(members: readonly Member[], outcome: CallOutcome<'write-batch'>, sentAt: number) {
    const isStopped =
      !outcome.ok &&
      outcome.failure.outcome === 'not_applied' &&
      members.some(({ withdrawal }) => withdrawal !== undefined)
    let repeated: Member | undefined
    for (const [i, member] of members.entries()) {
      const own = outcome.ok ? outcome.outcomes[i] : outcome
      member.cancelRequest = undefined
      if (own !== undefined && !isStopped) end(member, own)
      else if (member.withdrawal) fail(member, member.withdrawal)
      else if (member.run === repeated?.run) member.write.onSkipped?.()
      else {
        repeated = member
        member.leftMs -= this.#context.clock.monotonic() - sentAt
        if (member.leftMs < reserveMsOf(member.write.options)) fail(member, TOO_LATE)
        else if (isStopped) this.#schedule([member])
        // By itself, a skipped write gets its exact wait or error.
        else this.#context.timers.soon(() => this.#send([member]))
      }
    }
  }
}

function end(member: Member, outcome: CallOutcome<'mutate'>): void {
  if (member.hasEnded) return
  member.hasEnded = true
  member.write.done(outcome)
}

const fail = (member: Member, failure: Failure): void => end(member, { ok: false, failure })

/** Equal for the runs that may share a request. The later writes of a run may have any timeout. */
function batchNameOf({ write, group, leftMs }: Member, map: ClusterMap): string {
  const { queues = false, principal = '', trace = '' } = write.options
  const placement = placementOf(map, group)
  const step = Math.round(Math.log(leftMs) / Math.log(TIMEOUT_STEP))
  return `${placement ? logOf(placement) : group} ${step} ${queues} ${trace} ${principal}`
}
