import type { GroupId, ReplicaId } from '../../../../src/base/protocol/ids.ts'
import type { Entry, Index, Term } from '../../../../src/core/raft/types.ts'
import type { LogPort } from '../../../../src/core/replication/partition/replica-port.ts'
import { Violation } from '../../../../src/testing/simulation/violation.ts'

/** The consecutive entries that the leader of one term appended. */
interface Run {
  readonly first: Index
  /** Term of the entry before the first. */
  readonly before: Term
  readonly hashes: number[]
}

const KINDS = { command: 1, configuration: 2, empty: 3 } as const

/**
 * Checks Election Safety and Log Matching (Raft paper, figure 3). A leader only appends, so the
 * entries of a term are consecutive. It is therefore enough to check that all logs agree on each
 * term's entries and on the term that precedes them.
 */
export class TermInvariants {
  readonly #leaders = new Map<GroupId, Map<Term, ReplicaId>>()
  readonly #newest = new Map<GroupId, Term>()
  readonly #runs = new Map<GroupId, Map<Term, Run>>()

  /** Returns the latest term that had a leader, or 0. */
  newest(group: GroupId): Term {
    return this.#newest.get(group) ?? 0
  }

  onLeader(group: GroupId, term: Term, replica: ReplicaId): void {
    const leaders = ofGroup(this.#leaders, group)
    const leader = leaders.get(term)
    if (leader === undefined) {
      leaders.set(term, replica)
      this.#newest.set(group, Math.max(term, this.newest(group)))
    } else if (leader !== replica) {
      throw new Violation(
        `group ${group}: replicas ${leader} and ${replica} both lead term ${term}`
      )
    }
  }

  /** Checks Log Matching for `entry`. `before` is the term of the replica's preceding entry. */
  onAppended({ group, id }: LogPort, entry: Entry, before: Term): void {
    const { index, term } = entry
    const runs = ofGroup(this.#runs, group)
    const run = runs.get(term)
    if (run === undefined) {
      runs.set(term, { first: index, before, hashes: [hashOf(entry)] })
      return
    }
    const at = index - run.first
    const expected = at === 0 ? run.before : term
    if (at < 0 || at > run.hashes.length || before !== expected) {
      throw new Violation(
        `group ${group}: replica ${id} has entry ${index} of term ${term} after term ` +
          `${before}, but in other logs term ${term} starts at index ${run.first}, after term ` +
          `${run.before}`
      )
    }
    const hash = hashOf(entry)
    if (at === run.hashes.length) run.hashes.push(hash)
    else if (run.hashes[at] !== hash) {
      throw new Violation(
        `group ${group}: entry ${index} of term ${term} on replica ${id} differs from other ` +
          'logs'
      )
    }
  }

  isKnown(group: GroupId, entry: Entry): boolean {
    const run = this.#runs.get(group)?.get(entry.term)
    return run !== undefined && run.hashes[entry.index - run.first] === hashOf(entry)
  }
}

function ofGroup<V>(map: Map<GroupId, Map<Term, V>>, group: GroupId): Map<Term, V> {
  return map.getOrInsertComputed(group, () => new Map())
}

function hashOf({ kind, data }: Entry): number {
  let hash = 0x811c9dc5 ^ KINDS[kind]
  for (let i = 0; i < data.length; i++) {
    hash = Math.imul(hash ^ (data[i] as number), 0x01000193)
  }
  return hash >>> 0
}
