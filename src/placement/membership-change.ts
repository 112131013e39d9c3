import { sometimes } from '../platform/code-probe.ts'
import type { Member } from '../protocol/cluster-map.ts'
import type { GroupId, NodeId, ReplicaId } from '../protocol/ids.ts'
import { encodeConfiguration } from '../raft/codec.ts'
import type { ProgressView } from '../raft/progress.ts'
import { isMajority } from '../raft/quorum.ts'
import type { Configuration, Index, Term } from '../raft/types.ts'
import type { Replica } from '../replication/replica.ts'
import type { ReplicaHost } from '../replication/replica-host.ts'

/**
 * Brings the groups that are led here to the members that the cluster map wants, one step after the
 * other. Whatever it does is safe at any time and by any map: Raft sees to that.
 */
export class Reconfigurer {
  readonly #host: ReplicaHost
  readonly #isDamaged: (node: NodeId, group: GroupId) => boolean

  constructor(host: ReplicaHost, isDamaged: (node: NodeId, group: GroupId) => boolean) {
    this.#host = host
    this.#isDamaged = isDamaged
  }

  /** Call it a few times a second. */
  tick(): void {
    for (const replica of this.moving) {
      const { raft } = replica
      const isDone = raft.configurationIndex <= raft.commit
      if (isDone && raft.committedInTerm && !raft.transferring) this.#step(replica)
    }
  }

  /** Leaders here whose groups have not the members yet that they should have. */
  get moving(): readonly Replica[] {
    const moving: Replica[] = []
    for (const replica of this.#host.replicas()) {
      const { group, isLeader, raft, whereabouts } = replica
      if (!isLeader) continue
      const isDone = raft.configurationIndex <= raft.commit
      const isDamaged = (node: NodeId): boolean => this.#isDamaged(node, group)
      const { members } = whereabouts.placement
      if (!isDone || !isSettled(raft.configuration, members, isDamaged)) moving.push(replica)
    }
    return moving
  }

  #step(replica: Replica): void {
    const { group, id, raft, whereabouts } = replica
    const { configuration, configurationIndex } = raft
    const log = { configuration, configurationIndex, lastIndex: raft.status.lastIndex }
    const isDamaged = (node: NodeId): boolean => this.#isDamaged(node, group)
    const sight = { self: id, ...log, progress: raft.progress.bind(raft), isDamaged }
    const step = nextStep(sight, whereabouts.placement.members)
    if (step === undefined) return
    if (step.type === 'transfer') {
      sometimes('control: a leader makes way for who should have the group')
      replica.transfer(step.to)
      return
    }
    raft.propose(encodeConfiguration(step.configuration), 'configuration')
    this.#host.dirty(replica)
  }
}

/** What the leader of a group sees of it. */
export interface GroupSight {
  readonly self: ReplicaId
  /** Committed. */
  readonly configuration: Configuration
  /** See Raft. */
  readonly configurationIndex: Index
  /** Its last entry. */
  readonly lastIndex: Index
  /** Undefined of itself. */
  readonly progress: (replica: ReplicaId) => ProgressView | undefined
  readonly isDamaged: IsDamaged
}

/** Whether the replica of the group there has a state that cannot be trusted. */
export type IsDamaged = (node: NodeId) => boolean

export type Step =
  | { readonly type: 'change'; readonly configuration: Configuration }
  /** The leader has to go, and everything else is done. */
  | { readonly type: 'transfer'; readonly to: ReplicaId }

/** A learner that is behind by no more entries may vote: it has the rest within a moment. */
const BEHIND_MAX = 256

/**
 * The next step of a group from the members that it has to those that the map wants (design §4):
 * newcomers learn first, and vote once they have caught up and the dead are gone; there is one
 * voter too many at most; whoever leads goes last. Undefined: nothing is to be done, or it has to
 * wait for somebody.
 */
export function nextStep(sight: GroupSight, placed: readonly Member[]): Step | undefined {
  const { self, configuration, isDamaged } = sight
  const { members } = configuration
  const wanted = meantBy(placed, configuration, isDamaged)
  const missing = wanted.filter((one) => !isAmong(members, one))
  const idle = members.filter((member) => !member.voter && !isAmong(wanted, member))
  if (missing.length > 0 || idle.length > 0) {
    const learners = missing.map((member) => ({ ...member, voter: false }))
    return change([...members.filter((member) => !idle.includes(member)), ...learners], wanted)
  }
  const voters = members.filter((member) => member.voter)
  const surplus = voters.filter((member) => !isAmong(wanted, member))
  if (voters.length > wanted.length) {
    const others = surplus.filter(({ replica }) => replica !== self)
    return others.length > 0 ? dismiss(sight, others, wanted) : handOver(sight, voters)
  }
  const ready = members.find((member) => !member.voter && hasCaughtUp(sight, member.replica))
  const silent = surplus.filter(({ replica }) => !isActive(sight, replica))
  // With the dead still among the voters a majority would need the newcomer: should that die, too,
  // before they are gone, nobody could change anything any more.
  if (ready !== undefined && silent.length > 0) return dismiss(sight, silent, wanted)
  if (ready !== undefined) {
    const voting = members.map((one) => (one === ready ? { ...one, voter: true } : one))
    return change(voting, wanted)
  }
  // Who takes the place of a damaged replica comes only when that has left the node.
  const inTheWay = surplus.filter(({ node }) => wanted.some((one) => one.node === node))
  if (voters.length < wanted.length || inTheWay.length === 0) return undefined
  return dismiss(sight, inTheWay, wanted)
}

/** Whether the group has just the members that it should have. */
export function isSettled(
  configuration: Configuration,
  placed: readonly Member[],
  isDamaged: IsDamaged
): boolean {
  const { members } = configuration
  if (members.length !== placed.length) return false
  const wanted = meantBy(placed, configuration, isDamaged)
  return members.every((member) => member.voter && isAmong(wanted, member))
}

/**
 * Ids are for new replicas. Where a map takes a node out and the next one puts it back, the voter
 * that is still there need not go: to copy it anew would leave the group with one less meanwhile.
 */
function meantBy(
  placed: readonly Member[],
  { members }: Configuration,
  isDamaged: IsDamaged
): readonly Member[] {
  return placed.map((one) => {
    const there = members.find(({ node, voter }) => voter && node === one.node)
    return there === undefined || isDamaged(one.node) ? one : there
  })
}

const isAmong = (members: readonly Member[], { replica }: Member): boolean =>
  members.some((member) => member.replica === replica)

/** Lets go of one of `leaving`, first of those who are silent. */
function dismiss(
  sight: GroupSight,
  leaving: readonly Member[],
  wanted: readonly Member[]
): Step | undefined {
  const { members } = sight.configuration
  const first = leaving.find(({ replica }) => !isActive(sight, replica)) ?? leaving[0]
  const left = members.filter((member) => member !== first)
  const voters = left.filter(({ voter }) => voter).map(({ replica }) => replica)
  // Who stays must be able to go on without the one who leaves.
  if (!isMajority(voters, (one) => isActive(sight, one))) return undefined
  // On the way from five to three, four of which one is silent bear no loss, as the five still do:
  // the silent one is back soon, or somebody takes its place.
  const isWhole = voters.every((one) => isActive(sight, one))
  const isWorse = spare(sight, left) < Math.min(1, spare(sight, members))
  if (voters.length > wanted.length && !isWhole && isWorse) return undefined
  return change(left, wanted)
}

/** How many more voters may fall silent before a majority is lost. */
function spare(sight: GroupSight, members: readonly Member[]): number {
  const voters = members.filter(({ voter }) => voter)
  const active = voters.filter(({ replica }) => isActive(sight, replica))
  return active.length - (Math.floor(voters.length / 2) + 1)
}

const isActive = ({ self, progress }: GroupSight, replica: ReplicaId): boolean =>
  replica === self || progress(replica)?.recentActive === true

function handOver(sight: GroupSight, voters: readonly Member[]): Step | undefined {
  // Who is damaged never takes over: the group would serve nobody for as long as that is tried.
  const heir = voters.find(({ replica, node }) => {
    return !sight.isDamaged(node) && hasCaughtUp(sight, replica)
  })
  return heir === undefined ? undefined : { type: 'transfer', to: heir.replica }
}

/**
 * Whoever votes has the entry that made it a member: else it could be told that it may go, by one
 * who has not heard of that either.
 */
function hasCaughtUp(sight: GroupSight, replica: ReplicaId): boolean {
  const view = sight.progress(replica)
  if (view === undefined || !view.recentActive || view.state !== 'replicate') return false
  return view.match >= sight.configurationIndex && view.match + BEHIND_MAX >= sight.lastIndex
}

/** In the order of preference, which the group follows when its leader is lost. */
function change(members: readonly Member[], wanted: readonly Member[]): Step {
  const place = ({ replica }: Member): number => {
    const found = wanted.findIndex((one) => one.replica === replica)
    return found < 0 ? wanted.length : found
  }
  const sorted = [...members].sort((a, b) => place(a) - place(b) || a.replica - b.replica)
  return { type: 'change', configuration: { members: sorted } }
}

/** A place in the log of a group. */
export interface Position {
  readonly term: Term
  readonly index: Index
}

/** The latest configuration in a replica's own log, which need not be committed. */
export interface KnownConfiguration extends Position {
  readonly configuration: Configuration
}

/**
 * Whether a replica may leave its node, having heard that `self` is in no configuration that was in
 * force at `told`. A later one may have taken it in since, and whoever votes has the entry that did
 * (next-step.ts). One of an earlier term that is not below `told` was never committed.
 */
export function mayLeave(self: ReplicaId, known: KnownConfiguration, told: Position): boolean {
  if (!known.configuration.members.some(({ replica }) => replica === self)) return true
  return known.term < told.term || (known.term === told.term && known.index <= told.index)
}
