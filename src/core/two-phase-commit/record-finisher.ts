import { assert } from '../../base/platform/assert.ts'
import type { Clock } from '../../base/platform/clock.ts'
import { probe } from '../../base/platform/code-probe.ts'
import type { TransactionId } from '../../base/protocol/commit/transaction.ts'
import type { GroupId } from '../../base/protocol/ids.ts'
import { FORGET_BATCH_MAX } from '../../base/protocol/limits.ts'
import { TransactionMap } from '../state/two-phase-commit/transaction-map.ts'
import { idsOf, type TransactionRecord } from '../state/two-phase-commit/transaction-records.ts'
import type { TransactionCounts } from './counts.ts'
import { type Anchor, decisionCommand, type StepSender, submitAt } from './steps.ts'

/** At most this many records without a coordinator are finished at a time. */
const ADOPTED_MAX = 4_096
/** Once an anchor has this many resolved records, their FORGET shares the entry of a DECIDE. */
const FORGET_BATCH_MIN = 8

interface FinisherDeps extends StepSender {
  readonly clock: Clock
  readonly counts: TransactionCounts
  /** The interval at which resolved records are deleted. */
  readonly forgetMs: number
  isCoordinated(id: TransactionId): boolean
}

/**
 * Finishes the records that have no coordinator, and deletes those that are finished. A missing
 * record counts as aborted. So the record of a commit is deleted only after every participant has
 * confirmed RESOLVE, while an abort needs no confirmation.
 */
export class RecordFinisher {
  readonly #deps: FinisherDeps
  readonly #adopted = new TransactionMap<TransactionId>((id) => id)
  /** The records that can be deleted, by anchor. */
  readonly #resolved = new Map<GroupId, TransactionMap<TransactionRecord>>()
  /** The anchors that have a FORGET in flight. */
  readonly #forgetting = new Set<GroupId>()
  #forgetAt = 0

  constructor(deps: FinisherDeps) {
    this.#deps = deps
  }

  get size(): number {
    return this.#adopted.size
  }

  /** Call a few times a second, with the leaders that have applied an entry of their own term. */
  tick(anchors: Iterable<Anchor>): void {
    const now = this.#deps.clock.monotonic()
    const isForgetDue = now >= this.#forgetAt
    if (isForgetDue) this.#forgetAt = now + this.#deps.forgetMs
    for (const anchor of anchors) {
      for (const record of anchor.state.transactions.records()) this.#adopt(anchor, record)
      if (isForgetDue) this.#forget(anchor)
    }
  }

  /** Call when no participant needs the record any longer. */
  onResolved(anchor: Anchor, id: TransactionId): void {
    // Send no FORGET for a transaction without a record: recovery from a single disk would take a
    // FORGET after its DECIDE as proof that it committed.
    const record = anchor.state.transactions.record(id)
    if (record === undefined) return
    this.#resolved
      .getOrInsertComputed(anchor.group, () => new TransactionMap(({ id }) => id))
      .set(record)
  }

  /** Call after proposing a DECIDE. */
  onDeciding(anchor: Anchor): void {
    if ((this.#resolved.get(anchor.group)?.size ?? 0) >= FORGET_BATCH_MIN) this.#forget(anchor)
  }

  onLeadershipChanged(group: GroupId): void {
    this.#resolved.delete(group)
  }

  #adopt(anchor: Anchor, { id, state }: TransactionRecord): void {
    if (this.#deps.isCoordinated(id) || this.#adopted.get(id)) return
    if (this.#resolved.get(anchor.group)?.get(id) || this.#adopted.size >= ADOPTED_MAX) return
    probe('two-phase-commit: an orphaned record is adopted')
    this.#deps.counts.recovered++
    this.#adopted.set(id)
    if (state !== 'pending') return this.#resolve(anchor, id)
    const abort = decisionCommand(id, { type: 'abort', why: 'ended', knownApplied: 0 })
    submitAt(anchor, abort, (outcome) => {
      if (outcome.type === 'result') this.#deps.counts.recordDecision(outcome.result)
      this.#resolve(anchor, id)
    })
  }

  /** After a failure, the next tick finds the record again. */
  #resolve(anchor: Anchor, id: TransactionId): void {
    const record = anchor.state.transactions.record(id)
    if (record === undefined || record.state === 'pending') return void this.#adopted.delete(id)
    const { state, stamp, chains, others } = record
    const committed = state === 'committed'
    const parts = chains?.flatMap(({ seq, votes }) => votes.map(({ group }) => ({ group, seq })))
    const byGroup = parts
      ? Map.groupBy(parts, ({ group }) => group)
      : new Map(others.map((group) => [group, undefined]))
    let unanswered = byGroup.size + 1
    let isConfirmed = true
    const onAnswer = (): void => {
      if (--unanswered > 0) return
      this.#adopted.delete(id)
      // Otherwise one unavailable partition would make the records of aborts pile up.
      if (isConfirmed || !committed) this.onResolved(anchor, id)
    }
    for (const [group, own] of byGroup) {
      const resolve = decisionCommand(
        id,
        own
          ? {
              type: 'resolve-round',
              stamp: stamp ?? 0,
              parts: own.map((one) => ({ ...one, committed }))
            }
          : { type: 'resolve', committed, stamp }
      )
      this.#deps.send(group, resolve, this.#deps.stepMs(), (outcome) => {
        isConfirmed &&= outcome.type === 'result' && outcome.result.type !== 'absent'
        onAnswer()
      })
    }
    onAnswer()
  }

  #forget(anchor: Anchor): void {
    const resolved = this.#resolved.get(anchor.group)
    if (this.#forgetting.has(anchor.group) || !resolved?.size) return
    const records: TransactionRecord[] = []
    const transactions: TransactionId[] = []
    for (const record of resolved.values()) {
      // Name each chain, because a recovery learns from that which ones have committed.
      const ids = idsOf(record)
      if (transactions.length + ids.length > FORGET_BATCH_MAX) break
      records.push(record)
      transactions.push(...ids)
    }
    const [first] = transactions
    assert(first !== undefined, 'a record has more chains than one FORGET can name')
    const command = decisionCommand(first, { type: 'forget', transactions })
    this.#forgetting.add(anchor.group)
    // If FORGET is lost, a later tick finds the records and resolves them again.
    submitAt(anchor, command, () => {
      this.#forgetting.delete(anchor.group)
      const isFull = records.length < resolved.size && transactions.length > FORGET_BATCH_MAX / 2
      for (const { id } of records) resolved.delete(id)
      if (isFull) this.#forget(anchor)
    })
  }
}
