import { assert } from '../../../src/base/platform/assert.ts'
import { utf8Text } from '../../../src/base/protocol/bytes.ts'
import type { Member } from '../../../src/base/protocol/cluster/map.ts'
import type { ReplicaId } from '../../../src/base/protocol/ids.ts'
import { decodeConfiguration } from '../../../src/core/raft/codec.ts'
import type { Entry, HardState, Message, Term } from '../../../src/core/raft/types.ts'
import { hasMajorities } from '../simulation/invariants/majorities.ts'
import type { Group, Node, Observer } from './group.ts'

/**
 * Checks the safety properties of Raft (paper, figure 3) after every step: election safety, log
 * matching, leader completeness and state machine safety. It also checks that committed entries are
 * durable on a majority, and that each replica votes once per term.
 */
export class InvariantChecker implements Observer {
  readonly #leaders = new Map<Term, ReplicaId>()
  /**
   * Maps "index/term" to the previous term and the data. By induction, this checks log matching.
   */
  readonly #entries = new Map<string, string>()
  readonly #votes = new Map<string, ReplicaId>()
  /** The entries known committed, from index 2 on. */
  readonly #committed: { readonly term: Term; readonly text: string }[] = []
  /** The members of the latest committed configuration. */
  #members: readonly Member[] = []
  #group: Group | undefined

  watch(group: Group): void {
    this.#group = group
    this.#members = group.node(1).raft.configuration.members
  }

  /** A replica may delete itself only if it is no longer a voter. */
  onLeave(id: ReplicaId): void {
    const members = [...this.#members, ...(this.#group?.leader()?.raft.configuration.members ?? [])]
    const votes = members.some(({ replica, voter }) => voter && replica === id)
    assert(!votes, `${id} deleted itself while it is a voter`)
  }

  get leaders(): number {
    return this.#leaders.size
  }

  get committed(): number {
    return this.#committed.length
  }

  onSubmit(node: Node, entries: readonly Entry[]): void {
    for (const entry of entries) {
      const before = node.writtenLog.term(entry.index - 1)
      const text = `${before} ${show(entry)}`
      const key = `${entry.index}/${entry.term}`
      const known = this.#entries.get(key)
      assert(known === undefined || known === text, `log matching: ${key} is ${known} and ${text}`)
      this.#entries.set(key, text)
    }
  }

  onPersist(node: Node, { term, vote }: HardState): void {
    if (vote !== 0) this.#vote(node.id, term, vote)
  }

  onSend(message: Message): void {
    if (message.type === 'vote-reply' && !message.rejected) {
      this.#vote(message.from, message.term, message.to)
    }
  }

  onApply(node: Node, entry: Entry): void {
    const { index } = entry
    const committed = this.#committed[index - 2]
    assert(committed !== undefined, `${node.id} applied ${index}, which nobody committed`)
    assert(committed.text === show(entry), `${node.id} applied ${show(entry)} at ${index}`)
    const isDurable = node.durableLog.term(index) === entry.term
    assert(isDurable, `${node.id} applied ${index}, which is not durable there`)
  }

  onStep(node: Node): void {
    const { role, term, commit } = node.raft.status
    if (role === 'leader') {
      const known = this.#leaders.get(term)
      assert(known === undefined || known === node.id, `term ${term}: ${known} and ${node.id} lead`)
      if (known === undefined) {
        this.#leaders.set(term, node.id)
        this.#checkCompleteness(node)
      }
      this.#extend(node)
    }
    assert(commit - 1 <= this.#committed.length, `${node.id} commits ${commit}, its leader did not`)
    if (commit > 1 && commit >= node.raft.status.firstIndex) {
      const agreed = this.#committed[commit - 2]?.term
      assert(node.raft.term(commit) === agreed, `${node.id} commits another entry at ${commit}`)
    }
  }

  #checkCompleteness(node: Node): void {
    const { firstIndex } = node.raft.status
    for (let index = firstIndex; index < this.#committed.length + 2; index++) {
      const { term } = this.#committed[index - 2] as { term: Term }
      assert(node.raft.term(index) === term, `leader ${node.id} lacks committed ${index}/${term}`)
    }
  }

  /** A leader's commit index defines what is committed: it must be on a majority of disks. */
  #extend(node: Node): void {
    const { commit, term } = node.raft.status
    const hasAdvanced = this.#committed.length + 2 <= commit
    assert(
      !hasAdvanced || node.raft.term(commit) === term,
      `entry ${commit} of an earlier term was committed by counting`
    )
    for (let index = this.#committed.length + 2; index <= commit; index++) {
      const entry = node.writtenLog.entries(index, index + 1, 1)[0]
      assert(entry !== undefined, `leader ${node.id} committed ${index}, which is not in its log`)
      this.#committed.push({ term: entry.term, text: show(entry) })
      const isDurable = ({ replica }: Member): boolean =>
        this.#group?.node(replica).durableLog.term(index) === entry.term
      const changed = entry.kind === 'configuration' ? decodeConfiguration(entry.data) : undefined
      // The leader has already left a joint configuration that it has just committed.
      const configuration = changed?.joint === undefined ? node.raft.configuration : changed
      assert(hasMajorities(configuration, isDurable), `${index} is committed without a quorum`)
      if (changed !== undefined) this.#members = changed.members
    }
  }

  #vote(voter: ReplicaId, term: Term, candidate: ReplicaId): void {
    const key = `${voter}/${term}`
    const known = this.#votes.get(key)
    assert(known === undefined || known === candidate, `${voter} voted twice in term ${term}`)
    this.#votes.set(key, candidate)
  }
}

const show = ({ index, term, kind, data }: Entry): string =>
  `${index}/${term} ${kind} ${utf8Text(data) ?? '?'}`
