import type { GroupId } from '../../protocol/ids.ts'
import type { Entry, Index, Ready, Term } from '../../raft/types.ts'
import type { ReplicaView } from '../../replication/replica-view.ts'
import type { StateMachine } from '../../state/state-machine.ts'
import { TermList } from '../durable-log.ts'
import { Violation } from '../violation.ts'
import type { TermInvariants } from './terms.ts'

/** Where every group begins: see open-replicas.ts. */
const FIRST = { index: 1, term: 1 } as const

/** What a group has committed, as the first replica that knew of it showed. */
export interface Committed {
  /** Terms of the entries, by index. */
  readonly terms: TermList
  /** By index: a term in which it was committed, or a later one. */
  readonly commitTerms: Term[]
}

/** What is known of one life of one replica. */
interface View {
  /** Its log as it was handed out, compacted entries too. */
  readonly log: TermList
  /** Agreed upon with `Committed` up to here. */
  checked: Index
  leaderTerm: Term
  /** What it knew to be committed when it began to lead. */
  commitAtElection: Index
  state: StateMachine
  applied: Index
}

/**
 * Leader completeness, state machine safety, and that a committed prefix never changes (Raft paper,
 * figure 3): what one replica knows to be committed is in the log of every later leader, no replica
 * drops it again, and everybody applies just that, in that order, with one and the same result.
 */
export class CommitInvariants {
  readonly #terms: TermInvariants
  readonly #committed = new Map<GroupId, Committed>()
  readonly #views = new WeakMap<ReplicaView, View>()
  /** By group and index: the state there. */
  readonly #digests = new Map<GroupId, Map<Index, string>>()
  #entries = 0

  constructor(terms: TermInvariants) {
    this.#terms = terms
  }

  /** Entries that are committed in any group. */
  get entries(): number {
    return this.#entries
  }

  all(): Iterable<readonly [GroupId, Committed]> {
    return this.#committed
  }

  of(group: GroupId): Committed {
    let found = this.#committed.get(group)
    if (found === undefined) {
      found = { terms: new TermList(FIRST.index, FIRST.term), commitTerms: [0, 0] }
      this.#committed.set(group, found)
    }
    return found
  }

  onOpened(replica: ReplicaView): void {
    const { raft, state } = replica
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

  /** Returns the highest index that is now known to be committed for the first time, or 0. */
  onReady(replica: ReplicaView, { reset, entries }: Ready): Index {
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

  /** `isSound`: nothing but its entries can have made its state. */
  onApplied(replica: ReplicaView, entries: readonly Entry[], isIntact: boolean): void {
    const view = this.#viewOf(replica)
    const { group, id, state } = replica
    const { terms } = this.of(group)
    if (view.state !== state) {
      // A snapshot took the state's place: it stands wherever that stood.
      view.state = state
      view.applied = (entries[0]?.index ?? state.applied.index + 1) - 1
    }
    for (const entry of entries) {
      const { index, term } = entry
      if (index !== view.applied + 1) {
        throw new Violation(
          `group ${group}: replica ${id} applied entry ${index} behind ${view.applied}`
        )
      }
      if (terms.at(index) !== term || !this.#terms.isKnown(group, entry)) {
        throw new Violation(
          `group ${group}: replica ${id} applied another entry at ${index} (term ${term}, ` +
            `committed with term ${terms.at(index)})`
        )
      }
      view.applied = index
    }
    if (state.applied.index !== view.applied) {
      throw new Violation(
        `group ${group}: replica ${id} holds the state of ${state.applied.index}, not ` +
          `${view.applied}`
      )
    }
    if (isIntact) this.#checkDigest(replica)
  }

  #viewOf(replica: ReplicaView): View {
    const view = this.#views.get(replica)
    if (view === undefined) throw new Violation(`group ${replica.group}: a replica nobody opened`)
    return view
  }

  /** State replaced the log up to here: that must be committed. */
  #checkSnapshot({ group, id }: ReplicaView, index: Index, term: Term): void {
    // One that joins its group knows nothing yet.
    if (index === 0 && term === 0) return
    const committed = this.of(group).terms.at(index)
    if (committed === term) return
    throw new Violation(
      `group ${group}: replica ${id} has a snapshot at ${index} of term ${term}, where term ` +
        `${committed} was committed`
    )
  }

  /** The replica drops its entries from `from` on. */
  #checkDropped({ group, id }: ReplicaView, { log }: View, from: Index): void {
    const { terms } = this.of(group)
    for (let i = Math.max(from, log.base + 1); i <= Math.min(log.last, terms.last); i++) {
      if (log.at(i) === terms.at(i)) {
        throw new Violation(`group ${group}: replica ${id} drops the committed entry ${i}`)
      }
    }
  }

  #checkComplete({ group, id, raft }: ReplicaView, { log, leaderTerm }: View): void {
    const { terms, commitTerms } = this.of(group)
    for (let i = log.base; i <= terms.last; i++) {
      if ((commitTerms[i] as Term) >= leaderTerm || raft.term(i) === terms.at(i)) continue
      // Compacted away: `log` still knows of it.
      if (i < raft.status.firstIndex && log.at(i) === terms.at(i)) continue
      throw new Violation(
        `group ${group}: replica ${id} leads term ${leaderTerm} without the committed entry ${i}`
      )
    }
  }

  #recordCommits(replica: ReplicaView, view: View): Index {
    const { group, id, raft } = replica
    const { commit, currentTerm } = raft
    const { terms, commitTerms } = this.of(group)
    const before = terms.last
    for (let i = view.checked + 1; i <= commit; i++) {
      const term = view.log.at(i)
      if (i <= before) {
        if (term === terms.at(i)) continue
        throw new Violation(
          `group ${group}: replica ${id} holds entry ${i} of term ${term} for committed, others ` +
            `that of term ${terms.at(i)}`
        )
      }
      if (term === undefined) {
        throw new Violation(`group ${group}: replica ${id} committed ${i} and does not have it`)
      }
      terms.put(i, term)
      commitTerms.push(currentTerm)
      this.#entries++
    }
    view.checked = Math.max(view.checked, commit)
    return terms.last > before ? terms.last : 0
  }

  #checkDigest({ group, id, state }: ReplicaView): void {
    let digests = this.#digests.get(group)
    if (digests === undefined) {
      digests = new Map()
      this.#digests.set(group, digests)
    }
    const { index } = state.applied
    const digest = state.digest()
    const other = digests.get(index)
    if (other === undefined) digests.set(index, digest)
    else if (other !== digest) {
      throw new Violation(
        `group ${group}: the state of replica ${id} at ${index} is ${digest}, elsewhere ${other}`
      )
    }
  }
}

/** A leader counts entries of its own term only (Raft paper, figure 2, and why in figure 8). */
function checkCommitTerm(
  { group, id, raft, state }: ReplicaView,
  { commitAtElection, leaderTerm }: View
): void {
  const { commit } = raft
  // A snapshot that lands in a leader brings a state that is there before anything is applied.
  if (commit <= state.applied.index) return
  if (commit <= commitAtElection || raft.term(commit) === leaderTerm) return
  throw new Violation(
    `group ${group}: replica ${id} leads term ${leaderTerm} and commits ${commit} by counting, which ` +
      `is of term ${raft.term(commit)}`
  )
}
