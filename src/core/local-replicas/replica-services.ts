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
import type { LogListener } from '../replication/node-replicas.ts'
import {
  NodeReplicas,
  type NodeReplicasOptions,
  type TransactionDeps
} from '../replication/node-replicas.ts'
import type { PartitionOwners } from '../replication/snapshots/incoming-snapshots.ts'
import { IncomingSnapshots } from '../replication/snapshots/incoming-snapshots.ts'
import type { SnapshotSpaceDeps } from '../replication/snapshots/snapshot-space.ts'
import { Snapshots } from '../replication/snapshots/snapshots.ts'
import { openStates } from '../replication/stored-states.ts'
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
import { StateDamaged } from '../state/rows/damage.ts'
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

export interface ReplicaServices extends ReplicaStorage {
  readonly log: NodeLog
  readonly snapshots: Snapshots
  readonly incoming: IncomingSnapshots
  readonly scans: Scans
  readonly backupReads: BackupReads
  readonly verifier: StateVerifier
  readonly shrinkVerifier: ShrinkVerifier
  readonly scrubber: Scrubber
  readonly damaged: DamagedReplicas
  readonly repairs: Repairs
  readonly losses: Losses
  readonly entryExchange: EntryExchange
  readonly erasure: Erasure
  readonly space: SpaceKeeper
  readonly consistencyCheck: ConsistencyCheck
  readonly savedChanges: SavedRecentChanges
  readonly tick: (now: number) => void
}

interface ReplicaServicesDeps extends DamageDeps, Pick<SnapshotSpaceDeps, 'copyOn'> {
  readonly bootNonce: number
  readonly time: ClusterClock
  readonly clockRecord: ClockRecord
  readonly diskMonitor: DiskMonitor
  readonly transactions: TransactionDeps
  readonly onLeadership: (group: GroupId) => void
  readonly versions: Versions
  readonly checkChange: (change: ClusterChange) => string | undefined
  readonly relays: Relays
  readonly links: LinkTimes
  readonly broadcastDigests: (claims: readonly DigestClaim[]) => void
  readonly startQueued: () => boolean
  readonly map: () => ClusterMap | undefined
  readonly files: () => readonly RestorableFile[]
  readonly isCurrent: (peer: NodeId, log: GroupId) => boolean
  readonly reportOf: (peer: NodeId) => HealthReport | undefined
  readonly areRequestsSlowed: () => boolean
  readonly isClosed: () => boolean
  readonly localReplicas: () => LogListener & PartitionOwners
}

function openCache(
  { store, valueDisk, limits, random }: NodeDeps,
  deps: ReplicaServicesDeps,
  onFault: (fault: Error) => void,
  expectedBytes: () => number
): WriteBackCache {
  const { diskMonitor } = deps
  const usableBytes = (): number => {
    diskMonitor.measure()
    return diskMonitor.stateUsableBytes
  }
  return new WriteBackCache(store, {
    onFault,
    space: {
      usableBytes,
      expectedBytes,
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
    version: deps.versions.own
  })
}

/** Throws UnusableData, LogCorrupt, StoreNewer or DiskFault. */
export function openReplicaServices(
  options: NodeDeps,
  identity: Identity,
  deps: ReplicaServicesDeps
): ReplicaServices {
  const onFault = (fault: Error): void =>
    fault instanceof EntriesDamaged ? checks.losses.onEntriesDamaged(fault) : damaged.onFault(fault)
  const log = openVerifiedLog(options, identity, deps.fatal)
  const cache = openCache(options, deps, onFault, () => space.arrivingBytes)
  const nodeReplicas = createNodeReplicas(options, deps, {
    log,
    snapshotsNeeded: (replica, to) => snapshots.request(replica, to),
    cache,
    onFault
  })
  const flusher = createFlusher(nodeReplicas, cache, options, deps)
  const startRepairs = (): void => checks.repairs.start()
  const core = { nodeReplicas, cache, flusher }
  const damaged = new DamagedReplicas({ ...options, ...deps, ...core, startRepairs })
  const parts = { ...core, damaged }
  const snapshots: Snapshots = createSnapshots(parts, () => space, options, deps)
  const transfers = { snapshots, incoming: createIncoming(parts, options, deps) }
  const { self } = options.transport
  const space: SpaceKeeper = new SpaceKeeper({ ...options, ...deps, ...parts, ...transfers, self })
  const checks = createChecks({ ...parts, space, ...transfers }, options, deps)
  const services = {
    ...parts,
    ...transfers,
    ...checks,
    log,
    space,
    scans: new Scans(nodeReplicas, cache),
    backupReads: new BackupReads(),
    savedChanges: new SavedRecentChanges({ ...options, nodeReplicas, map: deps.map })
  }
  return { ...services, tick: createTick(services, deps) }
}

function createTick(
  services: Omit<ReplicaServices, 'tick'>,
  { diskMonitor, map }: ReplicaServicesDeps
): ReplicaServices['tick'] {
  const { nodeReplicas, cache, flusher, space, snapshots, incoming, damaged, erasure } = services
  const sweepers = SWEEP_JOBS.map((job) => new Sweeper(job, nodeReplicas))
  const trimJob = new HistoryTrimming(map, space, (replica) => erasure.holds(replica))
  const trimming = new Sweeper(trimJob, nodeReplicas)
  return (now) => {
    diskMonitor.unflushedBytes = flusher.unflushedBytes - flusher.copyingBytes
    diskMonitor.budget.copyingBytes = flusher.copyingBytes
    diskMonitor.garbageBytes = cache.values.garbageBytes + cache.compactions.stale.bytes
    diskMonitor.budget.tick(flusher.count, (log) => nodeReplicas.getLog(log.group) === log)
    const { level } = diskMonitor
    cache.tick(now, level === 'ok' && incoming.needsSpace ? 'low' : level)
    space.tick(now)
    snapshots.tick(now)
    incoming.tick(now)
    damaged.tick()
    tickChecks(services, now)
    if (diskMonitor.level !== 'full') for (const sweeper of sweepers) sweeper.tick(now)
    trimming.tick(now)
  }
}

type Checks = Pick<
  ReplicaServices,
  | 'verifier'
  | 'shrinkVerifier'
  | 'consistencyCheck'
  | 'scrubber'
  | 'repairs'
  | 'losses'
  | 'entryExchange'
  | 'erasure'
>

function tickChecks(checks: Checks, now: number): void {
  checks.repairs.tick(now)
  checks.verifier.tick()
  checks.losses.tick()
  checks.entryExchange.tick()
  checks.scrubber.tick(now)
  checks.shrinkVerifier.tick()
  checks.erasure.tick(now)
}

function createChecks(
  parts: ReplicaStorage & Pick<ReplicaServices, 'damaged' | 'space' | 'snapshots' | 'incoming'>,
  options: NodeDeps,
  deps: ReplicaServicesDeps
): Checks {
  const { nodeReplicas, cache, flusher, damaged, incoming } = parts
  const { self } = options.transport
  const onFault = (fault: Error): void => damaged.onFault(fault)
  const verifier = new StateVerifier({ ...options, ...deps, cache, onFault })
  const consistencyCheck = new ConsistencyCheck(nodeReplicas, {
    self,
    broadcast: deps.broadcastDigests,
    onDamage: ({ group }, reason) => damaged.mark(group, reason)
  })
  const { truncator } = flusher
  const files = () => deps.files().concat(options.keyFile ?? [])
  const { keyIndex } = cache
  const scrubber = new Scrubber({ ...options, nodeReplicas, verifier, truncator, keyIndex, files })
  const verifiers = { nodeReplicas, verifier, scrubber }
  const shrinkVerifier = new ShrinkVerifier({ ...options, ...verifiers, self, map: deps.map })
  const isBusy = (): boolean => deps.localReplicas().isBusy
  const erasure = new Erasure({ ...options, ...parts, map: deps.map, isBusy })
  const repairs = new Repairs({
    ...options,
    ...deps,
    ...parts,
    verifier,
    onRowsRepaired: () => scrubber.startSoon(),
    wantsSnapshot: (replica) => parts.space.wantsSnapshot(replica),
    arriving: () => incoming.groups,
    isBusy
  })
  const losses = new Losses({ ...options, ...deps, self, nodeReplicas, truncator })
  const entryExchange = new EntryExchange({ ...options, ...deps, nodeReplicas, flusher })
  const repairers = { repairs, losses, entryExchange }
  return { verifier, shrinkVerifier, consistencyCheck, scrubber, ...repairers, erasure }
}

function createFlusher(
  nodeReplicas: NodeReplicas,
  cache: WriteBackCache,
  { clock, limits }: NodeDeps,
  deps: ReplicaServicesDeps
): Flusher {
  return new Flusher(nodeReplicas, cache, {
    ...limits,
    clock,
    fatal: deps.fatal,
    isLinked: (node) => deps.relays.isConnected(node),
    hasIntactCopy: (node, log) => deps.copyOn(node, log) === 'current',
    nodeRecords: new NodeRecords({ ...deps, clock, log: nodeReplicas.log }),
    stateBytes: () => cache.storedBytes,
    onFlushed: () => deps.localReplicas().settle()
  })
}

function createNodeReplicas(
  { transport, clock, timers, limits, observer }: NodeDeps,
  deps: ReplicaServicesDeps,
  parts: Pick<NodeReplicasOptions, 'log' | 'snapshotsNeeded' | 'onFault'> & {
    cache: WriteBackCache
  }
): NodeReplicas {
  return new NodeReplicas({
    ...parts,
    locationBytes: () => parts.cache.values.locationBytes,
    self: transport.self,
    clock,
    trusted: deps.time,
    timers,
    diskSpace: deps.diskMonitor,
    map: deps.map,
    links: deps.links,
    outbox: new MessageBatcher(deps.relays, deps.bootNonce),
    fatal: deps.fatal,
    logListener: deps.localReplicas,
    observer,
    admitQueued: deps.startQueued,
    transactions: deps.transactions,
    limits,
    onElected: deps.onLeadership,
    checkCommand: (command) => {
      const { operation } = command
      const isChange = operation.type === 'change-cluster'
      const outdated = deps.versions.rejectionReason(command)
      return outdated ?? (isChange ? deps.checkChange(operation.change) : undefined)
    },
    clusterVersion: () => deps.versions.cluster
  })
}

/** Throws if the log has lost its end, or everything. */
function openVerifiedLog(
  { disk, store, limits }: NodeDeps,
  identity: Identity,
  onFault: (fault: Error) => void
): NodeLog {
  const [syncedSequence = 0] = readRecord(store, LOG_END_KEY, 1) ?? []
  const log = openLog(disk, { segmentBytes: limits.segmentBytes, syncedSequence, onFault })
  if (identity.logBorn && log.groups().length === 0)
    throw new UnusableData(`the log is missing from the data directory. ${KEEP_DIRECTORY}`)
  return log
}

function createIncoming(
  { damaged, ...storage }: ReplicaStorage & Pick<ReplicaServices, 'damaged'>,
  { stateLimits }: NodeDeps,
  { fatal, relays, isClosed, localReplicas, copyOn }: ReplicaServicesDeps
): IncomingSnapshots {
  return new IncomingSnapshots({
    ...storage,
    owners: localReplicas,
    copyOn,
    markDiscarded: (log) => damaged.markDiscarded(log),
    sendReply: (node, parts) => relays.send(node, parts),
    openStates: (group, done) => {
      let hasFailed = false
      const onFault = (fault: Error): void => {
        if (hasFailed) return
        hasFailed = true
        if (!(fault instanceof StateDamaged)) return fatal(fault)
        damaged.mark(group, fault.message, [fault.group])
        if (!isClosed()) done()
      }
      const isOver = (): boolean => hasFailed || isClosed()
      openStates({ ...storage, stateLimits, fatal: onFault, isClosed: isOver }, group, done)
    },
    fatal
  })
}

function createSnapshots(
  parts: Pick<ReplicaServices, 'nodeReplicas' | 'cache' | 'flusher' | 'damaged'>,
  space: () => SpaceKeeper,
  { clock, timers, limits, transport }: NodeDeps,
  { relays, map, copyOn, isCurrent, reportOf, areRequestsSlowed }: ReplicaServicesDeps
): Snapshots {
  return new Snapshots({
    ...parts,
    self: transport.self,
    clock,
    timers,
    limits,
    map,
    copyOn,
    isCurrent,
    reportOf,
    areRequestsSlowed,
    rateSetting: () => map()?.settings.moveBytesPerSecond ?? SETTINGS.moveBytesPerSecond.default,
    loggedBytes: () => parts.nodeReplicas.log.bytesWritten,
    send: (node, frame) => relays.sendBulk(node, frame),
    sendOrder: (node, frame) => relays.send(node, frame),
    // A node whose disk hangs may keep replying, and would hold its transfers for ever.
    isLinked: (node) => relays.isConnected(node) && !reportOf(node)?.isStalled,
    indexMinFor: (log, node) => space().voterLimits.snapshotIndexMin(log, node),
    onReadFault: (fault) => parts.damaged.onFault(fault)
  })
}
