/** The rules of the protocol. Tests disable each rule to show which violation it prevents. */
export const RULES = {
  /** A log ignores the commands of an earlier change, and a repeated split or release. */
  checksEpoch: true,
  /** A released log skips the writes that follow the release. */
  releaseStopsWrites: true,
  /** A member offers the source only once it has flushed the release. */
  flushesBeforeOffer: true,
  /** The target adopts the source only when every member has offered it. */
  needsAllOffers: true,
  /** The source resumes only after the target has committed its refusal. */
  resumeNeedsRefusal: true,
  /** The target does not adopt a source that it has refused. */
  refusalIsFinal: true,
  /** The target does not refuse a source that it has adopted. */
  adoptionIsFinal: true,
  /** The source's leader asks the target to refuse a merge that takes too long. */
  mergeTimesOut: true,
  /** A node keeps a merged source while its target may still come to the adopting entry. */
  keepsSource: true,
  /** A log from a split takes no part in Raft until its state is flushed. */
  staysDormant: true,
  /** A node opens an empty replica only if none of its logs has the partition. */
  joinsLast: true,
  /** A leader sends no snapshot from before the last split or merge of its log. */
  sendsLatestLayout: true,
  /** A follower that has the entry of the last split applies it before it takes a snapshot. */
  appliesSplitFirst: true,
  /** A follower flushes the last split or merge that it has applied before it takes a snapshot. */
  flushesBeforeSnapshot: true,
  /** A released log begins no strong read. */
  releaseStopsReads: true,
  /** A waiting read fails if an entry takes the partition out of its log. */
  moveEndsReads: true,
  /** A waiting read fails if a snapshot takes the partition out of its log. */
  snapshotEndsReads: true
}

export type Rules = Readonly<Record<keyof typeof RULES, boolean>>

/** The changes, faults and concurrent activity that a search includes. */
export interface Scenario {
  readonly first: Change
  /** The number of changes. Each splits the partition off if it is a guest, or else merges it. */
  readonly changes: number
  /** A refused merge is not begun again. This shrinks the state space. */
  readonly noRetry?: boolean
  /** The source may cancel a merge instead of releasing its partition. */
  readonly cancels?: boolean
  readonly writes: number
  /** The main log gets one entry for its other partitions. */
  readonly otherEntry?: boolean
  /** An entry may reach only one follower. Otherwise all store it, but may apply it late. */
  readonly lostAppends?: boolean
  /** Nodes restart from their last flush, any number of times. */
  readonly crashes?: boolean
  /** Flushed entries may be dropped, and followers may get snapshots. */
  readonly snapshots?: boolean
  /** After the last change, a fourth node becomes a learner of the main log. */
  readonly newMember?: boolean
  readonly reads?: boolean
}

export type Change = 'split' | 'merge'

export const TWO_WRITERS = 'two logs write the partition'
export const WRITE_LOST = 'a log lacks an acknowledged write'
export const TWO_HOLDERS = 'two logs of a node hold the partition'
export const CANNOT_APPLY = 'a replica cannot apply a split or a merge'
export const STALE_READ = 'a strong read misses an acknowledged write'
export const STUCK = 'the partition never recovers'
export const NODE_NEEDED = 'the partition does not survive the loss of a node'

/** The log that the partition leaves and enters. Its own logs follow, in the order of creation. */
export const MAIN = 0
export const VOTERS = 3
/** The position of a replica that waits for its first snapshot. */
export const EMPTY = -1

/** The state of a log after an entry, as every replica must compute it. */
export interface LogState {
  readonly entry: 'start' | 'write' | 'other' | 'split' | 'release' | 'adopt' | 'refuse' | 'resume'
  readonly epoch: number
  /**
   * The number of writes in the partition, if the log holds it. This also stands for the
   * partition's index and counter.
   */
  readonly value: number | undefined
  readonly isReleased: boolean
  readonly isRefused: boolean
}

/** The state at each committed index. */
export type Log = readonly LogState[]

export interface Replica {
  /** The last index in the node's log, which survives a crash. */
  readonly stored: number
  readonly applied: number
  readonly flushed: number
  /** `dormant` and `adopted` last from the split or merge until the next flush. */
  readonly status: 'open' | 'dormant' | 'adopted' | 'removed'
}

/** A strong read that a majority has confirmed, and that waits until `index` is applied. */
export interface Read {
  readonly log: number
  readonly index: number
  /** The number of writes that were acknowledged when it began. */
  readonly expected: number
}

export interface Node {
  /** Indexed by log. */
  readonly replicas: readonly (Replica | undefined)[]
  /** One bit for each epoch in which the node has sent an offer. */
  readonly offers: number
  readonly read: Read | undefined
}

export interface State {
  readonly logs: readonly Log[]
  readonly nodes: readonly Node[]
  /** The changes that the cluster map has begun. The first has epoch 1. */
  readonly changes: readonly Change[]
  readonly isPending: boolean
  /** The number of acknowledged writes. */
  readonly writes: number
  /** The partition's log in the cluster map. */
  readonly placed: number
  /** A violation that a step has noticed. */
  readonly fault: string | undefined
}

export const openAt = (index: number): Replica => ({
  stored: index,
  applied: index,
  flushed: index,
  status: 'open'
})

export const REMOVED: Replica = { ...openAt(EMPTY), status: 'removed' }

export function newLog(epoch: number, value: number | undefined): Log {
  return [{ entry: 'start', epoch, value, isReleased: false, isRefused: false }]
}

export const lastIndexOf = (state: State, log: number): number =>
  (state.logs[log] as Log).length - 1

export const latestOf = (state: State, log: number): LogState => state.logs[log]?.at(-1) as LogState

export const replicaOf = (state: State, node: number, log: number): Replica | undefined =>
  state.nodes[node]?.replicas[log]

export const isRunning = (replica: Replica | undefined): replica is Replica =>
  replica?.status === 'open' || replica?.status === 'dormant'

/** The state that a running replica has applied, unless it is empty. */
export function appliedOf(state: State, node: number, log: number): LogState | undefined {
  const replica = replicaOf(state, node, log)
  return isRunning(replica) ? state.logs[log]?.[replica.applied] : undefined
}

/** The running replicas of a node that hold the partition. An empty log holds its host. */
export function holdersOf(state: State, node: number): readonly number[] {
  const holders: number[] = []
  for (let log = 0; log < state.logs.length; log++) {
    const holds =
      log === MAIN
        ? appliedOf(state, node, log)?.value !== undefined
        : isRunning(replicaOf(state, node, log))
    if (holds) holders.push(log)
  }
  return holders
}

/** The last index up to `index` with one of `entries`, or 0. */
export function lastOf(log: Log, index: number, ...entries: readonly LogState['entry'][]): number {
  return Math.max(
    0,
    log.findLastIndex(({ entry }, at) => at <= index && entries.includes(entry))
  )
}

export function withNode(state: State, node: number, change: Partial<Node>): State {
  return { ...state, nodes: state.nodes.with(node, { ...(state.nodes[node] as Node), ...change }) }
}

export function withReplica(
  state: State,
  node: number,
  log: number,
  change: Partial<Replica>
): State {
  const replicas = [...(state.nodes[node] as Node).replicas]
  replicas[log] = { ...(replicas[log] as Replica), ...change }
  return withNode(state, node, { replicas })
}

/** The voters are interchangeable, so their order is left out. */
export function keyOf({ logs, nodes, changes, isPending, placed, fault }: State): string {
  const [a = '', b = '', c = '', learner = ''] = nodes.map(nodeKeyOf)
  const voters = [a, b, c].sort().join()
  const map = `${changes.length}${+isPending}${placed}`
  return `${logsKeyOf(logs)}${map}${voters},${learner}${fault ?? ''}`
}

const logsKeyOf = memoized((logs: State['logs']) =>
  logs.map((log) => log.map(({ entry, epoch }) => `${entry[0]}${entry[2]}${epoch}`).join('')).join()
)

function nodeKeyOf({ replicas, offers, read }: Node): string {
  let key = read === undefined ? `${offers}` : `${offers} ${read.log}${read.index}${read.expected}`
  for (let log = 0; log < replicas.length; log++) {
    const one = replicas[log]
    if (one === undefined) continue
    const { status, stored, applied, flushed } = one
    key += String.fromCharCode(
      65 + log,
      status.charCodeAt(0),
      49 + stored,
      49 + applied,
      49 + flushed
    )
  }
  return key
}

function memoized<T extends object>(compute: (value: T) => string): (value: T) => string {
  const known = new WeakMap<T, string>()
  return (value) => {
    const key = known.get(value) ?? compute(value)
    known.set(value, key)
    return key
  }
}
