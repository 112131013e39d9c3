import type { Disk } from '../../platform/disk.ts'
import type { Random } from '../../platform/random.ts'
import { ByteReader, ByteWriter, Malformed, utf8, utf8Text } from '../../protocol/bytes.ts'
import { type ClusterMap, decodeClusterMap, encodeClusterMap } from '../../protocol/cluster-map.ts'
import { type ClusterId, type GroupId, hex, type NodeId, type StoreId } from '../../protocol/ids.ts'
import { checksum } from '../../storage/log-records.ts'

/** What makes this data directory this node, in one small file that is replaced as a whole. */
export interface Identity {
  readonly nodeId: NodeId
  /** Drawn with the directory: tells a wiped or copied disk from the registered one. */
  readonly storeId: StoreId
  /** Empty until the node belongs to a cluster; never changes afterwards. */
  readonly clusterId: ClusterId
  /** How often the directory was opened, this time included. */
  readonly bootCount: number
  /** The log has durable records: finding none later means that they were lost. */
  readonly logBorn: boolean
  /** Groups whose state here was found to differ from the others': they never serve again here. */
  readonly damaged: readonly GroupId[]
}

/** The data directory cannot be served as it is; the message tells the operator why. */
export class UnusableData extends Error {
  override readonly name = 'UnusableData'
}

/** Whoever gave this seed, or this data directory, meant another one. */
export function otherClusterError({ clusterId }: Identity, seed: string): UnusableData {
  const other = `not to that of the node at the seed ${seed}`
  return new UnusableData(`the data directory belongs to cluster ${clusterId}, ${other}`)
}

const IDENTITY_FILE = 'identity.json'
/** 2 added `check`. */
const IDENTITY_FORMAT = 2

/**
 * Reads the identity and counts this start, durably; makes a new one in an empty directory. Throws
 * UnusableData when the directory is another node's, damaged, or written by a newer version.
 */
export function openIdentity(disk: Disk, nodeId: NodeId, random: Random): Identity {
  const stored = readIdentity(disk)
  if (stored === undefined && disk.list().length > 0) {
    throw new UnusableData(
      `the data directory has data but no ${IDENTITY_FILE}: restore it or use another`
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
      `the data directory belongs to node ${identity.nodeId}, not to ${nodeId}`
    )
  }
  return saveIdentity(disk, { ...identity, bootCount: identity.bootCount + 1 })
}

export function saveIdentity(disk: Disk, identity: Identity): Identity {
  const check = identityChecksum(identity)
  disk.replace(
    IDENTITY_FILE,
    utf8(`${JSON.stringify({ format: IDENTITY_FORMAT, ...identity, check }, null, 2)}\n`)
  )
  return identity
}

/** Undefined: there is none. Throws UnusableData. */
export function readIdentity(disk: Disk): Identity | undefined {
  const size = disk.size(IDENTITY_FILE)
  if (size < 0) return undefined
  const fields = parse(utf8Text(disk.read(IDENTITY_FILE, 0, size)) ?? '')
  const { format, nodeId, storeId, clusterId, bootCount, logBorn, damaged, check } = fields
  if (typeof format === 'number' && format > IDENTITY_FORMAT) {
    throw new UnusableData('the data directory was written by a newer version of KeyMesh')
  }
  if (
    typeof nodeId !== 'string' ||
    typeof storeId !== 'string' ||
    typeof clusterId !== 'string' ||
    typeof bootCount !== 'number' ||
    typeof logBorn !== 'boolean' ||
    !isNumbers(damaged)
  ) {
    throw damagedIdentityError()
  }
  const identity = { nodeId, storeId, clusterId, bootCount, logBorn, damaged }
  if (format !== 1 && (format !== IDENTITY_FORMAT || check !== identityChecksum(identity)))
    throw damagedIdentityError()
  return identity
}

/** A flipped bit can make another valid identity: an older boot count, a group not damaged. */
function identityChecksum({
  nodeId,
  storeId,
  clusterId,
  bootCount,
  logBorn,
  damaged
}: Identity): number {
  const fields = [nodeId, storeId, clusterId, bootCount, logBorn, damaged]
  return checksum(utf8(JSON.stringify(fields)))
}

const damagedIdentityError = (): UnusableData =>
  new UnusableData(`${IDENTITY_FILE} in the data directory is damaged: restore it or use another`)

function isNumbers(value: unknown): value is readonly number[] {
  return Array.isArray(value) && value.every((item) => Number.isSafeInteger(item))
}

function parse(text: string): Readonly<Record<string, unknown>> {
  try {
    const value: unknown = JSON.parse(text)
    return typeof value === 'object' && value !== null ? (value as Record<string, unknown>) : {}
  } catch {
    return {}
  }
}

/** The latest map this node knows: how it finds the others after a restart. */
const MAP_FILE = 'cluster-map'
/**
 * The map the cluster was formed with, on its first members only: where the system group begins.
 */
const BOOTSTRAP_MAP_FILE = 'founding-map'

export function readMap(disk: Disk): ClusterMap | undefined {
  return readMapFile(disk, MAP_FILE)
}

export function readBootstrapMap(disk: Disk): ClusterMap | undefined {
  return readMapFile(disk, BOOTSTRAP_MAP_FILE)
}

export function saveMap(disk: Disk, map: ClusterMap): void {
  disk.replace(MAP_FILE, addChecksum(encodeClusterMap(map)))
}

export function saveBootstrapMap(disk: Disk, map: ClusterMap): void {
  disk.replace(BOOTSTRAP_MAP_FILE, addChecksum(encodeClusterMap(map)))
}

/* A file is 02 · CRC-32 of the map, u32 · the map. */
const MAP_FORMAT = 2
const MAP_HEADER_BYTES = 5

/** A flipped bit can make another valid map, with other members of a group. */
function addChecksum(map: Uint8Array): Uint8Array {
  return new ByteWriter(MAP_HEADER_BYTES + map.length)
    .u8(MAP_FORMAT)
    .u32(checksum(map))
    .raw(map)
    .finish()
}

function verifyChecksum(bytes: Uint8Array): Uint8Array {
  const reader = new ByteReader(bytes)
  if (reader.u8() !== MAP_FORMAT) throw new Malformed('not a map')
  const crc = reader.u32()
  const map = reader.raw(reader.remaining)
  if (checksum(map) !== crc) throw new Malformed('a wrong checksum')
  return map
}

function readMapFile(disk: Disk, name: string): ClusterMap | undefined {
  const size = disk.size(name)
  if (size < 0) return undefined
  try {
    return decodeClusterMap(verifyChecksum(disk.read(name, 0, size)))
  } catch (error) {
    if (!(error instanceof Malformed)) throw error
    const problem = `${name} in the data directory cannot be read (${error.message})`
    throw new UnusableData(`${problem}: restore it or start with an empty directory`)
  }
}
