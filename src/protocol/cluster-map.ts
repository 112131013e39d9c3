import { assert } from '../platform/assert.ts'
import { ByteReader, ByteWriter, Malformed, utf8 } from './bytes.ts'
import type { ClusterId, GroupId, NodeId, ReplicaId, StoreId } from './ids.ts'
import { asHexId } from './msgpack.ts'

/**
 * - `draining`: its replicas go elsewhere, and none comes; `removing`: the same, and then it goes.
 * - `down`: it was silent for so long that its replicas are made anew elsewhere.
 * - `removed`: no node of the cluster any more. Its disk may not come back.
 */
export type NodeState = 'joining' | 'up' | 'draining' | 'down' | 'removed' | 'removing'

/** A node as the system group knows it. */
export interface NodeRecord {
  readonly id: NodeId
  readonly storeId: StoreId
  /** libp2p multiaddrs without the /p2p suffix. */
  readonly addresses: readonly string[]
  /** Where others call its HTTP API; empty: nowhere. */
  readonly http: string
  /** Failure domain; empty: none. */
  readonly zone: string
  readonly state: NodeState
}

export interface Member {
  readonly replica: ReplicaId
  readonly node: NodeId
  /** False: a learner, which receives the log but does not count. */
  readonly voter: boolean
}

/** Partitions and hash are fixed when the cluster is formed. */
export interface ClusterSettings {
  /** A power of two. */
  readonly partitions: number
  /** Replicas wanted of each partition; fewer while there are fewer nodes. */
  readonly replicas: number
  /** A node that is silent for so long has its replicas made anew elsewhere. */
  readonly replaceAfterMs: number
  /** Groups that get other members at a time. */
  readonly movesMax: number
  /** What each node sends at most, so that moves leave room for requests. */
  readonly moveBytesPerSecond: number
  /** Names the key hash and its seed; see protocol/partitioning.ts. */
  readonly hash: 'xxh64-0'
}

/** What an operator may change while the cluster runs. */
export type SettingName = 'replicas' | 'replaceAfterMs' | 'movesMax' | 'moveBytesPerSecond'

export interface Placement {
  readonly group: GroupId
  /**
   * Who should hold the group, the preferred leader first. In the map that the cluster was formed
   * with these are its initial members; who holds it later, the group's own configuration says.
   */
  readonly members: readonly Member[]
}

/** The system group's state, as every node and client keeps a copy of it. */
export interface ClusterMap {
  readonly clusterId: ClusterId
  /** Grows with every change of the map. */
  readonly epoch: number
  /** New command kinds wait for this to reach the version that brought them. */
  readonly clusterVersion: number
  readonly settings: ClusterSettings
  /** Sorted by id. */
  readonly nodes: readonly NodeRecord[]
  /** One per group, the system group's first. */
  readonly placements: readonly Placement[]
  /** Replicas up to this id are first members: they began with the cluster, all others joined. */
  readonly firstReplicas: ReplicaId
  /** The next replica id to allot. */
  readonly nextReplica: ReplicaId
}

/** A group on its way to the members that the map wants. */
export interface GroupMove {
  readonly group: GroupId
  /** Those it has now. */
  readonly members: readonly Member[]
  /** Of its state, sent to newcomers that have not the whole of it yet. */
  readonly sentBytes: number
}

/** A map with what one node knows of the present: hints, never relied on. */
export interface ClusterView {
  readonly map: ClusterMap
  /** Per group, by index: the leader's node id, or empty. */
  readonly leaders: readonly NodeId[]
  /** Nodes of the map that the one who tells could not talk to of late. */
  readonly unreachable: readonly NodeId[]
  /** Nodes of the map whose disks are `low`, and those whose are `full`, by what they last said. */
  readonly low: readonly NodeId[]
  readonly full: readonly NodeId[]
  /** As their leaders last said. */
  readonly moving: readonly GroupMove[]
  /** Groups whose turn to move has not come, as the leader of the system group last said. */
  readonly waiting: number
  /**
   * The newest formats that nodes of the map know; of none that the one who tells has no link to.
   * Absent: it runs version 1 and does not tell.
   */
  readonly versions?: ReadonlyMap<NodeId, number> | undefined
}

/** Bounds of what a reader believes; a writer never makes more. */
export const NODES_MAX = 10_000
export const GROUPS_MAX = 100_001
export const MEMBERS_MAX = 32
export const ADDRESSES_MAX = 32
export const ID_BYTES_MAX = 128
const ADDRESS_BYTES_MAX = 512
const NAME_BYTES_MAX = 256
const PARTITIONS_MAX = GROUPS_MAX - 1

const NODE_VERSION = 1
const MAP_VERSION = 2
const VIEW_VERSION = 4
const HASH = { 'xxh64-0': 1 } as const
const STATE = { joining: 1, up: 2, draining: 3, down: 4, removed: 5, removing: 6 } as const
const STATES = new Map<number, NodeState>(
  (Object.keys(STATE) as NodeState[]).map((state) => [STATE[state], state])
)

/**
 * Whether `node` can be written: nothing in it is empty that names it, or longer than its bound.
 */
export function isNodeRecord({ id, storeId, addresses, http, zone }: NodeRecord): boolean {
  const within = (text: string, max: number, min = 0): boolean => {
    const { length } = utf8(text)
    return length >= min && length <= max
  }
  return (
    within(id, ID_BYTES_MAX, 1) &&
    within(storeId, ID_BYTES_MAX, 1) &&
    addresses.length <= ADDRESSES_MAX &&
    addresses.every((address) => within(address, ADDRESS_BYTES_MAX, 1)) &&
    within(http, ADDRESS_BYTES_MAX) &&
    within(zone, NAME_BYTES_MAX)
  )
}

/**
 * Layout: version u8 · id, storeId · state u8 · http, zone · count, addresses (texts with length).
 */
export function encodeNodeRecord(node: NodeRecord): Uint8Array {
  const writer = new ByteWriter(256)
  writeNode(writer, node)
  return writer.finish()
}

/** Throws Malformed. */
export function decodeNodeRecord(bytes: Uint8Array): NodeRecord {
  const reader = new ByteReader(bytes)
  const node = readNode(reader)
  reader.end()
  return node
}

/**
 * Layout: version u8 · clusterId · epoch, clusterVersion · settings (partitions, replicas,
 * replaceAfterMs, movesMax, moveBytesPerSecond, hash u8) · firstReplicas, nextReplica · count,
 * nodes · count, further names · count, placements. A placement is group, count and its members:
 * replica · place of the node in (nodes, further names) times two, plus one if it votes. Naming
 * nodes by place keeps 4,096 partitions of three at 40 KiB.
 */
export function encodeClusterMap(map: ClusterMap): Uint8Array {
  const writer = new ByteWriter(1024)
  writeMap(writer, map)
  return writer.finish()
}

/** Throws Malformed. */
export function decodeClusterMap(bytes: Uint8Array): ClusterMap {
  const reader = new ByteReader(bytes)
  const { map } = readMap(reader)
  reader.end()
  return map
}

/**
 * Layout: version u8 · the map · count, leaders: 0 for none, or the place of the node plus one ·
 * then three times count, places of nodes: not reachable, disk low, disk full · count, groups that
 * move, as placements with the bytes that were sent · how many wait. For readers from version 2
 * on, who ignore what may follow: the version of each node in the map, 0 for one that is not known.
 *
 * `reader` is the version of who reads it; without one it is for all.
 */
export function encodeClusterView(view: ClusterView, reader = 1): Uint8Array {
  const writer = new ByteWriter(1024)
  writer.u8(VIEW_VERSION)
  const nodeIndexes = writeMap(writer, view.map)
  assert(view.leaders.length <= GROUPS_MAX, 'too many leaders')
  writer.varint(view.leaders.length)
  for (const leader of view.leaders) {
    // A leader the map does not name cannot be reached through it: as good as none.
    const index = leader === '' ? undefined : nodeIndexes.get(leader)
    writer.varint(index === undefined ? 0 : index + 1)
  }
  for (const nodes of [view.unreachable, view.low, view.full]) {
    const known = nodes.flatMap((node) => nodeIndexes.get(node) ?? [])
    assert(known.length <= NODES_MAX, 'too many nodes of one kind')
    writer.varint(known.length)
    for (const index of known) writer.varint(index)
  }
  // Its leader may go by a newer map, with nodes that this one does not name.
  const moving = view.moving.filter(({ members }) =>
    members.every(({ node }) => nodeIndexes.has(node))
  )
  writer.varint(moving.length)
  for (const move of moving) {
    writePlacement(writer, move, nodeIndexes)
    writer.varint(move.sentBytes)
  }
  writer.varint(view.waiting)
  if (reader >= 2) {
    for (const { id } of view.map.nodes) writer.varint(view.versions?.get(id) ?? 0)
  }
  return writer.finish()
}

/** Throws Malformed. */
export function decodeClusterView(bytes: Uint8Array): ClusterView {
  const reader = new ByteReader(bytes)
  if (reader.u8() !== VIEW_VERSION) throw new Malformed('unknown view version')
  const { map, names } = readMap(reader)
  const count = readCount(reader, GROUPS_MAX)
  const leaders: NodeId[] = []
  for (let i = 0; i < count; i++) {
    const index = reader.varint()
    leaders.push(index === 0 ? '' : nameAt(names, index - 1))
  }
  const nodes = (): NodeId[] => {
    const found: NodeId[] = []
    const count = readCount(reader, NODES_MAX)
    for (let i = 0; i < count; i++) found.push(nameAt(names, reader.varint()))
    return found
  }
  const levels = { unreachable: nodes(), low: nodes(), full: nodes() }
  const moving: GroupMove[] = []
  for (let left = readCount(reader, GROUPS_MAX); left > 0; left--) {
    moving.push({ ...readPlacement(reader, names), sentBytes: reader.varint() })
  }
  const view = { map, leaders, ...levels, moving, waiting: reader.varint() }
  return reader.remaining === 0 ? view : { ...view, versions: readVersions(reader, map) }
}

function readVersions(reader: ByteReader, map: ClusterMap): ReadonlyMap<NodeId, number> {
  const versions = map.nodes.map(({ id }) => [id, reader.varint()] as const)
  return new Map(versions.filter(([, version]) => version > 0))
}

function writeNode(writer: ByteWriter, node: NodeRecord): void {
  assert(node.addresses.length <= ADDRESSES_MAX, 'too many addresses')
  writer.u8(NODE_VERSION)
  writeText(writer, node.id, ID_BYTES_MAX)
  writeText(writer, node.storeId, ID_BYTES_MAX)
  writer.u8(STATE[node.state])
  writeText(writer, node.http, ADDRESS_BYTES_MAX)
  writeText(writer, node.zone, NAME_BYTES_MAX)
  writer.varint(node.addresses.length)
  for (const address of node.addresses) writeText(writer, address, ADDRESS_BYTES_MAX)
}

function readNode(reader: ByteReader): NodeRecord {
  if (reader.u8() !== NODE_VERSION) throw new Malformed('unknown node record version')
  const id = readName(reader)
  const storeId = readName(reader)
  const state = STATES.get(reader.u8())
  if (state === undefined) throw new Malformed('unknown node state')
  const http = reader.text(ADDRESS_BYTES_MAX)
  const zone = reader.text(NAME_BYTES_MAX)
  const count = readCount(reader, ADDRESSES_MAX)
  const addresses: string[] = []
  for (let i = 0; i < count; i++) addresses.push(reader.text(ADDRESS_BYTES_MAX))
  return { id, storeId, addresses, http, zone, state }
}

/** Returns the place of each node that the map names. */
function writeMap(writer: ByteWriter, map: ClusterMap): ReadonlyMap<NodeId, number> {
  const { nodes, placements, settings } = map
  assert(nodes.length <= NODES_MAX && placements.length <= GROUPS_MAX, 'cluster map too large')
  writer.u8(MAP_VERSION).text(map.clusterId).varint(map.epoch).varint(map.clusterVersion)
  writer.varint(settings.partitions).varint(settings.replicas)
  writer.varint(settings.replaceAfterMs).varint(settings.movesMax)
  writer.varint(settings.moveBytesPerSecond).u8(HASH[settings.hash])
  writer.varint(map.firstReplicas).varint(map.nextReplica).varint(nodes.length)
  const nodeIndexes = new Map<NodeId, number>()
  for (const node of nodes) {
    nodeIndexes.set(node.id, nodeIndexes.size)
    writeNode(writer, node)
  }
  assert(nodeIndexes.size === nodes.length, 'a node twice in the cluster map')
  const unlisted = indexUnlistedNodes(nodeIndexes, placements)
  writer.varint(unlisted.length)
  for (const name of unlisted) writer.text(name)
  writer.varint(placements.length)
  for (const placement of placements) writePlacement(writer, placement, nodeIndexes)
  return nodeIndexes
}

function writePlacement(
  writer: ByteWriter,
  { group, members }: Placement,
  nodeIndexes: ReadonlyMap<NodeId, number>
): void {
  assert(members.length <= MEMBERS_MAX, 'too many members')
  writer.varint(group).varint(members.length)
  for (const { replica, node, voter } of members) {
    writer.varint(replica).varint((nodeIndexes.get(node) ?? 0) * 2 + (voter ? 1 : 0))
  }
}

/** Members that are no (longer) nodes; adds them to `places`. */
function indexUnlistedNodes(
  nodeIndexes: Map<NodeId, number>,
  placements: readonly Placement[]
): readonly NodeId[] {
  const unlisted: NodeId[] = []
  for (const { members } of placements) {
    for (const { node } of members) {
      if (nodeIndexes.has(node)) continue
      nodeIndexes.set(node, nodeIndexes.size)
      unlisted.push(node)
    }
  }
  return unlisted
}

function readMap(reader: ByteReader): { map: ClusterMap; names: readonly NodeId[] } {
  if (reader.u8() !== MAP_VERSION) throw new Malformed('unknown cluster map version')
  const clusterId = asHexId(readName(reader))
  const epoch = reader.varint()
  const clusterVersion = reader.varint()
  const settings = readSettings(reader)
  const firstReplicas = reader.varint()
  const nextReplica = reader.varint()
  const nodes = readNodes(reader)
  const names = nodes.map((node) => node.id)
  const unlisted = readCount(reader, NODES_MAX)
  for (let i = 0; i < unlisted; i++) names.push(readName(reader))
  const groups = readCount(reader, GROUPS_MAX)
  const placements: Placement[] = []
  let previous = -1
  for (let i = 0; i < groups; i++) {
    const placement = readPlacement(reader, names)
    if (placement.group <= previous) throw new Malformed('groups out of order')
    previous = placement.group
    placements.push(placement)
  }
  return {
    map: {
      clusterId,
      epoch,
      clusterVersion,
      settings,
      nodes,
      placements,
      firstReplicas,
      nextReplica
    },
    names
  }
}

function readSettings(reader: ByteReader): ClusterSettings {
  const partitions = reader.varint()
  const replicas = reader.varint()
  if (partitions < 1 || partitions > PARTITIONS_MAX || (partitions & (partitions - 1)) !== 0) {
    throw new Malformed('partitions must be a power of two')
  }
  if (replicas < 1 || replicas > MEMBERS_MAX) throw new Malformed('impossible number of replicas')
  const replaceAfterMs = reader.varint()
  const movesMax = reader.varint()
  const moveBytesPerSecond = reader.varint()
  if (reader.u8() !== HASH['xxh64-0']) throw new Malformed('unknown key hash')
  const moves = { replaceAfterMs, movesMax, moveBytesPerSecond }
  return { partitions, replicas, ...moves, hash: 'xxh64-0' }
}

function readNodes(reader: ByteReader): readonly NodeRecord[] {
  const count = readCount(reader, NODES_MAX)
  const nodes: NodeRecord[] = []
  let previous = ''
  for (let i = 0; i < count; i++) {
    const node = readNode(reader)
    if (node.id <= previous) throw new Malformed('nodes out of order')
    previous = node.id
    nodes.push(node)
  }
  return nodes
}

function readPlacement(reader: ByteReader, names: readonly NodeId[]): Placement {
  const group = reader.varint()
  if (group >= GROUPS_MAX) throw new Malformed('group number too large')
  const count = readCount(reader, MEMBERS_MAX)
  const members: Member[] = []
  for (let i = 0; i < count; i++) {
    const replica = reader.varint()
    const index = reader.varint()
    if (replica === 0) throw new Malformed('replica 0 in a placement')
    members.push({ replica, node: nameAt(names, Math.floor(index / 2)), voter: index % 2 === 1 })
  }
  checkMembers(members)
  return { group, members }
}

/** Throws Malformed if no group can have them. */
export function checkMembers(members: readonly Member[]): void {
  if (new Set(members.map((member) => member.replica)).size !== members.length) {
    throw new Malformed('a replica twice in a placement')
  }
  // They begin as the configuration of the group.
  if (!members.some((member) => member.voter)) throw new Malformed('a placement with no voter')
}

/** What no reader would take must not be written: it could never be read again. */
function writeText(writer: ByteWriter, text: string, bytesMax: number): void {
  const bytes = utf8(text)
  assert(bytes.length <= bytesMax, `${bytes.length} bytes where ${bytesMax} may stand`)
  writer.bytes(bytes)
}

/** A number of things that follow. Throws Malformed. */
export function readCount(reader: ByteReader, max: number): number {
  const count = reader.varint()
  if (count > max) throw new Malformed(`${count} where at most ${max} may stand`)
  return count
}

function readName(reader: ByteReader): string {
  const name = reader.text(ID_BYTES_MAX)
  if (name === '') throw new Malformed('empty name')
  return name
}

function nameAt(names: readonly NodeId[], index: number): NodeId {
  const name = names[index]
  if (name === undefined) throw new Malformed('no node at that place')
  return name
}
