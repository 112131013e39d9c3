import {
  type GroupSight,
  isSettled,
  mayLeave,
  nextStep,
  type Step
} from '../../../src/placement/membership-change.ts'
import { assert } from '../../../src/platform/assert.ts'
import type { ClusterMap, Member } from '../../../src/protocol/cluster-map.ts'
import type { ClusterChange } from '../../../src/protocol/cluster-operation.ts'
import type { NodeId, ReplicaId } from '../../../src/protocol/ids.ts'
import { isMajority } from '../../../src/raft/quorum.ts'
import type { Configuration } from '../../../src/raft/types.ts'
import { changedMap } from '../../../src/state/cluster.ts'
import { clusterMap, nodeRecord } from '../state/cluster-maps.ts'

export const NODES = ['a', 'b', 'c', 'd'] as const

interface Resident {
  readonly id: ReplicaId
  /** What it has of the log. */
  match: number
  damaged?: boolean
}

interface Agreed {
  readonly index: number
  readonly term: number
  readonly members: readonly Member[]
}

/**
 * One group on the nodes `NODES`, whose log is as long as it says and always committed: what a
 * leader may see of it, and what becomes of its members when it obeys `nextStep`, by whichever map.
 */
export class MovingGroup {
  readonly #maps: ClusterMap[]
  readonly #here = new Map<NodeId, Resident>()
  readonly #lost = new Set<NodeId>()
  /** Every configuration it had. */
  readonly #agreed: Agreed[]
  #last = 1
  #term = 1
  #leader: ReplicaId = 1

  constructor(first: readonly NodeId[]) {
    const map = clusterMap(
      NODES.map((id) => nodeRecord(id)),
      [first]
    )
    this.#maps = [map]
    const members = map.placements[0]?.members ?? []
    this.#agreed = [{ index: 1, term: 1, members }]
    for (const { node, replica } of members) this.#here.set(node, { id: replica, match: 1 })
  }

  get members(): readonly Member[] {
    return (this.#agreed.at(-1) as Agreed).members
  }

  get isSettled(): boolean {
    return isSettled({ members: this.members }, this.#wanted(0), this.#isDamaged)
  }

  get #epoch(): number {
    return this.#maps.at(-1)?.epoch ?? 0
  }

  get present(): readonly NodeId[] {
    return NODES.filter((node) => !this.#lost.has(node))
  }

  want(nodes: readonly NodeId[]): void {
    this.#ask({ type: 'place', epoch: this.#epoch, wanted: [{ group: 0, nodes }] })
  }

  /** The state of the replica on `node` cannot be trusted any more: it never leads. */
  damage(node: NodeId): void {
    const resident = this.#here.get(node)
    if (resident !== undefined && resident.id !== this.#leader) resident.damaged = true
  }

  /** Damaged replicas that the map wants are to be made anew. */
  renew(): void {
    for (const { node, replica } of this.#wanted(0)) {
      const resident = this.#here.get(node)
      const isDue = resident?.damaged === true && resident.id === replica
      if (isDue) this.#ask({ type: 'renew', epoch: this.#epoch, node, group: 0 })
    }
  }

  /** The map changes as the system group changes it. */
  #ask(change: ClusterChange): void {
    const map = this.#maps.at(-1) as ClusterMap
    const changed = changedMap(map, change)
    assert(typeof changed !== 'string', `refused: ${changed}`)
    this.#maps.push({ ...changed, epoch: map.epoch + 1 })
    this.#open()
  }

  write(entries: number): void {
    this.#last += entries
    this.#replicate()
  }

  /** Every member gets up to so many of the entries that it lacks. */
  learn(entries: number): void {
    for (const { node, replica } of this.members) {
      if (this.#matchOf(node, replica) === undefined) continue
      const resident = this.#here.get(node) as Resident
      resident.match = Math.min(this.#last, resident.match + entries)
    }
  }

  /** `node` falls silent, unless the group could not go on. */
  lose(node: NodeId): void {
    if (this.#here.get(node)?.id === this.#leader) return
    this.#lost.add(node)
    if (!this.#isAlive(this.members)) this.#lost.delete(node)
  }

  find(node: NodeId): void {
    this.#lost.delete(node)
    this.#open()
  }

  /** Another voter leads: any that is there may have had everything. */
  elect(node: NodeId): void {
    const resident = this.#here.get(node)
    if (resident === undefined || resident.damaged === true || this.#lost.has(node)) return
    if (!votersOf(this.members).includes(resident.id)) return
    this.#leader = resident.id
    this.#term++
    resident.match = this.#last
    this.write(1)
  }

  /** The leader takes its next step, by a map that is `late` changes old. */
  step(late: number): Step | undefined {
    const step = nextStep(this.#sight(), this.#wanted(late))
    if (step?.type === 'change') this.#change(step.configuration, this.#wanted(late).length)
    else if (step?.type === 'transfer') {
      const heir = this.members.find(({ replica }) => replica === step.to)
      assert(heir?.voter === true && heir.replica !== this.#leader, 'a transfer to who cannot lead')
      this.elect(heir.node)
    }
    return step
  }

  /** All who are not wanted hear of all that the group ever was, and go as soon as they may. */
  tell(late: number): void {
    for (const [node, { id }] of this.#here) {
      const isWanted = this.#wanted(late).some(({ replica }) => replica === id)
      if (isWanted || this.#lost.has(node)) continue
      for (const told of this.#agreed) {
        if (!told.members.some(({ replica }) => replica === id)) this.#hear(node, told)
      }
    }
    this.#open()
  }

  #hear(node: NodeId, told: Agreed): void {
    const resident = this.#here.get(node)
    if (resident === undefined) return
    const { id, match } = resident
    const known = this.#agreed.findLast(({ index }) => index <= match)
    const { term, index, members } = known ?? { term: 0, index: 0, members: [] }
    if (!mayLeave(id, { term, index, configuration: { members } }, told)) return
    assert(!votersOf(this.members).includes(id), `${id} leaves and votes`)
    this.#here.delete(node)
  }

  /** What the leader asks Raft for must be allowed, and never put the group at risk. */
  #change({ members }: Configuration, wanted: number): void {
    const before = votersOf(this.members)
    const after = votersOf(members)
    const kept = after.filter((id) => before.includes(id)).length
    assert(before.length + after.length - 2 * kept <= 1, 'more than one voter changes')
    assert(after.includes(this.#leader), 'the leader leaves')
    assert(after.length <= Math.max(before.length, wanted + 1), 'two voters too many')
    // A node has room for one replica of a group; and who is silent is of no use as a voter.
    const gone = this.members.find(({ replica }) => !members.some((one) => one.replica === replica))
    const isOfUse = ({ node, replica }: Member): boolean =>
      !this.#isDamaged(node) && this.#matchOf(node, replica) !== undefined
    const spared = gone === undefined || isOfUse(gone) ? 0 : 1
    assert(after.length >= Math.min(before.length, wanted) - spared, 'too few voters')
    assert(this.#isAlive(members), 'a majority is not there')
    this.#last++
    this.#agreed.push({ index: this.#last, term: this.#term, members })
    this.#replicate()
  }

  #sight(): GroupSight {
    const { members, index: configurationIndex } = this.#agreed.at(-1) as Agreed
    return {
      self: this.#leader,
      configuration: { members },
      configurationIndex,
      lastIndex: this.#last,
      isDamaged: this.#isDamaged,
      progress: (replica) => {
        if (replica === this.#leader) return undefined
        const node = members.find((member) => member.replica === replica)?.node ?? ''
        const match = this.#matchOf(node, replica)
        const recentActive = match !== undefined
        const state = recentActive ? 'replicate' : 'probe'
        return { match: match ?? 0, next: (match ?? 0) + 1, state, recentActive }
      }
    }
  }

  readonly #isDamaged = (node: NodeId): boolean => this.#here.get(node)?.damaged === true

  /** Undefined: it is not there. */
  #matchOf(node: NodeId, replica: ReplicaId): number | undefined {
    const resident = this.#here.get(node)
    return resident?.id === replica && !this.#lost.has(node) ? resident.match : undefined
  }

  #isAlive(members: readonly Member[]): boolean {
    const nodes = new Map(members.map(({ replica, node }) => [replica, node]))
    const isThere = (id: ReplicaId): boolean => this.#matchOf(nodes.get(id) ?? '', id) !== undefined
    return isMajority(votersOf(members), isThere)
  }

  /** All is committed: the leader has it, and as many others as it takes, the furthest first. */
  #replicate(): void {
    const voting = this.members.filter(({ voter }) => voter)
    const residents = voting.flatMap(({ node, replica }) => {
      const isThere = this.#matchOf(node, replica) !== undefined
      return isThere ? [this.#here.get(node) as Resident] : []
    })
    const rank = ({ id, match }: Resident): number => (id === this.#leader ? Infinity : match)
    residents.sort((a, b) => rank(b) - rank(a) || a.id - b.id)
    const needed = Math.floor(voting.length / 2) + 1
    for (const resident of residents.slice(0, needed)) resident.match = this.#last
  }

  #wanted(late: number): readonly Member[] {
    const map = this.#maps.at(-1 - Math.min(late, this.#maps.length - 1))
    return map?.placements[0]?.members ?? []
  }

  /** A node keeps one replica of a group; the next one comes when it has gone. */
  #open(): void {
    for (const { node, replica: id } of this.#wanted(0)) {
      if (!this.#here.has(node) && !this.#lost.has(node)) this.#here.set(node, { id, match: 0 })
    }
  }
}

const votersOf = (members: readonly Member[]): readonly ReplicaId[] =>
  members.filter(({ voter }) => voter).map(({ replica }) => replica)
