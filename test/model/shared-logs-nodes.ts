import {
  appliedOf,
  CANNOT_APPLY,
  EMPTY,
  holdersOf,
  isRunning,
  type Log,
  type LogState,
  lastOf,
  MAIN,
  type Node,
  openAt,
  REMOVED,
  type Replica,
  type Rules,
  replicaOf,
  STALE_READ,
  type State,
  VOTERS,
  withNode,
  withReplica
} from './shared-logs-state.ts'

/** What one node does with its replicas. A method returns `state` if its step is not possible. */
export class NodeSteps {
  readonly #rules: Rules

  constructor(rules: Rules) {
    this.#rules = rules
  }

  /** Stores and applies the next committed entry. */
  apply(state: State, node: number, log: number): State {
    const { stored, applied } = replicaOf(state, node, log) as Replica
    const index = applied + 1
    const { entry, epoch, value } = (state.logs[log] as Log)[index] as LogState
    let next = withReplica(state, node, log, { stored: Math.max(stored, index), applied: index })
    if (entry === 'split') next = split(next, node, epoch)
    else if (entry === 'adopt') next = adopt(next, node, epoch, value)
    else if (entry === 'release' && !this.#rules.flushesBeforeOffer) next = offer(next, node)
    const hasMoved = entry === 'split' || entry === 'release'
    return serveRead(next, node, log, hasMoved && this.#rules.moveEndsReads)
  }

  /**
   * One atomic batch has the states of all logs. The node's log follows it, or `reconcile` does.
   */
  flush(state: State, node: number): State {
    const before = (state.nodes[node] as Node).replicas
    if (before.every(isFlushed)) return state
    const replicas = before.map((one): Replica | undefined => {
      if (one?.status === 'adopted') return REMOVED
      return isRunning(one) ? { ...one, flushed: one.applied, status: 'open' } : one
    })
    return offer(withNode(state, node, { replicas }), node)
  }

  crash(state: State, node: number): State {
    const { replicas: before, read } = state.nodes[node] as Node
    if (before.every(isFlushed) && read === undefined) return state
    const replicas = before.map((one): Replica | undefined => {
      if (one === undefined || one.status === 'dormant') return undefined
      return one.status === 'removed' ? one : { ...one, applied: one.flushed, status: 'open' }
    })
    return withNode(state, node, { replicas, read: undefined })
  }

  /** Opens an empty replica of the log that the map has for the partition. */
  join(state: State, node: number): State {
    const { placed, nodes } = state
    if (placed >= state.logs.length || replicaOf(state, node, placed) !== undefined) return state
    const hasOwnLog = nodes[node]?.replicas.some(
      (one, log) => log !== MAIN && one !== undefined && one.status !== 'removed'
    )
    if (hasOwnLog || (this.#rules.joinsLast && holdersOf(state, node).length > 0)) return state
    return withReplica(state, node, placed, openAt(EMPTY))
  }

  /** Deletes the replica of a log that the map no longer has. */
  remove(state: State, node: number, log: number): State {
    const hasEnded = log !== MAIN && (state.placed === MAIN || log < state.placed)
    if (!hasEnded || replicaOf(state, node, log)?.status !== 'open') return state
    const source = appliedOf(state, node, log)
    const { epoch, isRefused } = appliedOf(state, node, MAIN) as LogState
    const isNeeded = source?.isReleased && epoch + (isRefused ? 1 : 0) <= source.epoch
    return isNeeded && this.#rules.keepsSource ? state : close(state, node, log, REMOVED)
  }

  /** Replaces the replica's state with that at `index`, in one durable step. */
  install(state: State, node: number, log: number, index: number): State {
    if (!this.#hasHandedOver(state, node, log, index)) return state
    const { value, epoch } = (state.logs[log] as Log)[index] as LogState
    let next = state
    for (const holder of value === undefined ? [] : holdersOf(state, node)) {
      if (holder === log) continue
      const source = appliedOf(state, node, holder)
      if (!source?.isReleased || source.epoch > epoch) return state
      next = close(next, node, holder, REMOVED)
    }
    const stored = Math.max(index, (replicaOf(state, node, log) as Replica).stored)
    next = offer(withReplica(next, node, log, { ...openAt(index), stored }), node)
    return serveRead(next, node, log, value === undefined && this.#rules.snapshotEndsReads)
  }

  #hasHandedOver(state: State, node: number, log: number, index: number): boolean {
    const { stored, applied, flushed } = replicaOf(state, node, log) as Replica
    const entries = state.logs[log] as Log
    const lastSplit = lastOf(entries, index, 'split')
    const hasSplit = lastSplit > Math.max(0, applied) && lastSplit <= stored
    if (hasSplit && this.#rules.appliesSplitFirst) return false
    const changedAt = lastOf(entries, applied, 'split', 'adopt')
    return changedAt <= Math.max(0, flushed) || !this.#rules.flushesBeforeSnapshot
  }

  /** The node leads `log`, and a majority confirms that. */
  read(state: State, node: number, log: number): State {
    const local = appliedOf(state, node, log)
    if (local?.value === undefined || state.nodes[node]?.read !== undefined) return state
    if (local.isReleased && this.#rules.releaseStopsReads) return state
    const read = { log, index: (state.logs[log] as Log).length - 1, expected: state.writes }
    const next = serveRead(withNode(state, node, { read }), node, log, false)
    return next.fault === undefined && next.nodes[node]?.read === undefined ? state : next
  }
}

function isFlushed(replica: Replica | undefined): boolean {
  if (replica === undefined || replica.status === 'removed') return true
  return replica.status === 'open' && replica.flushed === replica.applied
}

function split(state: State, node: number, epoch: number): State {
  const log = state.logs.findLastIndex(([start]) => start?.epoch === epoch)
  if (node >= VOTERS || replicaOf(state, node, log) !== undefined)
    return { ...state, fault: CANNOT_APPLY }
  return withReplica(state, node, log, { ...openAt(0), status: 'dormant' })
}

/** Nothing is copied, so the local source must have the state that all others adopt. */
function adopt(state: State, node: number, epoch: number, value: number | undefined): State {
  const log = holdersOf(state, node).find((one) => one !== MAIN)
  const source = log === undefined ? undefined : appliedOf(state, node, log)
  if (log === undefined || !source?.isReleased || source.epoch !== epoch || source.value !== value)
    return { ...state, fault: CANNOT_APPLY }
  return close(state, node, log, { status: 'adopted' })
}

function close(state: State, node: number, log: number, change: Partial<Replica>): State {
  return serveRead(withReplica(state, node, log, change), node, log, true)
}

/** An offer may be delayed for ever, so sending it at once loses no schedule. */
function offer(state: State, node: number): State {
  let { offers } = state.nodes[node] as Node
  for (const log of state.logs.keys()) {
    const local = appliedOf(state, node, log)
    if (local?.isReleased) offers |= 1 << local.epoch
  }
  return withNode(state, node, { offers })
}

/** Answers a read of `log` whose index is applied, from the node's copy of the partition. */
function serveRead(state: State, node: number, log: number, fails: boolean): State {
  const { read } = state.nodes[node] as Node
  if (read?.log !== log) return state
  if (fails) return withNode(state, node, { read: undefined })
  if ((replicaOf(state, node, log) as Replica).applied < read.index) return state
  const [holder = log] = holdersOf(state, node)
  const isStale = (appliedOf(state, node, holder)?.value ?? 0) < read.expected
  return withNode(isStale ? { ...state, fault: STALE_READ } : state, node, { read: undefined })
}
