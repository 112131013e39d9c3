import { assert } from '../platform/assert.ts'
import { type Balance, readBalance, writeBalance } from './balance.ts'
import { ByteReader, ByteWriter, Malformed, utf8 } from './bytes.ts'
import { type Corrected, readCorrections, writeCorrections } from './dates.ts'
import type { ClusterId, GroupId, LogId, NodeId, ReplicaId, StoreId } from './ids.ts'
import type { PLACEMENT_MODES, SETTING_BOUNDS } from './limits.ts'
import { asHexId } from './msgpack.ts'
import { readWeight, readZones, writeWeight, writeZones } from './preferences.ts'

/**
 * - `draining`: the node's replicas move to other nodes, and it gets no new ones.
 * - `removing`: like `draining`, but the node is removed once it is empty.
 * - `down`: the node was unreachable for `replaceAfterMs`, so its replicas are being replaced.
 * - `removed`: the node has left the cluster and cannot rejoin with its data directory.
 */
export type NodeState = 'joining' | 'up' | 'draining' | 'down' | 'removed' | 'removing'

export interface NodeRecord {
  readonly id: NodeId
  readonly storeId: StoreId
  /** libp2p multiaddrs without the /p2p suffix. */
  readonly addresses: readonly string[]
  /** The advertised address of the HTTP API; empty if there is none. */
  readonly http: string
  /** The failure domain; may be empty. */
  readonly zone: string
  /** With `--processes`: the node id of this machine's first process. Unset for that process. */
  readonly machine?: NodeId | undefined
  readonly state: NodeState
  /** The capacity relative to other nodes, unless it is 1. Only the map has it, not the node. */
  readonly weight?: number | undefined
}

export interface Member {
  readonly replica: ReplicaId
  readonly node: NodeId
  /** False for a learner, which receives the log but does not count towards a quorum. */
  readonly voter: boolean
}

export type PlacementMode = (typeof PLACEMENT_MODES)[number]

/** Partitions and hash are fixed when the cluster is formed. */
export interface ClusterSettings {
  /** A power of two. */
  readonly partitions: number
  /** The replication factor. Partitions have fewer replicas while there are too few nodes. */
  readonly replicas: number
  /** The replicas of a node are replaced after it has been unreachable for this long. */
  readonly replaceAfterMs: number
  /** How many groups may change their members at the same time. */
  readonly movesMax: number
  /** Limits each node's snapshot traffic, so that moves leave bandwidth for requests. */
  readonly moveBytesPerSecond: number
  /** The least number of Raft logs that the partitions share. Read it with `logsWanted`. */
  readonly logs?: number | undefined
  /** The data at which a log is split. Read it with `splitBytesOf`. */
  readonly splitBytes?: number | undefined
  /** Read these with `historyMsOf` and `historyBytesOf`. */
  readonly historyMs?: number | undefined
  readonly historyBytes?: number | undefined
  /** The zones whose replicas lead if they can. Never empty. */
  readonly leaderZones?: readonly string[] | undefined
  /** Read it with `placementModeOf`. */
  readonly placement?: PlacementMode | undefined
  /** Whether the nodes beyond a whole number of sets stay empty. */
  readonly spares?: boolean | undefined
  /** Names the key hash and its seed; see base/protocol/partitioning.ts. */
  readonly hash: 'xxh64-0'
}

/** The numbers that an operator can change in a running cluster. */
export type SettingName = keyof typeof SETTING_BOUNDS

export interface Placement {
  readonly group: GroupId
  /**
   * The target members, the preferred leader first. In the bootstrap map they are also the initial
   * members. Later, the actual members are in the group's Raft configuration.
   */
  readonly members: readonly Member[]
  /** The first voters of the partition's own log, if a split has created it. */
  readonly initialMembers?: readonly Member[] | undefined
  /** Set if the partition is a guest in the log of this group, whose members it then repeats. */
  readonly log?: LogId | undefined
  /** Set while the partition's own log is being split from `log`, or merged into `log`. */
  readonly change?: PendingLogChange | undefined
  /** The data of the partition's own log, in the unit of `splitSizeOf`. */
  readonly size?: number | undefined
}

export interface PendingLogChange {
  readonly type: 'split' | 'merge'
  readonly log: LogId
  /** The epoch of the map that began the change. */
  readonly epoch: number
}

/** The nodes on which some partitions should end up. */
export interface Destination {
  readonly nodes: readonly NodeId[]
  readonly groups: readonly GroupId[]
}

/** Tells a partition whether it follows the current settings of the history. */
export interface HistoryVersion {
  /** The number of changes of those settings. */
  readonly version: number
  /** The version that turned the history on, or 0 while it is off. */
  readonly since: number
}

interface HistoryVersions extends HistoryVersion {
  /** The version that last turned the history off, or 0. Each node then erases deleted values. */
  readonly lastOff: number
}

/** The state of the system group. Every node and client caches a copy. */
export interface ClusterMap extends Corrected {
  readonly clusterId: ClusterId
  /** Grows with every change of the map. */
  readonly epoch: number
  /** The protocol version in use. Nodes must not write formats of any later version. */
  readonly clusterVersion: number
  readonly settings: ClusterSettings
  /** Sorted by id. */
  readonly nodes: readonly NodeRecord[]
  /** One per group, the system group's first. */
  readonly placements: readonly Placement[]
  /** The planner's target, until the placements have reached it. Never empty. */
  readonly destinations?: readonly Destination[] | undefined
  /** Set from an operator's request until the planner has recorded new destinations. */
  readonly wantsRegrouping?: true | undefined
  readonly balance?: Balance | undefined
  /** The cluster time of the last backup of all keys. */
  readonly lastBackupAt?: number | undefined
  /** Present, like both settings of the history, once either of them has been set. */
  readonly history?: HistoryVersions | undefined
  /** Replicas up to this id were created at bootstrap; all others joined later. */
  readonly firstReplicas: ReplicaId
  readonly nextReplica: ReplicaId
  /** The encoded users and roles (access/policy.ts). It is secret, so clients do not get it. */
  readonly policy?: Uint8Array | undefined
}

export const NODES_MAX = 10_000
export const GROUPS_MAX = 100_001
export const MEMBERS_MAX = 32
export const ADDRESSES_MAX = 32
export const ID_BYTES_MAX = 128
export const ADDRESS_BYTES_MAX = 512
const NAME_BYTES_MAX = 256
const PARTITIONS_MAX = GROUPS_MAX - 1

const NODE_VERSION = 1
const MAP_VERSION = 2
/** The format of a map that ends with the users and roles. It needs cluster version 2. */
const POLICY_MAP_VERSION = 3
/** The format of a map with shared logs. It needs cluster version 3. */
const LOGS_MAP_VERSION = 4
/** The format of a map with leader zones or weights. It needs cluster version 3. */
const PREFERENCES_MAP_VERSION = 5
/** The format of a map with sets of nodes or destinations. It needs cluster version 4. */
const SETS_MAP_VERSION = 6
/** The format of a map with corrections of the clocks. It needs cluster version 5. */
const CLOCK_MAP_VERSION = 7
/** The format of a map with `balance`. It needs cluster version 5. */
const BALANCE_MAP_VERSION = 8
const SET_FLAGS = {
  sets: 1,
  spares: 2,
  wantsRegrouping: 4,
  splitBytes: 8,
  lastBackupAt: 16,
  history: 32,
  all: 63
} as const
const CHANGE_TYPES = [undefined, 'split', 'merge'] as const
/** A flag in the byte of the change type. */
const HAS_INITIAL_MEMBERS = 4
const HASH = { 'xxh64-0': 1 } as const
/** The longest zone name that leaves room for a machine id, which is encoded in the same field. */
export const MACHINE_ZONE_BYTES_MAX = 200

const STATE = { joining: 1, up: 2, draining: 3, down: 4, removed: 5, removing: 6 } as const
const STATES = new Map<number, NodeState>(
  (Object.keys(STATE) as NodeState[]).map((state) => [STATE[state], state])
)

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
 * The machine follows a NUL in the zone text, so that clients of version 1 can read the record.
 */
export function encodeNodeRecord(node: NodeRecord): Uint8Array {
  const writer = new ByteWriter(256)
  writeNode(writer, node)
  return writer.finish()
}

export function decodeNodeRecord(bytes: Uint8Array): NodeRecord {
  const reader = new ByteReader(bytes)
  const node = readNode(reader)
  reader.end()
  return node
}

/**
 * Layout: version u8 · clusterId · epoch, clusterVersion · settings (partitions, replicas,
 * replaceAfterMs, movesMax, moveBytesPerSecond, hash u8) · firstReplicas, nextReplica · count,
 * nodes · count, unlisted node ids · count, placements.
 * A placement is group · count, members. A member is replica · 2 * node index + (1 if voter). Node
 * indexes count the nodes, then the unlisted ids; they keep 4,096 placements at 40 KiB.
 * Version 3 ends with the policy. Version 4 goes on with `writeLogs`; its policy may be empty.
 * Version 5 goes on with `writePreferences`, version 6 with `writeSets`, version 7 with
 * `writeCorrections`, and version 8 with `writeBalance`.
 */
export function encodeClusterMap(map: ClusterMap): Uint8Array {
  const writer = new ByteWriter(1024)
  writeMap(writer, map)
  return writer.finish()
}

export function decodeClusterMap(bytes: Uint8Array): ClusterMap {
  const reader = new ByteReader(bytes)
  const { map } = readMap(reader)
  reader.end()
  return map
}

function writeNode(writer: ByteWriter, node: NodeRecord): void {
  assert(
    node.addresses.length <= ADDRESSES_MAX,
    `the node has too many addresses; the maximum is ${ADDRESSES_MAX}`
  )
  writer.u8(NODE_VERSION)
  writeText(writer, node.id, ID_BYTES_MAX)
  writeText(writer, node.storeId, ID_BYTES_MAX)
  writer.u8(STATE[node.state])
  writeText(writer, node.http, ADDRESS_BYTES_MAX)
  const machine = node.machine === undefined ? '' : `\0${node.machine}`
  writeText(writer, node.zone + machine, NAME_BYTES_MAX)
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
  const [zone = '', ...rest] = reader.text(NAME_BYTES_MAX).split('\0')
  const machine = rest.length === 0 ? {} : { machine: rest.join('\0') }
  const addresses = reader.list(ADDRESSES_MAX, () => reader.text(ADDRESS_BYTES_MAX))
  return { id, storeId, addresses, http, zone, ...machine, state }
}

/** The index of each node id in an encoded map. */
type NodeIndexes = ReadonlyMap<NodeId, number>

export function writeMap(writer: ByteWriter, map: ClusterMap): NodeIndexes {
  const { nodes, placements, settings } = map
  assert(
    nodes.length <= NODES_MAX && placements.length <= GROUPS_MAX,
    'the cluster map has too many nodes or groups'
  )
  const version = formatOf(map)
  writer.u8(version)
  writer.text(map.clusterId).varint(map.epoch).varint(map.clusterVersion)
  writer.varint(settings.partitions).varint(settings.replicas)
  writer.varint(settings.replaceAfterMs).varint(settings.movesMax)
  writer.varint(settings.moveBytesPerSecond).u8(HASH[settings.hash])
  writer.varint(map.firstReplicas).varint(map.nextReplica).varint(nodes.length)
  const nodeIndexes = new Map<NodeId, number>()
  for (const node of nodes) {
    nodeIndexes.set(node.id, nodeIndexes.size)
    writeNode(writer, node)
  }
  assert(nodeIndexes.size === nodes.length, 'the cluster map lists a node twice')
  const unlisted = indexUnlistedNodes(nodeIndexes, placements)
  writer.varint(unlisted.length)
  for (const name of unlisted) writer.text(name)
  writer.varint(placements.length)
  for (const placement of placements) writePlacement(writer, placement, nodeIndexes)
  if (version >= POLICY_MAP_VERSION) writer.bytes(map.policy ?? new Uint8Array(0))
  if (version >= LOGS_MAP_VERSION) writeLogs(writer, map, nodeIndexes)
  if (version >= PREFERENCES_MAP_VERSION) writePreferences(writer, map)
  if (version >= SETS_MAP_VERSION) writeSets(writer, map)
  if (version >= CLOCK_MAP_VERSION) writeCorrections(writer, map)
  if (map.balance !== undefined) writeBalance(writer, map.balance)
  return nodeIndexes
}

/** The oldest format that can hold `map`. */
function formatOf(map: ClusterMap): number {
  if (map.balance !== undefined) return BALANCE_MAP_VERSION
  if (map.clockCorrections !== undefined) return CLOCK_MAP_VERSION
  if (setFlagsOf(map) !== 0 || map.destinations !== undefined) return SETS_MAP_VERSION
  if (hasPreferences(map)) return PREFERENCES_MAP_VERSION
  if (map.settings.logs !== undefined || map.placements.some(hasLogFields)) return LOGS_MAP_VERSION
  return map.policy === undefined ? MAP_VERSION : POLICY_MAP_VERSION
}

const hasLogFields = ({ log, change, size, initialMembers }: Placement): boolean =>
  (log ?? change ?? size ?? initialMembers) !== undefined

/**
 * Layout: `logs` or 0 · for each placement: log or 0, size or 0, change type u8 (log, epoch),
 * (count, initial members).
 */
function writeLogs(
  writer: ByteWriter,
  { settings, placements }: ClusterMap,
  nodes: NodeIndexes
): void {
  writer.varint(settings.logs ?? 0)
  for (const { log = 0, size = 0, change, initialMembers } of placements) {
    const tag = CHANGE_TYPES.indexOf(change?.type) | (initialMembers ? HAS_INITIAL_MEMBERS : 0)
    writer.varint(log).varint(size).u8(tag)
    if (change !== undefined) writer.varint(change.log).varint(change.epoch)
    if (initialMembers !== undefined) writeMembers(writer, initialMembers, nodes)
  }
}

function readLogs(reader: ByteReader, map: ClusterMap, names: readonly NodeId[]): ClusterMap {
  const logs = reader.varint()
  const placements = map.placements.map((placement): Placement => {
    const [log, size, tag] = [reader.varint(), reader.varint(), reader.u8()]
    const typeIndex = tag & ~HAS_INITIAL_MEMBERS
    if (typeIndex >= CHANGE_TYPES.length) throw new Malformed('unknown type of log change')
    const type = CHANGE_TYPES[typeIndex]
    const change = type && { type, log: reader.varint(), epoch: reader.varint() }
    return {
      ...placement,
      ...(tag !== typeIndex && { initialMembers: readMembers(reader, names) }),
      ...(log > 0 && { log }),
      ...(change && { change }),
      ...(size > 0 && { size })
    }
  })
  return { ...map, placements, settings: { ...map.settings, ...(logs > 0 && { logs }) } }
}

/** Whether an operator has set leader zones or weights. */
export const hasPreferences = ({ settings, nodes }: ClusterMap): boolean =>
  settings.leaderZones !== undefined || nodes.some(({ weight }) => weight !== undefined)

/** Layout: count, leader zones · the weight of each node in hundredths. */
function writePreferences(writer: ByteWriter, { settings, nodes }: ClusterMap): void {
  writeZones(writer, settings.leaderZones ?? [])
  for (const { weight = 1 } of nodes) writeWeight(writer, weight)
}

function readPreferences(reader: ByteReader, map: ClusterMap): ClusterMap {
  const leaderZones = readZones(reader)
  const nodes = map.nodes.map((node) => {
    const weight = readWeight(reader)
    return weight === 1 ? node : { ...node, weight }
  })
  const settings = leaderZones.length === 0 ? map.settings : { ...map.settings, leaderZones }
  return { ...map, nodes, settings }
}

const setFlagsOf = ({ settings, wantsRegrouping, lastBackupAt, history }: ClusterMap): number =>
  (settings.placement === 'sets' ? SET_FLAGS.sets : 0) |
  (settings.spares ? SET_FLAGS.spares : 0) |
  (settings.splitBytes ? SET_FLAGS.splitBytes : 0) |
  (lastBackupAt ? SET_FLAGS.lastBackupAt : 0) |
  (history ? SET_FLAGS.history : 0) |
  (wantsRegrouping ? SET_FLAGS.wantsRegrouping : 0)

/**
 * Layout: flags u8 · destinations · (splitBytes) · (historyMs, historyBytes, version, since,
 * lastOff) · (lastBackupAt).
 */
function writeSets(writer: ByteWriter, map: ClusterMap): void {
  writeDestinations(writer.u8(setFlagsOf(map)), map.destinations ?? [])
  if (map.settings.splitBytes) writer.varint(map.settings.splitBytes)
  if (map.history) {
    writer.varint(map.settings.historyMs ?? 0).varint(map.settings.historyBytes ?? 0)
    writer.varint(map.history.version).varint(map.history.since).varint(map.history.lastOff)
  }
  if (map.lastBackupAt) writer.varint(map.lastBackupAt)
}

function readSets(reader: ByteReader, map: ClusterMap): ClusterMap {
  const flags = reader.flags(SET_FLAGS.all)
  const has = (flag: keyof typeof SET_FLAGS): boolean => (flags & SET_FLAGS[flag]) !== 0
  const destinations = readDestinations(reader)
  return {
    ...map,
    settings: {
      ...map.settings,
      ...(has('sets') && { placement: 'sets' }),
      ...(has('spares') && { spares: true }),
      ...(has('splitBytes') && { splitBytes: reader.varint() }),
      ...(has('history') && { historyMs: reader.varint(), historyBytes: reader.varint() })
    },
    ...(has('history') && {
      history: { version: reader.varint(), since: reader.varint(), lastOff: reader.varint() }
    }),
    ...(has('lastBackupAt') && { lastBackupAt: reader.varint() }),
    ...(destinations.length > 0 && { destinations }),
    ...(has('wantsRegrouping') && { wantsRegrouping: true })
  }
}

/** Layout: count, node ids · count, destinations (count, node indexes · count, groups). */
export function writeDestinations(writer: ByteWriter, destinations: readonly Destination[]): void {
  const names = [...new Set(destinations.flatMap(({ nodes }) => nodes))]
  const indexes = new Map(names.map((name, index) => [name, index]))
  writer.varint(names.length)
  for (const name of names) writer.text(name)
  writer.varint(destinations.length)
  for (const { nodes, groups } of destinations) {
    writer.varint(nodes.length)
    for (const node of nodes) writer.varint(indexes.get(node) ?? 0)
    writer.varint(groups.length)
    for (const group of groups) writer.varint(group)
  }
}

export function readDestinations(reader: ByteReader): readonly Destination[] {
  const names = reader.list(NODES_MAX, readName)
  return reader.list(GROUPS_MAX, () => ({
    nodes: reader.list(MEMBERS_MAX, () => nameAt(names, reader.varint())),
    groups: reader.list(GROUPS_MAX, () => reader.varint())
  }))
}

export function writePlacement(
  writer: ByteWriter,
  { group, members }: Placement,
  nodes: NodeIndexes
): void {
  assert(members.length <= MEMBERS_MAX, `group ${group} has more than ${MEMBERS_MAX} members`)
  writeMembers(writer.varint(group), members, nodes)
}

function writeMembers(writer: ByteWriter, members: readonly Member[], nodes: NodeIndexes): void {
  writer.varint(members.length)
  for (const { replica, node, voter } of members) {
    writer.varint(replica).varint((nodes.get(node) ?? 0) * 2 + (voter ? 1 : 0))
  }
}

function indexUnlistedNodes(
  nodeIndexes: Map<NodeId, number>,
  placements: readonly Placement[]
): readonly NodeId[] {
  const unlisted: NodeId[] = []
  for (const { members, initialMembers = [] } of placements) {
    for (const { node } of [...members, ...initialMembers]) {
      if (nodeIndexes.has(node)) continue
      nodeIndexes.set(node, nodeIndexes.size)
      unlisted.push(node)
    }
  }
  return unlisted
}

export function readMap(reader: ByteReader): { map: ClusterMap; names: readonly NodeId[] } {
  const version = reader.u8()
  if (version < MAP_VERSION || version > BALANCE_MAP_VERSION)
    throw new Malformed('unknown cluster map version')
  const clusterId = asHexId(readName(reader))
  const epoch = reader.varint()
  const clusterVersion = reader.varint()
  const settings = readSettings(reader)
  const firstReplicas = reader.varint()
  const nextReplica = reader.varint()
  const nodes = readNodes(reader)
  const names = nodes.map((node) => node.id)
  const unlisted = reader.count(NODES_MAX)
  for (let i = 0; i < unlisted; i++) names.push(readName(reader))
  const groups = reader.count(GROUPS_MAX)
  const placements: Placement[] = []
  let previous = -1
  for (let i = 0; i < groups; i++) {
    const placement = readPlacement(reader, names)
    if (placement.group <= previous)
      throw new Malformed('the cluster map has its groups out of order')
    previous = placement.group
    placements.push(placement)
  }
  const policy = version === MAP_VERSION ? [] : reader.bytes()
  const hasPolicy = version === POLICY_MAP_VERSION || policy.length > 0
  let map: ClusterMap = {
    clusterId,
    epoch,
    clusterVersion,
    settings,
    nodes,
    placements,
    firstReplicas,
    nextReplica,
    ...(hasPolicy && { policy: new Uint8Array(policy) })
  }
  if (version >= LOGS_MAP_VERSION) map = readLogs(reader, map, names)
  if (version >= PREFERENCES_MAP_VERSION) map = readPreferences(reader, map)
  if (version >= SETS_MAP_VERSION) map = readSets(reader, map)
  if (version >= CLOCK_MAP_VERSION) map = { ...map, ...readCorrections(reader) }
  if (version >= BALANCE_MAP_VERSION)
    map = { ...map, balance: readBalance(reader, settings.partitions) }
  return { map, names }
}

function readSettings(reader: ByteReader): ClusterSettings {
  const partitions = reader.varint()
  const replicas = reader.varint()
  if (partitions < 1 || partitions > PARTITIONS_MAX || (partitions & (partitions - 1)) !== 0) {
    throw new Malformed(`the number of partitions must be a power of two, got ${partitions}`)
  }
  if (replicas < 1 || replicas > MEMBERS_MAX)
    throw new Malformed(`invalid number of replicas: ${replicas}`)
  const replaceAfterMs = reader.varint()
  const movesMax = reader.varint()
  const moveBytesPerSecond = reader.varint()
  if (reader.u8() !== HASH['xxh64-0']) throw new Malformed('the cluster uses an unknown key hash')
  const moves = { replaceAfterMs, movesMax, moveBytesPerSecond }
  return { partitions, replicas, ...moves, hash: 'xxh64-0' }
}

function readNodes(reader: ByteReader): readonly NodeRecord[] {
  const count = reader.count(NODES_MAX)
  const nodes: NodeRecord[] = []
  let previous = ''
  for (let i = 0; i < count; i++) {
    const node = readNode(reader)
    if (node.id <= previous) throw new Malformed('the cluster map has its nodes out of order')
    previous = node.id
    nodes.push(node)
  }
  return nodes
}

export function readPlacement(reader: ByteReader, names: readonly NodeId[]): Placement {
  const group = reader.varint()
  if (group >= GROUPS_MAX) throw new Malformed(`group id ${group} is too large`)
  return { group, members: readMembers(reader, names) }
}

function readMembers(reader: ByteReader, names: readonly NodeId[]): readonly Member[] {
  const count = reader.count(MEMBERS_MAX)
  const members: Member[] = []
  for (let i = 0; i < count; i++) {
    const replica = reader.varint()
    const index = reader.varint()
    if (replica === 0) throw new Malformed('a placement contains the invalid replica 0')
    members.push({ replica, node: nameAt(names, Math.floor(index / 2)), voter: index % 2 === 1 })
  }
  checkMembers(members)
  return members
}

/** Throws Malformed unless `members` form a valid Raft configuration. */
export function checkMembers(members: readonly Member[]): void {
  if (new Set(members.map((member) => member.replica)).size !== members.length) {
    throw new Malformed('a placement lists a replica twice')
  }
  if (!members.some((member) => member.voter)) throw new Malformed('a placement has no voter')
}

/** Writes `text` and asserts the decoder's size limit, so that the map can be read back. */
function writeText(writer: ByteWriter, text: string, bytesMax: number): void {
  const bytes = utf8(text)
  assert(bytes.length <= bytesMax, `a field has ${bytes.length} bytes; the maximum is ${bytesMax}`)
  writer.bytes(bytes)
}

function readName(reader: ByteReader): string {
  const name = reader.text(ID_BYTES_MAX)
  if (name === '') throw new Malformed('an id in the cluster map is empty')
  return name
}

export function nameAt(names: readonly NodeId[], index: number): NodeId {
  const name = names[index]
  if (name === undefined) throw new Malformed(`the cluster map has no node at index ${index}`)
  return name
}
