import { type Disk, type Done, type RestorableFile, readFile } from '../../../base/platform/disk.ts'
import type { Random } from '../../../base/platform/random.ts'
import { jsonValue, Malformed, utf8 } from '../../../base/protocol/bytes.ts'
import {
  type ClusterMap,
  decodeClusterMap,
  encodeClusterMap
} from '../../../base/protocol/cluster/map.ts'
import { checked, rest, u32 } from '../../../base/protocol/encoding/layout.ts'
import { struct, versionByte } from '../../../base/protocol/encoding/struct.ts'
import {
  type ClusterId,
  type GroupId,
  hex,
  type LogId,
  type NodeId,
  type StoreId
} from '../../../base/protocol/ids.ts'
import { PROTOCOL_VERSION } from '../../../base/protocol/links/handshake.ts'
import { UnusableData } from '../../runtime/unusable-data.ts'
import { KEEP_DIRECTORY } from '../../storage/errors.ts'
import { WRITTEN_VERSION_MIN } from '../../storage/layout/store-keys.ts'
import { checksum } from '../../storage/log/log-records.ts'

const IDENTITY_FILE = 'identity.json'
/** Format 2 added the checksum field `check`. */
const CHECKED_FORMAT_MIN = 2
/**
 * From here on, the format is the cluster version, and the file may have `damageFoundIn`. Older
 * builds read it first, and so report a newer version instead of a map that they would take for
 * damaged.
 */
const VERSIONED_FORMAT_MIN = 3

/** The latest known map, from which the node finds its peers after a restart. */
export const MAP_FILE = 'cluster-map'
/** The first map of the cluster. Only the initial members have this file. */
const BOOTSTRAP_MAP_FILE = 'founding-map'

const MAP_FORMAT = 2

/** The checksum keeps a flipped bit from changing the members. */
const STORED_MAP = checked(
  struct(
    versionByte(MAP_FORMAT, () => 'unknown file format'),
    { crc: u32, map: rest }
  ),
  ({ crc, map }) => checksum(map) !== crc && 'checksum mismatch'
)

/** The contents of identity.json, which is replaced atomically. */
export interface Identity {
  readonly nodeId: NodeId
  /** A random id of the data directory. It distinguishes a wiped disk from the registered one. */
  readonly storeId: StoreId
  /** Empty until the node belongs to a cluster. Only `changeClusterId` changes it afterwards. */
  readonly clusterId: ClusterId
  /** The number of starts, including the current one. */
  readonly bootCount: number
  /** Set once the log has durable records; from then on an empty log means data loss. */
  readonly logBorn: boolean
  /** The logs whose local replica is damaged, and must not serve until it is repaired. */
  readonly damaged: readonly GroupId[]
  /** The partitions of those logs in which the damage was found. */
  readonly damageFoundIn?: readonly (readonly [log: LogId, partition: GroupId])[] | undefined
  /** Those of the logs that may serve again once their checksums match. From version 4 on. */
  readonly repairable?: readonly LogId[] | undefined
  /** The partitions that lack rows, and must be verified before they serve. From version 4 on. */
  readonly quarantined?: readonly GroupId[] | undefined
  /**
   * The logs whose replica has lost log records. A version that would ignore this field must not
   * start meanwhile, and does not, because the field changes the checksum.
   */
  readonly lostRecords?: readonly SavedLoss[] | undefined
}

/** `seenIn` is the newest segment during which the log was seen to end in that hole, or 0. */
type SavedLoss = readonly [
  log: LogId,
  isTermLost: number,
  lastIndex: number,
  lastTerm: number,
  seenIn?: number
]

export type DamageMarks = Pick<
  Identity,
  'damaged' | 'damageFoundIn' | 'repairable' | 'quarantined' | 'lostRecords'
>

export const fileDamaged = (damage: string): UnusableData =>
  new UnusableData(`${damage}. ${KEEP_DIRECTORY}`, { damage })

export function otherClusterError({ clusterId }: Identity, seed: string): UnusableData {
  return new UnusableData(
    `the data directory belongs to cluster ${clusterId}, but the node at the seed ${seed} ` +
      'belongs to another cluster. Check --seed and --data'
  )
}

/**
 * Reads or creates the identity and durably increments the boot count. Throws UnusableData if the
 * directory belongs to another node, is damaged, or has a newer format.
 */
export function openIdentity(disk: Disk, nodeId: NodeId, random: Random): Identity {
  const stored = readIdentity(disk)
  if (stored === undefined && disk.list().length > 0) {
    throw new UnusableData(
      `${IDENTITY_FILE} is missing from the data directory. Restore it, or start with an ` +
        'empty directory'
    )
  }
  const fresh = {
    nodeId,
    storeId: hex(random.bytes(16)),
    clusterId: '',
    bootCount: 0,
    logBorn: false,
    damaged: []
  }
  const identity = stored ?? fresh
  if (identity.nodeId !== nodeId) {
    throw new UnusableData(
      `the data directory belongs to node ${identity.nodeId}, but node.key belongs to node ` +
        `${nodeId}. Restore the original node.key. ${KEEP_DIRECTORY}`
    )
  }
  return saveIdentity(disk, { ...identity, bootCount: identity.bootCount + 1 })
}

export function saveIdentity(disk: Disk, identity: Identity): Identity {
  return writeIdentity(disk, identity, currentFormat(disk))
}

/** The stored maps keep the old id, so this locks out the builds before version 7, which use it. */
export function changeClusterId(disk: Disk, identity: Identity, clusterId: ClusterId): void {
  writeIdentity(disk, { ...identity, clusterId }, Math.max(7, currentFormat(disk)))
}

/** Locks out the builds that do not support the cluster version of `map`. */
export function markClusterVersion(disk: Disk, { clusterVersion }: ClusterMap): void {
  const format = Math.min(clusterVersion, PROTOCOL_VERSION)
  if (format <= currentFormat(disk)) return
  const identity = readIdentity(disk)
  if (identity !== undefined) writeIdentity(disk, identity, format)
}

function currentFormat(disk: Disk): number {
  const format = identityFields(disk)?.format
  return Math.max(WRITTEN_VERSION_MIN, hasChecksum(format) ? format : 0)
}

const hasChecksum = (format: unknown): format is number =>
  typeof format === 'number' && format >= CHECKED_FORMAT_MIN && format <= PROTOCOL_VERSION

function identityFields(disk: Pick<Disk, 'size' | 'read'>): Record<string, unknown> | undefined {
  const bytes = readFile(disk, IDENTITY_FILE)
  return bytes && { ...Object(jsonValue(bytes)) }
}

function writeIdentity(disk: Disk, identity: Identity, format: number): Identity {
  const check = identityChecksum(identity, format)
  disk.replace(IDENTITY_FILE, utf8(`${JSON.stringify({ format, ...identity, check }, null, 2)}\n`))
  return identity
}

/** Returns undefined if the file does not exist. Throws UnusableData. */
export function readIdentity(disk: Pick<Disk, 'size' | 'read'>): Identity | undefined {
  const fields = identityFields(disk)
  if (fields === undefined) return undefined
  const { format, nodeId, storeId, clusterId, bootCount, logBorn, damaged, check } = fields
  const { damageFoundIn, repairable, quarantined, lostRecords } = fields
  if (typeof format === 'number' && format > PROTOCOL_VERSION) {
    throw new UnusableData(
      'the data directory was written by a newer version of KeyMesh. Update KeyMesh'
    )
  }
  if (
    typeof nodeId !== 'string' ||
    typeof storeId !== 'string' ||
    typeof clusterId !== 'string' ||
    typeof bootCount !== 'number' ||
    typeof logBorn !== 'boolean' ||
    !isNumbers(damaged) ||
    (repairable !== undefined && !isNumbers(repairable)) ||
    (quarantined !== undefined && !isNumbers(quarantined)) ||
    (damageFoundIn !== undefined && !isPairs(damageFoundIn)) ||
    (lostRecords !== undefined && !isLosses(lostRecords))
  ) {
    throw damagedIdentityError()
  }
  const marks = {
    damaged,
    ...(damageFoundIn && { damageFoundIn }),
    ...(repairable && { repairable }),
    ...(quarantined && { quarantined }),
    ...(lostRecords && { lostRecords })
  }
  const identity = { nodeId, storeId, clusterId, bootCount, logBorn, ...marks }
  if (format !== 1 && (!hasChecksum(format) || check !== identityChecksum(identity, format)))
    throw damagedIdentityError()
  return identity
}

/** Without the checksum, a flipped bit could lower the boot count. */
function identityChecksum(identity: Identity, format: number): number {
  const { nodeId, storeId, clusterId, bootCount, logBorn, damaged, damageFoundIn } = identity
  const marks = [damaged, ...(damageFoundIn ?? []), ...(identity.repairable ?? [])]
  const fields = [nodeId, storeId, clusterId, bootCount, logBorn, ...marks]
  if (identity.quarantined) fields.push(`quarantined ${identity.quarantined}`)
  if (identity.lostRecords) fields.push(`lost ${identity.lostRecords}`)
  return checksum(
    utf8(JSON.stringify(format < VERSIONED_FORMAT_MIN ? fields : [...fields, format]))
  )
}

const damagedIdentityError = (): UnusableData =>
  fileDamaged(`${IDENTITY_FILE} in the data directory is damaged`)

function isNumbers(value: unknown): value is readonly number[] {
  return Array.isArray(value) && value.every((item) => Number.isSafeInteger(item))
}

function isPairs(value: unknown): value is readonly (readonly [number, number])[] {
  return Array.isArray(value) && value.every((item) => isNumbers(item) && item.length === 2)
}

function isLosses(value: unknown): value is readonly SavedLoss[] {
  return Array.isArray(value) && value.every((item) => isNumbers(item) && item.length >= 4)
}

export function readMap(disk: Pick<Disk, 'size' | 'read'>): ClusterMap | undefined {
  return readMapFile(disk, MAP_FILE)
}

export function readBootstrapMap(disk: Disk): ClusterMap | undefined {
  return readMapFile(disk, BOOTSTRAP_MAP_FILE)
}

/** Blocks, unless `done` is given. */
export function saveMap(disk: Disk, map: ClusterMap, name = MAP_FILE, done?: Done): void {
  markClusterVersion(disk, map)
  const bytes = encodeClusterMap(map)
  disk.replace(name, STORED_MAP.encode({ crc: checksum(bytes), map: bytes }), done)
}

export const saveBootstrapMap = (disk: Disk, map: ClusterMap): void =>
  saveMap(disk, map, BOOTSTRAP_MAP_FILE)

interface MemberFiles {
  readonly identity: Identity
  readonly map: ClusterMap
  readonly bootstrapMap: ClusterMap | undefined
}

/** The files of a member, for scrubs. The identity comes first, because saving a map reads it. */
export function restorableFiles(
  disk: Disk,
  { identity, map, bootstrapMap }: MemberFiles
): readonly RestorableFile[] {
  const format = Math.max(WRITTEN_VERSION_MIN, Math.min(map.clusterVersion, PROTOCOL_VERSION))
  const mapFile = (name: string, saved: ClusterMap): RestorableFile => ({
    name,
    isIntact: () => readMapFile(disk, name) !== undefined,
    restore: () => saveMap(disk, saved, name)
  })
  return [
    {
      name: IDENTITY_FILE,
      isIntact: () => readIdentity(disk) !== undefined,
      restore: () => writeIdentity(disk, identity, format)
    },
    mapFile(MAP_FILE, map),
    ...(bootstrapMap ? [mapFile(BOOTSTRAP_MAP_FILE, bootstrapMap)] : [])
  ]
}

function readMapFile(disk: Pick<Disk, 'size' | 'read'>, name: string): ClusterMap | undefined {
  const bytes = readFile(disk, name)
  try {
    return bytes && decodeClusterMap(STORED_MAP.decode(bytes).map)
  } catch (error) {
    if (!(error instanceof Malformed)) throw error
    const problem = `${name} in the data directory cannot be read (${error.message})`
    throw fileDamaged(problem)
  }
}
