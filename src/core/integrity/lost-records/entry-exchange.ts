import { probe } from '../../../base/platform/code-probe.ts'
import { type NodeId, SYSTEM_GROUP } from '../../../base/protocol/ids.ts'
import type { Relays } from '../../mesh/links/relays.ts'
import type { LogReplica } from '../../replication/log/log-replica.ts'
import type { Flusher } from '../../replication/maintenance/flusher.ts'
import type { NodeReplicas } from '../../replication/node-replicas.ts'
import { INITIAL_POSITION } from '../../replication/stored-states.ts'
import type { NodeDeps } from '../../runtime/ports.ts'
import { entriesForHole, fillHole, holeQueries } from '../../storage/log/holes.ts'
import { ENTRY_QUERY, type EntryQuery, type EntryReply, encodeEntryReply } from './entry-frames.ts'

/** The holes of one log that are asked for at once. */
const QUERIES_MAX = 4

interface EntryExchangeDeps extends Pick<NodeDeps, 'limits'> {
  readonly nodeReplicas: NodeReplicas
  readonly flusher: Flusher
  readonly relays: Pick<Relays, 'sendBulk'>
}

/**
 * Fills the holes of logs that have no leader, from any other replica. A leader would send the
 * entries anyway, but none can be elected while most replicas have a hole.
 */
export class EntryExchange {
  readonly #deps: EntryExchangeDeps
  readonly #filled = new Set<LogReplica>()
  #ticks = 0

  constructor(deps: EntryExchangeDeps) {
    this.#deps = deps
  }

  tick(): void {
    const { nodeReplicas, limits } = this.#deps
    if (++this.#ticks % limits.electionTicks !== 0) return
    for (const replica of nodeReplicas.logs()) if (needsEntries(replica)) this.#ask(replica)
  }

  /** The replicas that must be opened again, because Raft knows only a part of their log. */
  takeFilled(): readonly LogReplica[] {
    const { nodeReplicas } = this.#deps
    const taken: LogReplica[] = []
    for (const replica of this.#filled) {
      const isCurrent = nodeReplicas.getLog(replica.group) === replica && needsEntries(replica)
      if (isCurrent && !this.#isFlushed(replica)) continue
      this.#filled.delete(replica)
      if (isCurrent) taken.push(replica)
    }
    return taken
  }

  onQuery(node: NodeId, { log, sender, receiver, hole }: EntryQuery): void {
    const { nodeReplicas, relays } = this.#deps
    if (nodeReplicas.log.layoutOf(log)?.replica !== receiver) return
    const entries = entriesForHole(nodeReplicas.log, log, hole)
    if (entries.length === 0) return
    relays.sendBulk(node, encodeEntryReply({ log, sender: receiver, receiver: sender, entries }))
  }

  onReply({ log, receiver, entries }: EntryReply): void {
    const { nodeReplicas, flusher } = this.#deps
    const replica = nodeReplicas.getLog(log)
    if (replica?.id !== receiver || !needsEntries(replica)) return
    if (!fillHole(nodeReplicas.log, log, entries)) return
    probe('integrity: fills a hole in a log from another replica')
    if (nodeReplicas.log.group(log).start.lastIndex <= replica.raft.status.lastIndex) return
    this.#filled.add(replica)
    if (!this.#isFlushed(replica)) nodeReplicas.afterTurn(() => flusher.flush(() => {}))
  }

  /**
   * Whether the replica can be reopened without losing applied entries, because it reopens from its
   * flushed state. An initial state without rows is never flushed, and needs no flush.
   */
  #isFlushed(replica: LogReplica): boolean {
    const { index } = replica.states.applied
    if (index === INITIAL_POSITION.index && replica.group !== SYSTEM_GROUP) return true
    return this.#deps.flusher.durableIndex(replica) >= index
  }

  #ask({ group: log, id: sender, raft, locations }: LogReplica): void {
    const { nodeReplicas, relays } = this.#deps
    const layout = nodeReplicas.log.layoutOf(log)
    const members = [...raft.configuration.members, ...locations.placement.members]
    const peers = new Map(members.map(({ replica, node }) => [replica, node]))
    peers.delete(sender)
    const holes = layout === undefined ? [] : holeQueries(layout, raft.loss)
    for (const hole of holes.slice(0, QUERIES_MAX)) {
      for (const [receiver, node] of peers)
        relays.sendBulk(node, ENTRY_QUERY.encode({ log, sender, receiver, hole }))
    }
  }
}

function needsEntries({ raft, damage, installing }: LogReplica): boolean {
  if (raft.loss === undefined || raft.leader !== 0) return false
  return damage === undefined && !installing
}
