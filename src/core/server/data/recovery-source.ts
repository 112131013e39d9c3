import type { Disk, DiskFault } from '../../../base/platform/disk.ts'
import type { StateStore } from '../../../base/platform/state-store.ts'
import type { ClusterMap } from '../../../base/protocol/cluster-map.ts'
import type { GroupId } from '../../../base/protocol/ids.ts'
import { isIntactRow } from '../../state/keys.ts'
import { WriteBackCache } from '../../storage/cache/write-back-cache.ts'
import type { RecoveredGroup } from '../../storage/log/log.ts'
import { readOnlyDisk } from '../../storage/log/log-recovery.ts'
import { NODE_LIMITS } from '../limits.ts'
import { type Identity, readIdentity, readMap, UnusableData } from './identity.ts'
import { termAt } from './open-replicas.ts'
import { openVerifiedLog } from './replica-services.ts'

export interface SurvivingNode {
  /** The log, identity and maps. They are only read. */
  readonly disk: Disk
  /** A copy of the node's store. The recovery modifies and closes this copy. */
  readonly store: StateStore
  /** The value files of that copy. The recovery only adds files. */
  readonly valueDisk: Disk
}

/** The opened data of a surviving node. */
export interface RecoverySource {
  readonly disk: Disk
  readonly identity: Identity
  readonly map: ClusterMap
  readonly logs: ReadonlyMap<GroupId, RecoveredGroup>
  readonly cache: WriteBackCache
}

export interface StoredReplica
  extends Pick<RecoverySource, 'disk' | 'cache'>,
    Pick<RecoveredGroup, 'group' | 'start'> {
  /** A consistency check had found that this replica differs from the others. */
  readonly differed: boolean
}

const COPIED_ROWS_MAX = 8_192

/** Throws UnusableData, LogCorrupt, StoreNewer or DiskFault. */
export function openSource(
  { disk, store, valueDisk }: SurvivingNode,
  onFault: (fault: Error) => void
): RecoverySource {
  const identity = readMemberIdentity(disk)
  const map = readMap(disk)
  if (map === undefined)
    throw new UnusableData('log/cluster-map is missing from the data directory')
  const log = openVerifiedLog({ disk: readOnlyDisk(disk), store, limits: NODE_LIMITS }, identity)
  const logs = new Map(log.groups().map((known) => [known.group, known]))
  const cache = new WriteBackCache(store, { valueDisk, onFault, isIntact: isIntactRow })
  return { disk, identity, map, logs, cache }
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
 * Returns the replicas of `group`, best first. Consistent replicas come before damaged ones. Within
 * each kind, the most up-to-date log comes first.
 */
export function replicasOf(group: GroupId, sources: readonly RecoverySource[]): StoredReplica[] {
  const replicas = sources.flatMap(({ disk, cache, logs, identity }) => {
    const known = logs.get(group)
    if (known === undefined || known.replica === 0) return []
    return { disk, cache, group, start: known.start, differed: identity.damaged.includes(group) }
  })
  const lastTerm = ({ start }: StoredReplica): number => termAt(start, start.lastIndex)
  return replicas.sort(
    (a, b) =>
      Number(a.differed) - Number(b.differed) ||
      lastTerm(b) - lastTerm(a) ||
      b.start.lastIndex - a.start.lastIndex
  )
}

/** Copies the replica's rows into `target`, replacing any rows of that group. */
export function copyRows(
  { cache, group }: StoredReplica,
  target: WriteBackCache,
  done: (fault: DiskFault | undefined) => void
): void {
  const view = cache.snapshot(group)
  const writer = target.receive(group)
  const end = (fault: DiskFault | undefined): void => {
    view.release()
    done(fault)
  }
  const copyAfter = (key: Uint8Array | undefined): void => {
    view.page(key, COPIED_ROWS_MAX, (fault, rows) => {
      if (fault !== undefined) end(fault)
      else if (rows.length === 0) writer.finish([], end)
      else writer.put(rows, (failed) => (failed ? end(failed) : copyAfter(rows.at(-1)?.[0])))
    })
  }
  copyAfter(undefined)
}
