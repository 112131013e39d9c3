import type { Random } from '../../../base/platform/random.ts'
import { type GroupId, groupName, type NodeId } from '../../../base/protocol/ids.ts'
import { keyListFields } from '../../../base/protocol/keys/redaction.ts'
import { BACKOFF_MS_MAX, REPLY_MS } from '../../../base/protocol/timing.ts'
import type { Relays } from '../../mesh/links/relays.ts'
import type { ReplicaStorage } from '../../replication/maintenance/flusher.ts'
import type { LogPort } from '../../replication/partition/replica-port.ts'
import type { Replica } from '../../replication/replica.ts'
import type { SnapshotSpaceDeps } from '../../replication/snapshots/snapshot-space.ts'
import type { NodeDeps } from '../../runtime/ports.ts'
import { StateDamaged } from '../../state/rows/damage.ts'
import type { Quarantine } from '../../state/rows/quarantine.ts'
import type { DamageDeps, DamagedReplicas } from '../damaged-replicas.ts'

export interface QuarantinesDeps
  extends Pick<DamageDeps, 'marks' | 'saveMarks'>,
    Pick<SnapshotSpaceDeps, 'copyOn'>,
    Pick<NodeDeps, 'logger' | 'random'>,
    Pick<ReplicaStorage, 'nodeReplicas' | 'cache'> {
  readonly damaged: DamagedReplicas
  readonly relays: Relays
}

interface Retry {
  /** The peers that were asked for the rows. */
  readonly asked: readonly NodeId[]
  readonly beganAt: number
  at: number
}

/** Lets partitions serve without their lost rows, and has them repaired once that may succeed. */
export class Quarantines {
  readonly #deps: QuarantinesDeps
  readonly #random: Random
  readonly #retries = new WeakMap<Quarantine, Retry>()

  constructor(deps: QuarantinesDeps) {
    this.#deps = deps
    this.#random = deps.random.fork('quarantines')
  }

  connectedPeers({ raft, id }: LogPort): readonly NodeId[] {
    return raft.configuration.members
      .filter(({ replica, node }) => replica !== id && this.#deps.relays.isConnected(node))
      .map(({ node }) => node)
  }

  /** Whether the log has peers to serve with, but none that could serve all keys. */
  isNeededBy(log: LogPort): boolean {
    const peers = this.connectedPeers(log)
    return (
      peers.length > 0 && peers.every((node) => this.#deps.copyOn(node, log.group) !== 'current')
    )
  }

  /** Call before the partition is opened again. */
  begin(group: GroupId, quarantine: Quarantine, asked: readonly NodeId[]): void {
    const { nodeReplicas, cache, logger } = this.#deps
    if (!this.#saved.includes(group)) this.#save([...this.#saved, group])
    cache.quarantine(group, quarantine)
    const beganAt = nodeReplicas.clock.monotonic()
    // Without news, a repair is rarely tried again, because it pauses a replica.
    const at = beganAt + BACKOFF_MS_MAX + this.#random.below(BACKOFF_MS_MAX)
    this.#retries.set(quarantine, { asked, beganAt, at })
    quarantine.hasNewKeys = false
    const { keys } = quarantine
    const fields = { ...keyListFields(keys), advice: 'the error of a scan names each key' }
    if (quarantine.mode === 'catching-up') return
    if (quarantine.lastBlock >= 0)
      logger.log('error', 'history damaged', { partition: groupName(group) })
    if (keys.length > 0)
      logger.log('error', 'keys quarantined', { partition: groupName(group), ...fields })
  }

  tick(now: number): void {
    const { nodeReplicas, cache } = this.#deps
    // An entry may have added keys, also in another partition of its log.
    for (const { group, state } of this.#saved.length > 0 ? nodeReplicas.replicas() : [])
      if (state.quarantine?.hasNewKeys) this.begin(group, state.quarantine, [])
    for (const group of this.#saved) {
      const replica = nodeReplicas.get(group)
      const { quarantine } = cache.table(group)
      if (replica?.hasState && quarantine) this.#retryIfDue(replica, quarantine, now)
      else if (replica?.hasState || !cache.isStored(group))
        this.#save(this.#saved.filter((other) => other !== group))
    }
  }

  #retryIfDue(replica: Replica, quarantine: Quarantine, now: number): void {
    const { group, log, state, staleness, leaderNode } = replica
    const { copyOn, damaged } = this.#deps
    const retry = this.#retries.get(quarantine) as Retry
    const mayHelp = (node: NodeId): boolean =>
      !retry.asked.includes(node) || copyOn(node, log.group) === 'current'
    const isCatchingUp = quarantine.mode === 'catching-up'
    quarantine.awaitsRepair = isCatchingUp || this.connectedPeers(log).some(mayHelp)
    // A peer may have become intact by an entry, which then ends this quarantine too.
    if (quarantine.awaitsRepair) retry.at = Math.min(retry.at, now + REPLY_MS)
    // The entries that replace the lost values may be among those that it has yet to apply.
    const isBehind = !log.isLeader && staleness.currentAt < retry.beganAt
    if (isCatchingUp && isBehind && leaderNode !== undefined) return
    const lacksBlock = quarantine.lastBlock >= state.history.firstBlock
    if (now >= retry.at && (quarantine.keys.length > 0 || lacksBlock))
      damaged.onFault(new StateDamaged(group, 'it has keys in quarantine'))
  }

  get #saved(): readonly GroupId[] {
    return this.#deps.marks().quarantined ?? []
  }

  #save(groups: readonly GroupId[]): void {
    this.#deps.saveMarks({ quarantined: groups.length === 0 ? undefined : groups })
  }
}
