import type { RestorableFile } from '../../base/platform/disk.ts'
import type { ClusterMap } from '../../base/protocol/cluster/map.ts'
import type { ClusterChange } from '../../base/protocol/cluster/operation.ts'
import type { HealthReport } from '../../base/protocol/health/report.ts'
import type { GroupId, NodeId } from '../../base/protocol/ids.ts'
import type { DigestClaim } from '../../base/protocol/links/node-messages.ts'
import { SETTINGS } from '../../base/protocol/settings/table.ts'
import { type DamageDeps, DamagedReplicas } from '../integrity/damaged-replicas.ts'
import { EntryExchange } from '../integrity/lost-records/entry-exchange.ts'
import { Losses } from '../integrity/lost-records/losses.ts'
import { Repairs } from '../integrity/repair/repairs.ts'
import { Scrubber } from '../integrity/scrubber.ts'
import { ShrinkVerifier } from '../integrity/shrink-verifier.ts'
import { StateVerifier } from '../integrity/state-verifier.ts'
import type { Identity } from '../mesh/identity/identity.ts'
import { MessageBatcher } from '../mesh/links/message-batching.ts'
import type { Relays } from '../mesh/links/relays.ts'
import type { Versions } from '../mesh/membership/versions.ts'
import type { ClusterClock } from '../mesh/time/cluster-clock.ts'
import { BackupReads } from '../replication/backup/reads.ts'
import { ConsistencyCheck } from '../replication/maintenance/consistency-check.ts'
import { Flusher, type ReplicaStorage } from '../replication/maintenance/flusher.ts'
import { Scans } from '../replication/multi-key-reads/scans.ts'
import {
  type LogListener,
  NodeReplicas,
  type TransactionDeps
} from '../replication/node-replicas.ts'
import {
  IncomingSnapshots,
  type PartitionOwners
} from '../replication/snapshots/incoming-snapshots.ts'
import type { SnapshotSpaceDeps } from '../replication/snapshots/snapshot-space.ts'
import { Snapshots } from '../replication/snapshots/snapshots.ts'
import { DATABASE_PASSES } from '../replication/sweeping/database-passes.ts'
import { ENDED_BACKUPS } from '../replication/sweeping/ended-backups.ts'
import { EXPIRED_KEYS } from '../replication/sweeping/expired-keys.ts'
import { HistoryTrimming } from '../replication/sweeping/history-trimming.ts'
import { REWINDS } from '../replication/sweeping/rewinds.ts'
import { Sweeper } from '../replication/sweeping/sweeper.ts'
import { UNREFERENCED_PAGES } from '../replication/sweeping/unreferenced-pages.ts'
import type { LinkTimes } from '../replication/time/link-times.ts'
import { LOG_END_KEY, readRecord } from '../runtime/node-records.ts'
import type { NodeDeps } from '../runtime/ports.ts'
import { UnusableData } from '../runtime/unusable-data.ts'
import { isIntactRow } from '../state/keys/keys.ts'
import { EntriesDamaged, KEEP_DIRECTORY } from '../storage/errors.ts'
import { type NodeLog, openLog } from '../storage/log/log.ts'
import { WriteBackCache } from '../storage/write-back-cache.ts'
import type { DiskMonitor } from './disk-monitor.ts'
import { Erasure } from './erasure.ts'
import type { ClockRecord } from './records/clock-record.ts'
import { NodeRecords } from './records/node-record-source.ts'
import { SavedRecentChanges } from './records/saved-recent-changes.ts'
import { SpaceKeeper } from './space-keeper.ts'

const SWEEP_JOBS = [EXPIRED_KEYS, UNREFERENCED_PAGES, REWINDS, ENDED_BACKUPS, DATABASE_PASSES]

interface ReplicaServicesDeps
  extends Omit<NodeDeps, 'fatal'>,
    DamageDeps,
    Pick<SnapshotSpaceDeps, 'copyOn'> {
  readonly self: NodeId
  /** As it was at the start of the node. */
  readonly identity: Identity
  readonly bootNonce: number
  readonly time: ClusterClock
  readonly clockRecord: ClockRecord
  readonly diskMonitor: DiskMonitor
  readonly transactions: TransactionDeps
  readonly onElected: (group: GroupId) => void
  readonly versions: Versions
  readonly checkChange: (change: ClusterChange) => string | undefined
  readonly relays: Relays
  readonly links: LinkTimes
  readonly broadcastDigests: (claims: readonly DigestClaim[]) => void
  readonly admitQueued: () => boolean
  readonly map: () => ClusterMap | undefined
  readonly files: () => readonly RestorableFile[]
  readonly isCurrent: (peer: NodeId, log: GroupId) => boolean
  readonly reportOf: (peer: NodeId) => HealthReport | undefined
  readonly areRequestsSlowed: () => boolean
  readonly isClosed: () => boolean
  readonly localReplicas: () => LogListener & PartitionOwners
}

/** Creates and connects the components that all replicas of a node share. */
export class ReplicaServices implements ReplicaStorage {
  readonly log: NodeLog
  readonly cache: WriteBackCache
  readonly nodeReplicas: NodeReplicas
  readonly flusher: Flusher
  readonly damaged: DamagedReplicas
  readonly snapshots: Snapshots
  readonly incoming: IncomingSnapshots
  readonly space: SpaceKeeper
  readonly verifier: StateVerifier
  readonly consistencyCheck: ConsistencyCheck
  readonly scrubber: Scrubber
  readonly shrinkVerifier: ShrinkVerifier
  readonly erasure: Erasure
  readonly repairs: Repairs
  readonly losses: Losses
  readonly entryExchange: EntryExchange
  readonly scans: Scans
  readonly backupReads = new BackupReads()
  readonly savedChanges: SavedRecentChanges
  readonly #deps: ReplicaServicesDeps
  readonly #sweepers: readonly Sweeper[]
  readonly #trimming: Sweeper

  /** Throws UnusableData, LogCorrupt, StoreNewer or DiskFault. */
  constructor(deps: ReplicaServicesDeps) {
    this.#deps = deps
    this.log = openVerifiedLog(deps)
    const cache = this.#openCache()
    this.cache = cache
    const nodeReplicas = this.#createNodeReplicas()
    this.nodeReplicas = nodeReplicas
    this.flusher = this.#createFlusher()
    const { truncator } = this.flusher
    const storage = { ...deps, nodeReplicas, cache, flusher: this.flusher }
    const damaged = new DamagedReplicas({ ...storage, startRepairs: () => this.repairs.start() })
    this.damaged = damaged
    this.snapshots = this.#createSnapshots(storage)
    this.incoming = new IncomingSnapshots({
      ...storage,
      owners: deps.localReplicas,
      markDamaged: (log, { message, group }) => damaged.mark(log, message, [group]),
      markDiscarded: (log) => damaged.markDiscarded(log),
      sendReply: (node, parts) => deps.relays.send(node, parts)
    })
    this.space = new SpaceKeeper({ ...storage, snapshots: this.snapshots, incoming: this.incoming })
    const verifier = new StateVerifier({ ...storage, onFault: this.#onFault })
    this.verifier = verifier
    this.consistencyCheck = new ConsistencyCheck(nodeReplicas, {
      self: deps.self,
      broadcast: deps.broadcastDigests,
      onDamage: ({ group }, reason) => damaged.mark(group, reason)
    })
    const files = () => deps.files().concat(deps.keyFile ?? [])
    this.scrubber = new Scrubber({
      ...storage,
      verifier,
      truncator,
      keyIndex: cache.keyIndex,
      files
    })
    this.shrinkVerifier = new ShrinkVerifier({ ...storage, verifier, scrubber: this.scrubber })
    const isBusy = (): boolean => deps.localReplicas().isBusy
    this.erasure = new Erasure({ ...storage, isBusy })
    this.repairs = new Repairs({
      ...storage,
      damaged,
      verifier,
      snapshots: this.snapshots,
      onRowsRepaired: () => this.scrubber.startSoon(),
      wantsSnapshot: (replica) => this.space.wantsSnapshot(replica),
      arriving: () => this.incoming.groups,
      isBusy
    })
    this.losses = new Losses({ ...storage, truncator })
    this.entryExchange = new EntryExchange(storage)
    this.scans = new Scans(nodeReplicas, cache)
    this.savedChanges = new SavedRecentChanges(storage)
    this.#sweepers = SWEEP_JOBS.map((job) => new Sweeper(job, nodeReplicas))
    const trimming = new HistoryTrimming(deps.map, this.space, (one) => this.erasure.holds(one))
    this.#trimming = new Sweeper(trimming, nodeReplicas)
  }

  tick(now: number): void {
    const { nodeReplicas, cache, flusher, incoming } = this
    const { diskMonitor } = this.#deps
    diskMonitor.unflushedBytes = flusher.unflushedBytes - flusher.copyingBytes
    diskMonitor.budget.copyingBytes = flusher.copyingBytes
    diskMonitor.garbageBytes = cache.values.garbageBytes + cache.compactions.stale.bytes
    diskMonitor.budget.tick(flusher.count, (log) => nodeReplicas.getLog(log.group) === log)
    const { level } = diskMonitor
    cache.tick(now, level === 'ok' && incoming.needsSpace ? 'low' : level)
    this.space.tick(now)
    this.snapshots.tick(now)
    incoming.tick(now)
    this.damaged.tick()
    this.repairs.tick(now)
    this.verifier.tick()
    this.losses.tick()
    this.entryExchange.tick()
    this.scrubber.tick(now)
    this.shrinkVerifier.tick()
    this.erasure.tick(now)
    if (diskMonitor.level !== 'full') for (const sweeper of this.#sweepers) sweeper.tick(now)
    this.#trimming.tick(now)
  }

  readonly #onFault = (fault: Error): void =>
    fault instanceof EntriesDamaged
      ? this.losses.onEntriesDamaged(fault)
      : this.damaged.onFault(fault)

  #openCache(): WriteBackCache {
    const { store, valueDisk, limits, random, diskMonitor, versions } = this.#deps
    const usableBytes = (): number => {
      diskMonitor.measure()
      return diskMonitor.stateUsableBytes
    }
    return new WriteBackCache(store, {
      onFault: this.#onFault,
      space: {
        usableBytes,
        expectedBytes: () => this.space.arrivingBytes,
        lowBytes: limits.diskLowBytes,
        fullBytes: limits.diskFullBytes,
        marginBytes: () => diskMonitor.marginBytes,
        reserve: {
          bytes: () => diskMonitor.stateReserveBytes,
          releaseFor: (bytes) => diskMonitor.fits(bytes)
        }
      },
      valueDisk,
      valueLimits: limits,
      rowMemoryLimits: limits,
      isIntact: isIntactRow,
      keyFilterMisses: limits.keyFilterMisses,
      directoryBytes: limits.directoryBytes,
      hashSeed: random.fork('cache').below(2 ** 32),
      version: versions.own
    })
  }

  #createNodeReplicas(): NodeReplicas {
    const deps = this.#deps
    return new NodeReplicas({
      ...deps,
      log: this.log,
      cache: this.cache,
      trusted: deps.time,
      diskSpace: deps.diskMonitor,
      outbox: new MessageBatcher(deps.relays, deps.bootNonce),
      logListener: deps.localReplicas,
      onFault: this.#onFault,
      snapshotsNeeded: (replica, to) => this.snapshots.request(replica, to),
      locationBytes: () => this.cache.values.locationBytes,
      checkCommand: (command) => {
        const { operation } = command
        const isChange = operation.type === 'change-cluster'
        const outdated = deps.versions.rejectionReason(command)
        return outdated ?? (isChange ? deps.checkChange(operation.change) : undefined)
      },
      clusterVersion: () => deps.versions.cluster
    })
  }

  #createFlusher(): Flusher {
    const deps = this.#deps
    return new Flusher(this.nodeReplicas, this.cache, {
      ...deps,
      ...deps.limits,
      isLinked: (node) => deps.relays.isConnected(node),
      hasIntactCopy: (node, log) => deps.copyOn(node, log) === 'current',
      nodeRecords: new NodeRecords({ ...deps, log: this.log }),
      stateBytes: () => this.cache.storedBytes,
      onFlushed: () => deps.localReplicas().settle()
    })
  }

  #createSnapshots(storage: ReplicaServicesDeps & ReplicaStorage): Snapshots {
    const { relays, map, reportOf } = storage
    return new Snapshots({
      ...storage,
      rateSetting: () => map()?.settings.moveBytesPerSecond ?? SETTINGS.moveBytesPerSecond.default,
      loggedBytes: () => this.log.bytesWritten,
      send: (node, frame) => relays.sendBulk(node, frame),
      sendOrder: (node, frame) => relays.send(node, frame),
      // A node whose disk hangs may keep replying, and would hold its transfers for ever.
      isLinked: (node) => relays.isConnected(node) && !reportOf(node)?.isStalled,
      indexMinFor: (log, node) => this.space.voterLimits.snapshotIndexMin(log, node),
      onReadFault: this.#onFault
    })
  }
}

/** Throws if the log has lost its end, or everything. */
function openVerifiedLog({
  disk,
  store,
  limits,
  identity,
  fatal: onFault
}: ReplicaServicesDeps): NodeLog {
  const [syncedSequence = 0] = readRecord(store, LOG_END_KEY, 1) ?? []
  const log = openLog(disk, { segmentBytes: limits.segmentBytes, syncedSequence, onFault })
  if (identity.logBorn && log.groups().length === 0)
    throw new UnusableData(`the log is missing from the data directory. ${KEEP_DIRECTORY}`)
  return log
}
