import { probe } from '../../../base/platform/code-probe.ts'
import type { LogId } from '../../../base/protocol/ids.ts'
import { UNKNOWN_INDEX } from '../../raft/loss.ts'
import type { Entry, Index, Loss, SnapshotMetadata, Term } from '../../raft/types.ts'
import type { ClaimedEntries } from './damaged-records.ts'
import type { GroupIndex } from './log-index.ts'
import { type GroupSummary, NO_HARD_STATE, NO_SNAPSHOT } from './log-records.ts'

/**
 * Tracks what the unreadable records of a log may have changed, until later records show it.
 *
 * A *gap* is a run of records of which nothing is known. It may have changed the term and the vote
 * of any group, added or replaced its entries, and created or removed its replica. A later record
 * settles some of that for its group, and a checkpoint all of it. Entries that turn out to be
 * missing, or that may have been replaced, become a hole in the group's index.
 */
export class LogGaps {
  /** Whether a gap lies after the last checkpoint. */
  isOpen = false
  /** The groups whose replica id or snapshot was in a gap. Only a checkpoint can name them. */
  readonly unnamed = new Set<LogId>()
  /** The groups that no record or gap after the first checkpoint has given other entries. */
  readonly unchangedEnds = new Set<LogId>()
  readonly #unknownTerms = new Set<LogId>()
  readonly #unknownEnds = new Set<LogId>()
  /** For a log that ends in a hole: the highest term that the entry at `index` can have had. */
  readonly #lastTerms = new Map<LogId, { readonly index: Index; readonly term: Term }>()

  onGap(groups: Iterable<GroupIndex>): void {
    probe('storage: a log has a gap')
    this.isOpen = true
    this.unchangedEnds.clear()
    for (const { alive, group } of groups) {
      if (!alive) continue
      this.#unknownTerms.add(group)
      this.#unknownEnds.add(group)
    }
  }

  isEndUnknown(group: LogId): boolean {
    return this.#unknownEnds.has(group)
  }

  /**
   * Handles a damaged `entries` record, and returns false unless that continues the log of its
   * group. If it does, its header is believed, because random damage does not turn another record
   * into one with the right next index.
   */
  onDamagedEntries(index: GroupIndex, { first, last }: ClaimedEntries): boolean {
    if (!index.alive || this.isEndUnknown(index.group) || first !== index.last + 1) return false
    probe('storage: a damaged record has only entries of a known group')
    this.unchangedEnds.delete(index.group)
    // The term of the last entry is not verified, so it counts only if it continues the log too.
    if (last?.term === index.lastTerm) this.#lastTerms.set(index.group, last)
    else this.#lastTerms.delete(index.group)
    if (last === undefined) this.#unknownEnds.add(index.group)
    else index.skipTo(last.index)
    return true
  }

  /** Call before any record that needs a replica. */
  beforeChange(index: GroupIndex): void {
    if (this.isOpen && !index.alive) this.#forgetReplica(index)
  }

  /** Call before a `create` or a `tombstone`, which replace all that is known of the group. */
  beforeReplacement(index: GroupIndex): void {
    if (!this.isOpen) return
    index.tombstone(0)
    this.#settle(index.group)
  }

  onHardState(group: LogId): void {
    this.#unknownTerms.delete(group)
  }

  onReset(group: LogId): void {
    this.#unknownEnds.delete(group)
  }

  /** Call before the first `entries` record of a group whose end is unknown. */
  beforeEntries(index: GroupIndex, first: Entry): void {
    if (first.index <= index.snapshot.index) this.#forgetReplica(index)
    keepEntriesOf(index, first.index - 1, first.term)
    this.#unknownEnds.delete(index.group)
  }

  /** Like `index.compact`, for a group whose end is unknown. */
  compact(index: GroupIndex, snapshot: SnapshotMetadata): void {
    if (index.termAt(snapshot.index) === snapshot.term) index.compact(snapshot)
    else index.reset(snapshot)
  }

  /** Takes the group from a checkpoint, and keeps those of its entries that are still right. */
  adopt(index: GroupIndex, summary: GroupSummary): void {
    const { group, replica, hardState, last, snapshot } = summary
    const isSame = replica !== 0 && (index.replica === replica || this.unnamed.has(group))
    const isChanged = !isSame || this.isEndUnknown(group) || last !== index.last
    if (isChanged) this.#lastTerms.set(group, { index: last, term: hardState.term })
    if (isSame && snapshot.index >= index.snapshot.index && last >= index.last) {
      if (isChanged) keepEntriesOf(index, last, hardState.term)
      index.compact(snapshot)
      index.replica = replica
      index.minReplica = summary.minReplica
    } else index.restore(summary)
    index.hardState = hardState
    this.#settle(group)
  }

  /** A hole at the end is older than the checkpoint, so later terms do not concern it. */
  afterCheckpoint({ group, last, hardState }: GroupIndex, endsInHole: boolean): void {
    if (endsInHole && this.#lastTerms.get(group)?.index !== last)
      this.#lastTerms.set(group, { index: last, term: hardState.term })
  }

  lossOf(index: GroupIndex): Loss | undefined {
    const { group, last, hardState } = index
    const isTermLost = this.#unknownTerms.has(group)
    const unknown = { isTermLost, lastIndex: UNKNOWN_INDEX, lastTerm: hardState.term }
    if (this.isEndUnknown(group)) return unknown
    if (!isTermLost && index.holes().length === 0) return undefined
    const bound = this.#lastTerms.get(group)
    const lastTerm = index.termAt(last) ?? (bound?.index === last ? bound.term : undefined)
    if (lastTerm === undefined && isTermLost) return unknown
    return { isTermLost, lastIndex: last, lastTerm: lastTerm ?? hardState.term }
  }

  #forgetReplica(index: GroupIndex): void {
    const { group, minReplica } = index
    const replica = Math.max(1, minReplica)
    const empty = { hardState: NO_HARD_STATE, snapshot: NO_SNAPSHOT, last: 0 }
    index.restore({ group, minReplica, replica, ...empty })
    for (const groups of [this.unnamed, this.#unknownTerms, this.#unknownEnds]) groups.add(group)
  }

  #settle(group: LogId): void {
    for (const groups of [this.unnamed, this.#unknownTerms, this.#unknownEnds]) groups.delete(group)
  }
}

/**
 * Call when a record after a gap shows that the log has reached `last`, in `term`. Keeps the
 * entries from before the gap only if they end in that term too. The gap then cannot have replaced
 * them, because a leader never replaces its own entries.
 */
function keepEntriesOf(index: GroupIndex, last: Index, term: Term): void {
  if (index.termAt(index.presentUpTo(last)) !== term) index.forgetEntries()
  index.skipTo(last)
}
