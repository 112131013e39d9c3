import type { Stamp } from '../../../src/base/protocol/history/stamp.ts'
import { type GroupId, SYSTEM_GROUP } from '../../../src/base/protocol/ids.ts'
import type { LogPort } from '../../../src/core/replication/partition/replica-port.ts'
import type { StateMachine } from '../../../src/core/state/state-machine.ts'
import { Violation } from '../../../src/testing/simulation/violation.ts'
import type { Invariants } from '../../support/simulation/invariants/all.ts'
import type {
  ChangeInvariants,
  CommittedChange
} from '../../support/simulation/invariants/changes.ts'
import type { Commit } from '../../support/simulation/invariants/transactions.ts'

/**
 * Checks the rules of stamps (docs/contributing/internals.md):
 * - No change follows at or below a stamp that any replica or reader has seen closed.
 * - All changes of a transaction have the stamp of the entry that commits it.
 * - That stamp lies between those of the versions that it read and of the next ones.
 * - The stamps of a key never fall.
 * - The replicas of a log have the same stamp after the same entry.
 */
export class StampInvariants {
  /** The highest stamp of any committed change. */
  highest: Stamp = 0
  readonly #changes: ChangeInvariants
  readonly #closed = new Map<GroupId, Stamp>()
  readonly #ofEntries = new Map<string, Stamp>()
  /** By key and revision. */
  readonly #ofCommits = new Map<string, Stamp>()
  /** The highest stamp of the transactions that have read a version. */
  readonly #lastReads = new Map<CommittedChange, Stamp>()
  /** What the entry that is being applied has committed. */
  readonly #committed: Commit[] = []

  constructor(invariants: Invariants, changes: ChangeInvariants) {
    this.#changes = changes
    invariants.subscribe((log) => this.#onApplied(log))
    invariants.transactions.onCommitted = (commit) => this.#committed.push(commit)
    changes.listener = (state, added) => this.#onChanges(state, added)
  }

  /** The stamp of a committed version, even if its part of a transaction is not yet resolved. */
  of(key: string, revision: number): Stamp {
    const stamp =
      this.#ofCommits.get(`${key} ${revision}`) ?? this.#changes.find(key, revision)?.stamp
    if (stamp === undefined) throw new Violation(`revision ${revision} of ${key} is not committed`)
    return stamp
  }

  /** Call when a reader has been shown the moment `stamp` of the group. */
  onClosed(group: GroupId, stamp: Stamp): void {
    this.#closed.set(group, Math.max(stamp, this.#closed.get(group) ?? 0))
  }

  #onApplied({ group, id, states }: LogPort): void {
    if (group === SYSTEM_GROUP) return
    const { epoch, applied, stamp } = states
    const entry = `log ${group} of epoch ${epoch} at ${applied.index} in term ${applied.term}`
    const expected = this.#ofEntries.get(entry) ?? stamp
    if (stamp !== expected)
      throw new Violation(`${entry}: replica ${id} has the stamp ${stamp}; expected ${expected}`)
    this.#ofEntries.set(entry, stamp)
    for (const state of states.partitions) {
      const closed = states.closedStamp(state.group)
      this.onClosed(state.group, closed)
      const all = this.#changes.of(state.group)
      const known = all.findLastIndex(({ index }) => index <= state.applied.index)
      for (const change of all.slice(known + 1)) checkOpen(change, closed)
    }
  }

  #onChanges({ group, stamps, history }: StateMachine, added: readonly CommittedChange[]): void {
    for (const commit of this.#committed.splice(0)) this.#onCommit(commit, stamps.applied)
    for (const change of added) {
      this.highest = Math.max(this.highest, change.stamp)
      checkOpen(change, this.#closed.get(group) ?? 0)
      // A part from before the upgrade has no stamp, and a history waits for its end.
      if (history.isRecording) this.#checkOrder(change)
    }
  }

  #onCommit({ reads, changes }: Commit, stamp: Stamp): void {
    if (changes.length > 0) this.highest = Math.max(this.highest, stamp)
    for (const { key, revision } of changes) this.#ofCommits.set(`${key} ${revision}`, stamp)
    for (const [key, revision] of reads) {
      const read = this.#changes.find(key, revision)
      if (read === undefined || !this.#changes.historyOf(read.group)?.isRecording) continue
      if (read.stamp > stamp) fail(read, `was read by a transaction with the stamp ${stamp}`)
      this.#lastReads.set(read, Math.max(stamp, this.#lastReads.get(read) ?? 0))
    }
  }

  #checkOrder(change: CommittedChange): void {
    const { key, revision, stamp, previous, expired } = change
    if (stamp < (previous?.stamp ?? 0)) fail(change, `follows the stamp ${previous?.stamp}`)
    const ofCommit = this.#ofCommits.get(`${key} ${revision}`) ?? stamp
    if (stamp !== ofCommit && !expired) fail(change, `was committed with the stamp ${ofCommit}`)
    const readAt = (previous && this.#lastReads.get(previous)) ?? 0
    if (stamp < readAt)
      fail(change, `replaces what a transaction with the stamp ${readAt} has read`)
  }
}

function checkOpen(change: CommittedChange, closed: Stamp): void {
  if (closed > 0 && change.stamp <= closed) fail(change, `follows the closed stamp ${closed}`)
}

function fail({ group, key, revision, stamp }: CommittedChange, what: string): never {
  throw new Violation(
    `group ${group}: revision ${revision} of ${key} has the stamp ${stamp}, but ${what}`
  )
}
