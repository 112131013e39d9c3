import type { ReplicaId } from '../../protocol/ids.ts'
import type { ConfirmGroup } from '../../protocol/node-messages.ts'
import { isMajority } from '../../raft/quorum.ts'
import type { Configuration, Term } from '../../raft/types.ts'
import type { PendingRead } from '../../replication/read-index.ts'
import type { ReplicaView } from '../../replication/replica-view.ts'
import { Violation } from '../violation.ts'
import type { CommitInvariants } from './commits.ts'
import type { MembershipInvariants } from './members.ts'
import type { TermInvariants } from './terms.ts'

interface ServedRead {
  readonly term: Term
  /** The moment at which the read did. */
  readonly arrivedAt: number
  /** Those that the group has had since. */
  readonly configurations: readonly Configuration[]
}

/**
 * A strong read shows all that was committed when it came to its leader, and no later term had a
 * leader by then: a majority that follows a later one cannot have confirmed it. And a majority has
 * confirmed it, after it came, of the members that the group had at some moment since: that holds
 * for each read, whether or not anybody else leads. Needs
 * no write that a caller was told of, so it sees each moment in which a stale answer would have
 * been possible.
 */
export class ReadInvariants {
  readonly #terms: TermInvariants
  readonly #commits: CommitInvariants
  readonly #members: MembershipInvariants
  /** By group and term: when each replica last confirmed who leads then. */
  readonly #confirmed = new Map<string, Map<ReplicaId, number>>()
  /** Counts what comes, to tell what came first. */
  #moment = 0

  constructor(terms: TermInvariants, commits: CommitInvariants, members: MembershipInvariants) {
    this.#terms = terms
    this.#commits = commits
    this.#members = members
  }

  /** `read` came to `replica` now; what is returned takes its place. */
  wrapRead(replica: ReplicaView, read: PendingRead): PendingRead {
    const { group } = replica
    // Once confirmed it may be served by a leader that has fallen meanwhile.
    const term = replica.raft.currentTerm
    const newest = this.#terms.newest(group)
    const committed = this.#commits.of(group).terms.last
    const arrivedAt = ++this.#moment
    const { configuration } = replica.raft
    const count = this.#members.count(group)
    return {
      run: () => {
        const { id, raft, state } = replica
        if (raft.currentTerm < newest) {
          throw new Violation(
            `group ${group}: replica ${id} serves a strong read in term ${raft.currentTerm}, and ` +
              `term ${newest} had a leader when it came`
          )
        }
        if (state.applied.index < committed) {
          throw new Violation(
            `group ${group}: replica ${id} serves a strong read at ${state.applied.index}, and ` +
              `${committed} was committed when it came`
          )
        }
        const configurations = [configuration, ...this.#members.since(group, count)]
        this.#checkConfirmed(replica, { term, arrivedAt, configurations })
        read.run()
      },
      fail: () => read.fail(),
      isExpired: (now) => read.isExpired(now)
    }
  }

  /** `replica` says that it follows the leader of `asked.term`. */
  onConfirm({ group, id }: ReplicaView, { term }: ConfirmGroup): void {
    const key = `${group}/${term}`
    let confirmed = this.#confirmed.get(key)
    if (confirmed === undefined) {
      confirmed = new Map()
      this.#confirmed.set(key, confirmed)
    }
    confirmed.set(id, ++this.#moment)
  }

  #checkConfirmed(
    { group, id }: ReplicaView,
    { term, arrivedAt, configurations }: ServedRead
  ): void {
    const confirmed = this.#confirmed.get(`${group}/${term}`)
    const hasConfirmed = (voter: ReplicaId): boolean =>
      voter === id || (confirmed?.get(voter) ?? 0) > arrivedAt
    for (const { members } of configurations) {
      const voters = members.flatMap(({ replica, voter }) => (voter ? [replica] : []))
      if (isMajority(voters, hasConfirmed)) return
    }
    throw new Violation(
      `group ${group}: replica ${id} serves a strong read of term ${term}, and no ` +
        'majority has confirmed it since the read came'
    )
  }
}
