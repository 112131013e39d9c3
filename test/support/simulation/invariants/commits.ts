import type { GroupId } from '../../../../src/base/protocol/ids.ts'
import type { Entry, Index, Ready, Term } from '../../../../src/core/raft/types.ts'
import type { LogPort } from '../../../../src/core/replication/partition/replica-port.ts'
import type { LogPosition } from '../../../../src/core/state/log/log-layout.ts'
import type { LogState } from '../../../../src/core/state/log-state.ts'
import { Violation } from '../../../../src/testing/simulation/violation.ts'
import { TermList } from '../durable-log.ts'
import type { TermInvariants } from './terms.ts'

/** The position of every group's initial snapshot; see open-replicas.ts. */
const FIRST = { index: 1, term: 1 } as const

/** The committed log of a group, taken from the first replica that commits each entry. */
interface Committed {
  readonly terms: TermList
  /** For each log index, an upper bound on the term in which the entry was committed. */
  readonly commitTerms: Term[]
}

/** The observed state of one replica in one process. */
interface View {
  /** Built from the replica's Ready batches. Includes compacted entries. */
  readonly log: TermList
  /** The log has been compared with the committed log up to this index. */
  checked: Index
  leaderTerm: Term
  commitAtElection: Index
  state: LogState
  applied: Index
}

/**
 * Checks Leader Completeness and State Machine Safety (Raft paper, figure 3): every later leader
 * has each committed entry, no replica drops one, and all replicas apply the same entries in the
 * same order with the same result.
 */
export class CommitInvariants {
  readonly #terms: TermInvariants
  readonly #committed = new Map<GroupId, Committed>()
  readonly #views = new WeakMap<LogPort, View>()
  #entries = 0

  constructor(terms: TermInvariants) {
    this.#terms = terms
  }

  get entries(): number {
    return this.#entries
  }

  all(): Iterable<readonly [GroupId, Committed]> {
    return this.#committed
  }

  /** `first` is where the log begins, if this is the first call for it. */
  of(group: GroupId, first: LogPosition = FIRST): Committed {
    return this.#committed.getOrInsertComputed(group, () => ({
      terms: new TermList(first.index, first.term),
      commitTerms: new Array(first.index + 1).fill(0)
    }))
  }

  onOpened(replica: LogPort): void {
    const { raft, states: state } = replica
    const { firstIndex, lastIndex } = raft.status
    const snapshotIndex = firstIndex - 1
    const snapshotTerm = raft.term(snapshotIndex) ?? 0
    const log = new TermList(snapshotIndex, snapshotTerm)
    for (let i = firstIndex; i <= lastIndex; i++) log.put(i, raft.term(i) ?? 0)
    const applied = state.applied.index
    this.#views.set(replica, {
      log,
      checked: snapshotIndex,
      leaderTerm: 0,
      commitAtElection: 0,
      state,
      applied
    })
    this.#checkSnapshot(replica, snapshotIndex, snapshotTerm)
  }

  /** Returns the group's commit index if this Ready advances it, otherwise 0. */
  onReady(replica: LogPort, { reset, entries }: Ready): Index {
    const view = this.#viewOf(replica)
    const { log } = view
    if (reset !== undefined) {
      this.#checkSnapshot(replica, reset.index, reset.term)
      this.#checkDropped(replica, view, reset.index + 1)
      log.reset(reset.index, reset.term)
      view.checked = Math.max(view.checked, reset.index)
    }
    const first = entries[0]
    if (first !== undefined && first.index <= log.last) {
      this.#checkDropped(replica, view, first.index)
    }
    for (const entry of entries) {
      this.#terms.onAppended(replica, entry, log.at(entry.index - 1) ?? 0)
      log.put(entry.index, entry.term)
    }
    const { isLeader, currentTerm } = replica.raft
    if (isLeader && view.leaderTerm !== currentTerm) {
      view.leaderTerm = currentTerm
      view.commitAtElection = replica.raft.commit
      this.#terms.onLeader(replica.group, currentTerm, replica.id)
      this.#checkComplete(replica, view)
    }
    if (isLeader) checkCommitTerm(replica, view)
    return this.#recordCommits(replica, view)
  }

  /** Call before the entry's results are used, because they bound the indexes of answers. */
  onExecuted({ group, id }: LogPort, { index }: Entry): void {
    const { last } = this.of(group).terms
    if (index <= last) return
    throw new Violation(
      `group ${group}: replica ${id} applies entry ${index}, but the commit index is only ${last}`
    )
  }

  /** Checks that committed entries are applied in order. */
  onApplied(replica: LogPort, entries: readonly Entry[]): void {
    const view = this.#viewOf(replica)
    const { group, id, states: state } = replica
    const { terms } = this.of(group)
    if (view.state !== state) {
      // A snapshot replaced the state: continue from its index.
      view.state = state
      view.applied = (entries[0]?.index ?? state.applied.index + 1) - 1
    }
    for (const entry of entries) {
      const { index, term } = entry
      if (index !== view.applied + 1) {
        throw new Violation(
          `group ${group}: replica ${id} applied entry ${index} out of order, after entry ` +
            `${view.applied}`
        )
      }
      if (terms.at(index) !== term || !this.#terms.isKnown(group, entry)) {
        throw new Violation(
          `group ${group}: replica ${id} applied a different entry at ${index} (term ` +
            `${term}) than was committed (term ${terms.at(index)})`
        )
      }
      view.applied = index
    }
    if (state.applied.index !== view.applied) {
      throw new Violation(
        `group ${group}: replica ${id} has applied index ${state.applied.index}; expected ` +
          `${view.applied}`
      )
    }
  }

  #viewOf(replica: LogPort): View {
    const view = this.#views.get(replica)
    if (view === undefined) throw new Violation(`group ${replica.group}: onOpened was not called`)
    return view
  }

  /** Checks that a snapshot ends at a committed entry. */
  #checkSnapshot({ group, id }: LogPort, index: Index, term: Term): void {
    // A joining replica has no snapshot yet.
    if (index === 0 && term === 0) return
    const committed = this.of(group).terms.at(index)
    if (committed === term) return
    throw new Violation(
      `group ${group}: replica ${id} has a snapshot at ${index} of term ${term}, but the ` +
        `committed entry at that index has term ${committed}`
    )
  }

  /** Checks that truncating the log at `from` drops no committed entry. */
  #checkDropped({ group, id }: LogPort, { log }: View, from: Index): void {
    const { terms } = this.of(group)
    for (let i = Math.max(from, log.base + 1); i <= Math.min(log.last, terms.last); i++) {
      if (log.at(i) === terms.at(i)) {
        throw new Violation(`group ${group}: replica ${id} drops the committed entry ${i}`)
      }
    }
  }

  #checkComplete({ group, id, raft }: LogPort, { log, leaderTerm }: View): void {
    const { terms, commitTerms } = this.of(group)
    for (let i = log.base; i <= terms.last; i++) {
      if ((commitTerms[i] as Term) >= leaderTerm || raft.term(i) === terms.at(i)) continue
      // If Raft has compacted the entry, check the term recorded in `log` instead.
      if (i < raft.status.firstIndex && log.at(i) === terms.at(i)) continue
      throw new Violation(
        `group ${group}: replica ${id} leads term ${leaderTerm} without the committed entry ${i}`
      )
    }
  }

  #recordCommits(replica: LogPort, view: View): Index {
    const { group, id, raft } = replica
    const { commit, currentTerm } = raft
    const { terms, commitTerms } = this.of(group)
    const before = terms.last
    for (let i = view.checked + 1; i <= commit; i++) {
      const term = view.log.at(i)
      if (i <= before) {
        if (term === terms.at(i)) continue
        throw new Violation(
          `group ${group}: replica ${id} committed entry ${i} with term ${term}; other ` +
            `replicas committed term ${terms.at(i)}`
        )
      }
      if (term === undefined) {
        throw new Violation(
          `group ${group}: replica ${id} committed entry ${i} without having the entry`
        )
      }
      terms.put(i, term)
      commitTerms.push(currentTerm)
      this.#entries++
    }
    view.checked = Math.max(view.checked, commit)
    return terms.last > before ? terms.last : 0
  }
}

/**
 * Checks that a leader advances its commit index only to an entry of its own term (Raft paper,
 * 5.4.2).
 */
function checkCommitTerm(
  { group, id, raft, states: state }: LogPort,
  { commitAtElection, leaderTerm }: View
): void {
  const { commit } = raft
  // Skip a commit index that is already applied, because it may come from an installed snapshot.
  if (commit <= state.applied.index) return
  if (commit <= commitAtElection || raft.term(commit) === leaderTerm) return
  throw new Violation(
    `group ${group}: replica ${id}, leader of term ${leaderTerm}, committed entry ${commit} ` +
      `of term ${raft.term(commit)} by counting replicas`
  )
}
