import { probe } from '../../base/platform/code-probe.ts'
import type { ClusterMap } from '../../base/protocol/cluster/map.ts'
import type { GroupId, NodeId, ReplicaId } from '../../base/protocol/ids.ts'
import type { DamagedReplicas } from '../integrity/damaged-replicas.ts'
import { decodeConfiguration } from '../raft/codec.ts'
import type { Index } from '../raft/types.ts'
import type { LogReplica } from '../replication/log/log-replica.ts'
import type { ReplicaStorage } from '../replication/maintenance/flusher.ts'
import { INITIAL_POSITION, storedMeta } from '../replication/stored-states.ts'
import type { LogState } from '../state/log-state.ts'
import { StateDamaged } from '../state/rows/damage.ts'
import type { NodeLog } from '../storage/log/log.ts'
import { hasLostSplit, initialLayout } from './lost-splits.ts'
import { type OpenDeps, splitReplica, startOfSplit } from './open-replicas.ts'

interface HandoverDeps extends ReplicaStorage {
  readonly self: NodeId
  readonly log: NodeLog
  readonly damaged: DamagedReplicas
  readonly factory: () => OpenDeps
  /** Called when a log has been closed for good, or a state may have lost its log. */
  readonly onChanged: () => void
}

/** A closed log whose partitions `target` has from `index` on. */
interface Merged {
  readonly source: LogReplica
  readonly target: LogReplica
  readonly index: Index
}

/**
 * Keeps the node's log in step with the store when partitions change their log. The store goes
 * first: its atomic flush decides which log has a partition after a crash, and `reconcile` then
 * makes up for the records that the node's log lacks.
 */
export class LogHandover {
  readonly #deps: HandoverDeps
  #dormant: { readonly log: LogReplica; readonly parent: LogReplica; readonly index: Index }[] = []
  #merged: Merged[] = []

  constructor(deps: HandoverDeps) {
    this.#deps = deps
  }

  /** Whether the node's log still has a record of this merged log, which must not be opened. */
  isMerged(group: GroupId): boolean {
    return this.#merged.some(({ source }) => source.group === group)
  }

  onSplit(parent: LogReplica, states: LogState): void {
    const { nodeReplicas, factory } = this.#deps
    const id = this.#unusedId(states.group, states.host.configuration)
    // Only a replica that was repaired from an old snapshot applies a split for the second time.
    if (id === undefined) throw new StateDamaged(parent.group, 'a split cannot be repeated')
    probe('local-replicas: a log splits')
    const log = splitReplica(factory(), parent, states, id)
    nodeReplicas.add(log)
    this.#dormant.push({ log, parent, index: parent.changedAt })
    this.#flushSoon()
  }

  onAdopted(target: LogReplica, source: LogReplica, index = target.changedAt): void {
    probe('local-replicas: a log is merged into another')
    this.#deps.nodeReplicas.observer?.onEvent(source, 'merge')
    this.#deps.nodeReplicas.close(source, 'the log was merged into another')
    this.#merged.push({ source, target, index })
    this.#flushSoon()
  }

  #flushSoon(): void {
    const { nodeReplicas, flusher } = this.#deps
    nodeReplicas.afterTurn(() => flusher.flush(() => {}))
  }

  /** Call after each flush, and before a log is closed or replaced. */
  settle(): void {
    if (this.#merged.length + this.#dormant.length === 0) return
    const { flusher, log, damaged, onChanged } = this.#deps
    const isFlushed = (one: LogReplica, index: Index): boolean =>
      one.damage !== undefined || flusher.durableIndex(one) >= index
    const merged = this.#merged.filter(({ target, index }) => isFlushed(target, index))
    this.#merged = this.#merged.filter((one) => !merged.includes(one))
    for (const { source } of merged) {
      log.tombstone(source.group, source.id + 1)
      damaged.unmark(source.group)
    }
    const born = this.#dormant.filter(
      (one) =>
        isFlushed(one.log, 1) && isFlushed(one.parent, one.index) && !this.isMerged(one.log.group)
    )
    this.#dormant = this.#dormant.filter((one) => !born.includes(one))
    for (const { log: replica } of born) {
      const { snapshot, hardState } = startOfSplit(
        replica.states,
        replica.states.host.configuration
      )
      log.create(replica.group, replica.id, snapshot, hardState)
      replica.wake()
    }
    if (merged.length + born.length > 0) onChanged()
  }

  /** Call at startup, before any log is opened. */
  reconcile(stored: readonly GroupId[], bootstrapMap: ClusterMap | undefined): void {
    const { cache, log, damaged } = this.#deps
    const metas = new Map(stored.map((group) => [group, storedMeta(cache, group)]))
    const known = new Map(log.groups().map((one) => [one.group, one]))
    for (const [host, { start }] of known) {
      const isInitial = !metas.has(host) && start.snapshot.index === INITIAL_POSITION.index
      const role = isInitial ? initialLayout(bootstrapMap, host) : metas.get(host)?.role
      if (typeof role === 'object' && hasLostSplit(log, known, host, role))
        damaged.markUnopened(host)
    }
    const guests = new Set(
      [...metas].flatMap(([host, meta]) =>
        typeof meta?.role === 'object' && !damaged.isMarked(host)
          ? meta.role.guests.map(({ group }) => group)
          : []
      )
    )
    for (const group of stored) {
      const { role, configuration } = metas.get(group) ?? {}
      if (role === undefined || configuration === undefined) continue
      const isNew = role !== 'guest' && role.createdAt === role.applied.index
      const id = isNew ? this.#unusedId(group, configuration) : undefined
      const old = known.get(group)?.replica ?? 0
      if (old > 0 && ((role === 'guest' && guests.has(group)) || id !== undefined)) {
        probe('local-replicas: finishes a merge after a restart')
        log.tombstone(group, old + 1)
      }
      if (role === 'guest' || id === undefined) continue
      probe('local-replicas: finishes a split after a restart')
      const { snapshot, hardState } = startOfSplit(role, configuration)
      log.create(group, id, snapshot, hardState)
    }
  }

  /** This node's replica in a new log, unless the node has had that replica or a later one. */
  #unusedId(group: GroupId, configuration: Uint8Array): ReplicaId | undefined {
    const { self, log } = this.#deps
    const id = decodeConfiguration(configuration).members.find(({ node }) => node === self)?.replica
    return id !== undefined && id >= log.firstUnusedReplica(group) ? id : undefined
  }
}
