import type { Coroutine } from '../../base/platform/coroutine.ts'
import { awaitDisk, type Disk } from '../../base/platform/disk.ts'
import type { PageEntry, StateStore } from '../../base/platform/state-store.ts'
import { unlessMalformed } from '../../base/protocol/bytes.ts'
import { type ClusterMap, decodeClusterMap } from '../../base/protocol/cluster/map.ts'
import { type GroupId, type LogId, SYSTEM_GROUP } from '../../base/protocol/ids.ts'
import { knownLosses } from '../integrity/lost-records/losses.ts'
import { PartitionRepair } from '../integrity/repair/partition-repair.ts'
import { localPeer, type Peer } from '../integrity/repair/peer.ts'
import { termAt } from '../local-replicas/open-replicas.ts'
import {
  type Identity,
  readBootstrapMap,
  readIdentity,
  readMap
} from '../mesh/identity/identity.ts'
import { lossBeyond, UNKNOWN_INDEX, UNKNOWN_LOSS } from '../raft/loss.ts'
import type { Loss } from '../raft/types.ts'
import { INITIAL_POSITION, initialGuests, storedMeta } from '../replication/stored-states.ts'
import { LOG_END_KEY, readRecord } from '../runtime/node-records.ts'
import { UnusableData } from '../runtime/unusable-data.ts'
import { emptyBlock } from '../state/history/rows.ts'
import { isIntactRow } from '../state/keys/keys.ts'
import { type LogLayout, type LogPosition, latestCopy } from '../state/log/log-layout.ts'
import { blockKey, CLUSTER_MAP_KEY } from '../state/rows/row-keys.ts'
import { logPositionOf, type Meta } from '../state/saved-state/meta.ts'
import { LogCorrupt } from '../storage/errors.ts'
import { currentGeneration, stateKey, statePrefix } from '../storage/layout/store-keys.ts'
import { type NodeLog, type RecoveredGroup, readLog } from '../storage/log/log.ts'
import { WriteBackCache } from '../storage/write-back-cache.ts'
import { salvageLogs } from './log-salvage.ts'

export interface SurvivingNode {
  /** Names the directory in messages and in the report. */
  readonly name: string
  /** The log, identity and maps. They are only read. */
  readonly disk: Disk
  /** A copy of the node's store. The recovery modifies and closes this copy. */
  readonly store: StateStore
  /** The value files of that copy. The recovery only adds files. */
  readonly valueDisk: Disk
}

/** The opened data of a surviving node. */
export interface RecoverySource {
  readonly name: string
  readonly disk: Disk
  readonly identity: Identity
  readonly map: ClusterMap
  readonly log: NodeLog
  readonly cache: WriteBackCache
}

/** A partition on a surviving disk. */
export interface StoredReplica extends Pick<RecoverySource, 'name' | 'disk' | 'cache'> {
  readonly group: GroupId
  /** The log that holds it. One that a split has just created has no record, and so no entries. */
  readonly log: RecoveredGroup | undefined
  /** Undefined if the log has never been shared, or if its layout is unreadable. */
  readonly layout?: LogLayout | undefined
  /** Orders the replicas of a partition: the higher, the more it has. */
  readonly rank: readonly number[]
  /** The rank that it may have had before its log was damaged. */
  readonly lostRank?: readonly number[] | undefined
  /** A consistency check had found that this replica differs from the others. */
  readonly differed: boolean
}

interface SalvagedSource extends RecoverySource {
  readonly logs: ReadonlyMap<LogId, RecoveredGroup>
  readonly losses: ReadonlyMap<LogId, Loss>
}

const COPIED_ROWS_MAX = 8_192

/** Throws UnusableData, LogCorrupt, StoreNewer or DiskFault. */
export function openSource(
  { name, disk, store, valueDisk }: SurvivingNode,
  onFault: (fault: Error) => void
): RecoverySource {
  const readOwnMap = () =>
    unlessFileDamaged(
      () => readMap(disk),
      () => mapInState(store)
    )
  const identity = unlessFileDamaged(
    () => readMemberIdentity(disk),
    () => onlyMemberOf(readOwnMap())
  )
  const map = readOwnMap()
  if (map === undefined)
    throw new UnusableData('log/cluster-map is missing from the data directory')
  const [logEnd = 0] = readRecord(store, LOG_END_KEY, 1) ?? []
  const log = readLog(disk, logEnd)
  const cache = new WriteBackCache(store, { valueDisk, onFault, isIntact: isIntactRow })
  return { name, disk, identity, map, log, cache }
}

/** Opens the nodes besides `first`. Throws UnusableData that names the node, or DiskFault. */
export function openOtherSources(
  first: RecoverySource,
  nodes: readonly SurvivingNode[],
  onFault: (fault: Error) => void
): readonly RecoverySource[] {
  return nodes.map((node) => {
    try {
      const source = openSource(node, onFault)
      const [own, wanted] = [source.identity.clusterId, first.identity.clusterId]
      if (own !== wanted) throw new UnusableData(`it belongs to cluster ${own}, not to ${wanted}`)
      return source
    } catch (cause) {
      if (!(cause instanceof UnusableData || cause instanceof LogCorrupt)) throw cause
      const problem = cause instanceof LogCorrupt ? cause.problem : (cause.damage ?? cause.message)
      throw new UnusableData(`${node.name} cannot be used: ${problem}`, { cause })
    }
  })
}

/** Throws UnusableData if `substitute` has no result either. */
function unlessFileDamaged<T>(read: () => T, substitute: () => T | undefined): T {
  try {
    return read()
  } catch (error) {
    const found = error instanceof UnusableData && error.damage ? substitute() : undefined
    if (found === undefined) throw error
    return found
  }
}

/** The recovery verifies this row later, with all rows of the system group. */
function mapInState(store: StateStore): ClusterMap | undefined {
  const prefix = statePrefix(SYSTEM_GROUP, currentGeneration(store, SYSTEM_GROUP))
  const row = store.get(stateKey(prefix, CLUSTER_MAP_KEY))
  return unlessMalformed(() => row && decodeClusterMap(row))
}

/** Among several nodes, only the identity tells whose replicas differ or have lost entries. */
function onlyMemberOf(map: ClusterMap | undefined): Identity | undefined {
  const [node, ...others] = map?.nodes ?? []
  if (map === undefined || node === undefined || others.length > 0) return undefined
  const ids = { nodeId: node.id, storeId: node.storeId, clusterId: map.clusterId }
  return { ...ids, bootCount: 0, logBorn: true, damaged: [] }
}

function readMemberIdentity(disk: Disk): Identity {
  const identity = readIdentity(disk)
  if (identity === undefined)
    throw new UnusableData(
      'the directory is not the data directory of a node: log/identity.json is missing'
    )
  if (identity.clusterId === '') {
    throw new UnusableData('the node belongs to no cluster: there is nothing to recover')
  }
  return identity
}

/**
 * Returns the replicas of each partition, best first. Consistent replicas come before damaged ones.
 * Within each kind, the log that has seen the latest split or merge comes first, and then the most
 * up-to-date one.
 */
export function replicasOf(
  map: ClusterMap,
  sources: readonly RecoverySource[]
): ReadonlyMap<GroupId, readonly StoredReplica[]> {
  salvageLogs(sources)
  const replicas = sources.flatMap((source) => {
    const logs = new Map(source.log.groups().map((known) => [known.group, known]))
    const losses = knownLosses(source.identity, source.log)
    return map.placements.flatMap(({ group }) => hostedBy(group, { ...source, logs, losses }, map))
  })
  const held = new Set(replicas.map(({ group }) => group))
  // A guest that no readable layout lists is recovered as it was flushed.
  for (const { name, disk, cache, identity } of sources) {
    for (const { group } of map.placements) {
      if (held.has(group) || !cache.isStored(group)) continue
      // A partition that has lost its meta row may have been a guest too.
      if ((metaOf(cache, group) ?? { role: 'guest' }).role !== 'guest') continue
      const differed = identity.damageFoundIn?.some(([, found]) => found === group) ?? false
      replicas.push({ name, disk, cache, group, log: undefined, rank: [], differed })
    }
  }
  const compare = (a: StoredReplica, b: StoredReplica): number =>
    Number(a.differed) - Number(b.differed) || compareRanks(b, a)
  return Map.groupBy(replicas.sort(compare), ({ group }) => group)
}

/** Positive if `a` has more than `b`. */
const compareRanks = (a: Pick<StoredReplica, 'rank'>, b: Pick<StoredReplica, 'rank'>): number =>
  a.rank.map((own, i) => own - (b.rank[i] ?? 0)).find((one) => one !== 0) ?? 0

/**
 * Whether one of `all` has or had entries that `taken` lacks. A log whose end is unknown counts
 * like a disk that was not given, unless all are like that.
 */
export function isBehind(taken: StoredReplica, all: readonly StoredReplica[]): boolean {
  const isKnown = ({ lostRank }: StoredReplica): boolean => lostRank?.at(-1) !== UNKNOWN_INDEX
  if (!all.some(isKnown)) return true
  const ranks = all.flatMap((one) => [one.rank, (isKnown(one) && one.lostRank) || []])
  return ranks.some((rank) => compareRanks({ rank }, taken) > 0)
}

/** Whether the stored state tells which entries it lacks, and the log still has them. */
export function continuesInLog({ cache, group, log }: StoredReplica): boolean {
  const meta = metaOf(cache, group)
  if (meta === undefined) return false
  return meta.role === 'guest' || logPositionOf(meta).index >= (log?.start.snapshot.index ?? 0)
}

/** The partitions of the log `host`, if the node has it. */
function hostedBy(host: GroupId, source: SalvagedSource, map: ClusterMap): StoredReplica[] {
  const { name, disk, cache, logs, losses, identity } = source
  const known = logs.get(host)
  const meta = metaOf(cache, host)
  const role =
    meta === undefined && cache.isStored(host) ? copiedLayout(host, cache, map) : meta?.role
  if (role === 'guest') return []
  const isNew = role !== undefined && role.createdAt === role.applied.index
  const isCurrent =
    known !== undefined &&
    known.replica !== 0 &&
    !(isNew && known.start.snapshot.term !== role.applied.term)
  const isForgotten =
    known === undefined && cache.isStored(host) && source.log.damage.mayHideReplicas
  if (!isCurrent && !isNew && !isForgotten) return []
  const log = isCurrent ? known : undefined
  const isInitial = !cache.isStored(host) && log?.start.snapshot.index === INITIAL_POSITION.index
  const guests = isInitial
    ? initialGuests(bootstrapMapOn(disk), host)
    : (role?.guests.map(({ group }) => group) ?? [])
  const flushed = role?.applied ?? meta
  const rank = rankOf(log, role, flushed)
  const [epoch = 0, lastTerm = 0, lastIndex = 0] = rank
  const end = { lastIndex, lastTerm, commit: flushed?.index ?? 0 }
  const loss = isForgotten ? UNKNOWN_LOSS : lossBeyond(losses.get(host), end)
  const lostRank = loss && [epoch, loss.lastTerm, loss.lastIndex]
  return [host, ...guests].map((group) => {
    const differed = differs(identity, host, group)
    return { name, disk, cache, group, log, layout: role, rank, lostRank, differed }
  })
}

function rankOf(
  log: RecoveredGroup | undefined,
  layout: LogLayout | undefined,
  flushed: LogPosition | undefined
): number[] {
  const { epoch = 0, applied } = layout ?? {}
  const { term = 0, index = 0 } = flushed ?? {}
  if (log === undefined || index > log.start.lastIndex) return [epoch, term, index]
  const { snapshot, lastIndex } = log.start
  // A damaged replica may have dropped entries that it has not applied.
  if (applied && applied.index < snapshot.index) return [epoch, applied.term, applied.index]
  return [epoch, termAt(log.start, lastIndex), lastIndex]
}

const metaOf = (cache: WriteBackCache, group: GroupId): Meta | undefined =>
  cache.isStored(group) ? storedMeta(cache, group) : undefined

function copiedLayout(
  host: GroupId,
  cache: WriteBackCache,
  map: ClusterMap
): LogLayout | undefined {
  const copies = map.placements.map(({ group }) => metaOf(cache, group)?.copy)
  return latestCopy(host, copies)
}

/** The recovery verifies checksums itself, so only the other marks count. */
function differs(identity: Identity, log: LogId, group: GroupId): boolean {
  const { damaged, damageFoundIn = [], repairable = [] } = identity
  if (repairable.includes(log)) return false
  const found = damageFoundIn.filter(([one]) => one === log)
  return found.length === 0 ? damaged.includes(log) : found.some(([, one]) => one === group)
}

export function bootstrapMapOn(disk: Disk): ClusterMap {
  const map = readBootstrapMap(disk)
  if (map === undefined)
    throw new UnusableData('log/founding-map is missing from the data directory')
  return map
}

/** Repairs `replica` with rows of `others`. Returns those that it has asked, if it succeeds. */
export function* repairFrom(
  { cache, group }: StoredReplica,
  others: readonly StoredReplica[]
): Coroutine<ReadonlySet<StoredReplica> | undefined> {
  const asked = new Set<StoredReplica>()
  const peers = others.map(
    (other): Peer =>
      (type, keys) => {
        asked.add(other)
        return localPeer(other.cache.flushedRows(group))(type, keys)
      }
  )
  const rows = cache.flushedRows(group)
  const repair = new PartitionRepair(rows, peers, () => {})
  const result = yield* repair.run({ accepts: () => true, adopt: () => undefined })
  if (result === 'intact') return asked
  if (result === 'damaged' || !result.hasOnlyBlocks) return undefined
  // A recovery drops the history anyway.
  yield* rows.write(result.blocks.map((one) => ({ key: blockKey(one), value: emptyBlock(one) })))
  return asked
}

/** Copies the replica's rows into `target`, replacing any rows of that group. */
export function* copyRows({ cache, group }: StoredReplica, target: WriteBackCache): Coroutine {
  const view = cache.snapshot(group)
  const writer = target.receive(group)
  for (;;) {
    const rows = yield* awaitDisk<readonly PageEntry[]>((done) => view.next(COPIED_ROWS_MAX, done))
    if (rows.length === 0) break
    yield* awaitDisk((done) => writer.put(rows, done))
  }
  view.release()
  yield* awaitDisk((done) => writer.finish([], done))
}
