import type { ReplicaId } from '../../../../src/base/protocol/ids.ts'
import type { ConfirmGroup } from '../../../../src/base/protocol/links/node-messages.ts'
import type { Configuration, Term } from '../../../../src/core/raft/types.ts'
import type { PendingRead } from '../../../../src/core/replication/partition/apply-waits.ts'
import type { LogPort } from '../../../../src/core/replication/partition/replica-port.ts'
import { Violation } from '../../../../src/testing/simulation/violation.ts'
import type { CommitInvariants } from './commits.ts'
import { hasMajorities } from './majorities.ts'
import type { MembershipInvariants } from './members.ts'
import type { TermInvariants } from './terms.ts'

interface ServedRead {
  readonly term: Term
  /** The logical time at which the read arrived. */
  readonly arrivedAt: number
  /** The group's configurations since the read arrived. */
  readonly configurations: readonly Configuration[]
}

/**
 * Checks ReadIndex: a strong read reflects every entry committed before the read arrived, no newer
 * leader existed at that time, and a majority confirmed the leader afterwards. These checks detect
 * an unsafe read even if it happens to return the current value.
 */
export class ReadInvariants {
  readonly #terms: TermInvariants
  readonly #commits: CommitInvariants
  readonly #members: MembershipInvariants
  /** By group and term: when each replica last confirmed the leader. */
  readonly #confirmed = new Map<string, Map<ReplicaId, number>>()
  #moment = 0

  constructor(terms: TermInvariants, commits: CommitInvariants, members: MembershipInvariants) {
    this.#terms = terms
    this.#commits = commits
    this.#members = members
  }

  /** Call when `read` arrives. The returned read runs the checks before it is served. */
  wrapRead(replica: LogPort, read: PendingRead): PendingRead {
    const { group } = replica
    // Record the term on arrival, because the leader may step down between confirming the read and
    // serving it.
    const term = replica.raft.currentTerm
    const newest = this.#terms.newest(group)
    const committed = this.#commits.of(group).terms.last
    const arrivedAt = ++this.#moment
    // A follower may not have received the configuration by which its leader counts.
    const initial = replica.isLeader
      ? [replica.raft.configuration]
      : this.#members.activeConfigurations(group)
    const count = this.#members.count(group)
    return {
      run: () => {
        const { id, raft, states: state } = replica
        if (raft.currentTerm < newest) {
          throw new Violation(
            `group ${group}: replica ${id} serves a strong read in term ${raft.currentTerm}, ` +
              `but term ${newest} had a leader when the read arrived`
          )
        }
        if (state.applied.index < committed) {
          throw new Violation(
            `group ${group}: replica ${id} serves a strong read at index ` +
              `${state.applied.index}, but index ${committed} was already committed when the ` +
              'read arrived'
          )
        }
        const configurations = [...initial, ...this.#members.since(group, count)]
        this.#checkConfirmed(replica, { term, arrivedAt, configurations })
        read.run()
      },
      fail: () => read.fail(),
      isExpired: (now) => read.isExpired(now)
    }
  }

  onConfirm({ group, id }: LogPort, { term }: ConfirmGroup): void {
    const key = `${group}/${term}`
    const confirmed = this.#confirmed.getOrInsertComputed(key, () => new Map())
    confirmed.set(id, ++this.#moment)
  }

  #checkConfirmed({ group, id }: LogPort, { term, arrivedAt, configurations }: ServedRead): void {
    const confirmed = this.#confirmed.get(`${group}/${term}`)
    const hasConfirmed = (voter: ReplicaId): boolean =>
      voter === id || (confirmed?.get(voter) ?? 0) > arrivedAt
    if (configurations.some((one) => hasMajorities(one, ({ replica }) => hasConfirmed(replica))))
      return
    throw new Violation(
      `group ${group}: replica ${id} serves a strong read in term ${term}, but no majority ` +
        'has confirmed the leader since the read arrived'
    )
  }
}
