import { assert, panic } from '../../platform/assert.ts'
import { ByteReader, ByteWriter, Malformed, utf8 } from '../bytes.ts'
import {
  checked,
  choice,
  constant,
  converted,
  type Layout,
  layout,
  list,
  pair,
  text,
  type ValueOf,
  varint,
  within
} from '../encoding/layout.ts'
import { asHexId } from '../encoding/msgpack.ts'
import { flagsByte, ifBit, mark, struct, versionByte } from '../encoding/struct.ts'
import { CLOCK_CORRECTIONS, type Corrected } from '../history/dates.ts'
import type { ClusterId, GroupId, LogId, NodeId, ReplicaId, StoreId } from '../ids.ts'
import { SETTINGS_BY_NAME } from '../settings/by-name.ts'
import { encodedByName, type SettingField, type SettingValues } from '../settings/table.ts'
import { type Balance, balanceLayout } from './balance.ts'
import { WEIGHT, ZONES } from './preferences.ts'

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

type AlwaysStored = 'replicas' | 'replaceAfterMs' | 'movesMax' | 'moveBytesPerSecond'

/** The stored settings; `settingOf` reads the others too. Partitions and hash never change. */
export type ClusterSettings = Pick<SettingValues, AlwaysStored> & {
  readonly [F in Exclude<SettingField, AlwaysStored | 'balance'>]?: SettingValues[F] | undefined
} & {
  /** A power of two. */
  readonly partitions: number
  /** Names the key hash and its seed; see base/protocol/keys/partitioning.ts. */
  readonly hash: 'xxh64-0'
}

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

/**
 * Formats 3 to 8 each append a part to the one before. Format 9 has the settings that are encoded
 * by name, and then a whole map of an earlier format.
 */
const FORMAT = {
  first: 2,
  policy: 3,
  logs: 4,
  preferences: 5,
  sets: 6,
  clock: 7,
  balance: 8,
  byName: 9
} as const
const CHANGE_TYPES = [undefined, 'split', 'merge'] as const
/** A flag in the byte of the change type. */
const HAS_INITIAL_MEMBERS = 4
/** The longest zone name that leaves room for a machine id, which is encoded in the same field. */
export const MACHINE_ZONE_BYTES_MAX = 200

export function isNodeRecord({ id, storeId, addresses, http, zone }: NodeRecord): boolean {
  const fits = (field: string, max: number, min = 0): boolean => {
    const { length } = utf8(field)
    return length >= min && length <= max
  }
  return (
    fits(id, ID_BYTES_MAX, 1) &&
    fits(storeId, ID_BYTES_MAX, 1) &&
    addresses.length <= ADDRESSES_MAX &&
    addresses.every((address) => fits(address, ADDRESS_BYTES_MAX, 1)) &&
    fits(http, ADDRESS_BYTES_MAX) &&
    fits(zone, NAME_BYTES_MAX)
  )
}

/** Asserts a limit of the reader when writing, so that the map can be read back. */
function limited<T>(inner: Layout<T>, max: number, lengthOf: (value: T) => number, unit: string) {
  const write: Layout<T>['write'] = (writer, value) => {
    const length = lengthOf(value)
    if (length > max) panic(`${length} ${unit} are too many for a field; the maximum is ${max}`)
    inner.write(writer, value)
  }
  return layout({ ...inner, write })
}

const limitedText = (max: number) => limited(text(max), max, (value) => utf8(value).length, 'bytes')

export const limitedList = <T>(max: number, item: Layout<T>) =>
  limited(list(max, item), max, ({ length }) => length, 'items')

/** A list that is strictly sorted by `keyOf`. */
function sorted<T>(
  max: number,
  item: Layout<T>,
  keyOf: (item: T) => string | number,
  what: string
) {
  const read = (reader: ByteReader): readonly T[] => {
    let last: T | undefined
    const isEarly = (next: T): boolean => last !== undefined && keyOf(next) <= keyOf(last)
    return reader.list(max, () => {
      const next = item.read(reader)
      if (isEarly(next)) throw new Malformed(`the cluster map has its ${what} out of order`)
      last = next
      return next
    })
  }
  return layout({ ...limitedList(max, item), read })
}

/** One of `values`, as a byte with its position from 1 on. */
const numbered = <const T>(values: readonly T[], unknown: string) =>
  checked(
    choice([undefined, ...values], unknown),
    (value) => value === undefined && unknown
  ) as Layout<T>

const NAME = checked(
  limitedText(ID_BYTES_MAX),
  (name) => name === '' && 'an id in the cluster map is empty'
)
const NAMES = list(NODES_MAX, NAME)

/** The machine follows a NUL in the zone text. */
const ZONE_AND_MACHINE = converted(
  limitedText(NAME_BYTES_MAX),
  (both): Pick<NodeRecord, 'zone' | 'machine'> => {
    const [zone = '', ...rest] = both.split('\0')
    return rest.length === 0 ? { zone } : { zone, machine: rest.join('\0') }
  },
  ({ zone, machine }) => (machine === undefined ? zone : `${zone}\0${machine}`)
)

const NODE = struct(
  versionByte(1, () => 'unknown node record version'),
  {
    id: NAME,
    storeId: NAME,
    state: numbered(
      ['joining', 'up', 'draining', 'down', 'removed', 'removing'],
      'unknown node state'
    ),
    http: limitedText(ADDRESS_BYTES_MAX)
  },
  ZONE_AND_MACHINE,
  { addresses: limitedList(ADDRESSES_MAX, limitedText(ADDRESS_BYTES_MAX)) }
)

export const encodeNodeRecord = (node: NodeRecord): Uint8Array => NODE.encode(node)
export const decodeNodeRecord = (bytes: Uint8Array): NodeRecord => NODE.decode(bytes)

const SHAPE = checked(
  struct({ partitions: varint, replicas: varint }),
  ({ partitions, replicas }) => {
    if (partitions < 1 || partitions > PARTITIONS_MAX || (partitions & (partitions - 1)) !== 0)
      return `the number of partitions must be a power of two, got ${partitions}`
    return (replicas < 1 || replicas > MEMBERS_MAX) && `invalid number of replicas: ${replicas}`
  }
)

const HEAD = struct({
  clusterId: converted(NAME, asHexId, (id) => id),
  epoch: varint,
  clusterVersion: varint,
  settings: struct(SHAPE, {
    replaceAfterMs: varint,
    movesMax: varint,
    moveBytesPerSecond: varint,
    hash: numbered(['xxh64-0'], 'the cluster uses an unknown key hash')
  }),
  firstReplicas: varint,
  nextReplica: varint,
  nodes: sorted(NODES_MAX, NODE, ({ id }) => id, 'nodes')
})

/** The index of each node id in an encoded map. */
export const indexesOf = (names: readonly NodeId[]): ReadonlyMap<NodeId, number> =>
  new Map(names.map((name, at) => [name, at]))

/** A member is replica · 2 * node index + (1 if voter). That keeps 4,096 placements at 40 KiB. */
function membersOn(names: readonly NodeId[]): Layout<readonly Member[]> {
  const indexes = indexesOf(names)
  const member = converted(
    checked(
      pair(varint, varint),
      ([replica]) => replica === 0 && 'a placement contains the invalid replica 0'
    ),
    ([replica, at]) => ({ replica, node: nameAt(names, Math.floor(at / 2)), voter: at % 2 === 1 }),
    ({ replica, node, voter }) => [replica, (indexes.get(node) ?? 0) * 2 + (voter ? 1 : 0)] as const
  )
  return checked(limitedList(MEMBERS_MAX, member), checkMembers)
}

const GROUP = within(varint, [0, GROUPS_MAX - 1], (group) => `group id ${group} is too large`)

export const placementOn = (names: readonly NodeId[]) =>
  struct({ group: GROUP, members: membersOn(names) })

const placementsOn = (names: readonly NodeId[]) =>
  sorted(GROUPS_MAX, placementOn(names), ({ group }) => group, 'groups')

/** A node, as its index in `names`. */
export function nodeOn(names: readonly NodeId[]): Layout<NodeId> {
  const indexes = indexesOf(names)
  return converted(
    varint,
    (at) => nameAt(names, at),
    (name) => indexes.get(name) ?? 0
  )
}

const destinationsOn = (names: readonly NodeId[]): Layout<readonly Destination[]> =>
  list(
    GROUPS_MAX,
    struct({ nodes: list(MEMBERS_MAX, nodeOn(names)), groups: list(GROUPS_MAX, varint) })
  )

const namesIn = (destinations: readonly Destination[]) => [
  ...new Set(destinations.flatMap(({ nodes }) => nodes))
]

/** The ids of the nodes, and then the destinations with indexes into those. */
export const DESTINATIONS = layout<readonly Destination[]>({
  size: (all) => NAMES.size(namesIn(all)) + destinationsOn([]).size(all),
  write(writer, all) {
    NAMES.write(writer, namesIn(all))
    destinationsOn(namesIn(all)).write(writer, all)
  },
  read: (reader) => destinationsOn(NAMES.read(reader)).read(reader)
})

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

/**
 * Layout: format u8 · HEAD · the ids of other nodes that placements name · placements · the parts
 * of later formats. Node indexes count the nodes, and then those ids. Returns all in that order.
 */
export function writeMap(writer: ByteWriter, map: ClusterMap): readonly NodeId[] {
  const { nodes, placements } = map
  const byName = encodedByName(map.settings)
  if (byName !== undefined) SETTINGS_BY_NAME.write(writer.u8(FORMAT.byName), byName)
  const format = formatOf(map)
  HEAD.write(writer.u8(format), map)
  const ids = new Set(nodes.map(({ id }) => id))
  assert(ids.size === nodes.length, 'the cluster map lists a node twice')
  for (const { members, initialMembers = [] } of placements)
    for (const { node } of [...members, ...initialMembers]) ids.add(node)
  const names = [...ids]
  NAMES.write(writer, names.slice(nodes.length))
  placementsOn(names).write(writer, placements)
  if (format >= FORMAT.policy) writer.bytes(map.policy ?? new Uint8Array(0))
  if (format >= FORMAT.logs) writeLogs(writer, map, membersOn(names))
  if (format >= FORMAT.preferences) writePreferences(writer, map)
  if (format >= FORMAT.sets) SETS.write(writer, setsOf(map))
  if (format >= FORMAT.clock) CLOCK_CORRECTIONS.write(writer, map.clockCorrections ?? [])
  if (map.balance !== undefined) balanceLayout(map.settings.partitions).write(writer, map.balance)
  return names
}

export function readMap(reader: ByteReader): { map: ClusterMap; names: readonly NodeId[] } {
  let format = reader.u8()
  const byName = format === FORMAT.byName && SETTINGS_BY_NAME.read(reader)
  if (byName) format = reader.u8()
  if (format < FORMAT.first || format > FORMAT.balance)
    throw new Malformed('unknown cluster map version')
  const head = HEAD.read(reader)
  const names = [...head.nodes.map(({ id }) => id), ...NAMES.read(reader)]
  const placements = placementsOn(names).read(reader)
  let map: ClusterMap = { ...head, settings: { ...byName, ...head.settings }, placements }
  const policy = format >= FORMAT.policy ? reader.bytes() : []
  if (format === FORMAT.policy || policy.length > 0)
    map = { ...map, policy: new Uint8Array(policy) }
  if (format >= FORMAT.logs) map = readLogs(reader, map, membersOn(names))
  if (format >= FORMAT.preferences) map = readPreferences(reader, map)
  if (format >= FORMAT.sets) map = withSets(map, SETS.read(reader))
  const clockCorrections = format >= FORMAT.clock ? CLOCK_CORRECTIONS.read(reader) : []
  if (clockCorrections.length > 0) map = { ...map, clockCorrections }
  if (format >= FORMAT.balance)
    map = { ...map, balance: balanceLayout(map.settings.partitions).read(reader) }
  return { map, names }
}

/** The oldest format that can hold `map`, apart from the settings that are encoded by name. */
function formatOf(map: ClusterMap): number {
  if (map.balance !== undefined) return FORMAT.balance
  if (map.clockCorrections !== undefined) return FORMAT.clock
  if (Object.values(setsOf(map)).some(Boolean)) return FORMAT.sets
  if (hasPreferences(map)) return FORMAT.preferences
  if (map.settings.logs !== undefined || map.placements.some(hasLogFields)) return FORMAT.logs
  return map.policy === undefined ? FORMAT.first : FORMAT.policy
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
  members: Layout<readonly Member[]>
): void {
  writer.varint(settings.logs ?? 0)
  for (const { log = 0, size = 0, change, initialMembers } of placements) {
    const tag = CHANGE_TYPES.indexOf(change?.type) | (initialMembers ? HAS_INITIAL_MEMBERS : 0)
    writer.varint(log).varint(size).u8(tag)
    if (change !== undefined) writer.varint(change.log).varint(change.epoch)
    if (initialMembers !== undefined) members.write(writer, initialMembers)
  }
}

function readLogs(
  reader: ByteReader,
  map: ClusterMap,
  members: Layout<readonly Member[]>
): ClusterMap {
  const logs = reader.varint()
  const placements = map.placements.map((placement): Placement => {
    const [log, size, tag] = [reader.varint(), reader.varint(), reader.u8()]
    const typeIndex = tag & ~HAS_INITIAL_MEMBERS
    if (typeIndex >= CHANGE_TYPES.length) throw new Malformed('unknown type of log change')
    const type = CHANGE_TYPES[typeIndex]
    const change = type && { type, log: reader.varint(), epoch: reader.varint() }
    return {
      ...placement,
      ...(tag !== typeIndex && { initialMembers: members.read(reader) }),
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
  ZONES.write(writer, settings.leaderZones ?? [])
  for (const { weight = 1 } of nodes) WEIGHT.write(writer, weight)
}

function readPreferences(reader: ByteReader, map: ClusterMap): ClusterMap {
  const leaderZones = ZONES.read(reader)
  const nodes = map.nodes.map((node) => {
    const weight = WEIGHT.read(reader)
    return weight === 1 ? node : { ...node, weight }
  })
  const settings = leaderZones.length === 0 ? map.settings : { ...map.settings, leaderZones }
  return { ...map, nodes, settings }
}

const SETS = struct(flagsByte(), {
  placement: ifBit(1, constant('sets')),
  spares: ifBit(2, mark),
  wantsRegrouping: ifBit(4, constant(true)),
  destinations: converted(
    DESTINATIONS,
    (all) => (all.length > 0 ? all : undefined),
    (all) => all ?? []
  ),
  splitBytes: ifBit(8, varint),
  historyMs: ifBit(32, varint),
  historyBytes: ifBit(32, varint),
  history: ifBit(32, struct({ version: varint, since: varint, lastOff: varint })),
  lastBackupAt: ifBit(16, varint)
})

function setsOf(map: ClusterMap): ValueOf<typeof SETS> {
  const { placement, spares, splitBytes, historyMs = 0, historyBytes = 0 } = map.settings
  const { wantsRegrouping, destinations, history, lastBackupAt } = map
  return {
    ...{ spares, splitBytes, wantsRegrouping, destinations, lastBackupAt },
    ...(placement === 'sets' && { placement }),
    ...(history && { history, historyMs, historyBytes })
  }
}

function withSets(map: ClusterMap, sets: ValueOf<typeof SETS>): ClusterMap {
  const { wantsRegrouping, destinations, history, lastBackupAt, ...settings } = sets
  const fields = Object.entries({ wantsRegrouping, destinations, history, lastBackupAt })
  const present = Object.fromEntries(fields.filter(([, value]) => value !== undefined))
  return { ...map, ...present, settings: { ...map.settings, ...settings } }
}

/** Throws Malformed unless `members` form a valid Raft configuration. */
export function checkMembers(members: readonly Member[]): undefined {
  if (new Set(members.map((member) => member.replica)).size !== members.length) {
    throw new Malformed('a placement lists a replica twice')
  }
  if (!members.some((member) => member.voter)) throw new Malformed('a placement has no voter')
}

export function nameAt(names: readonly NodeId[], index: number): NodeId {
  const name = names[index]
  if (name === undefined) throw new Malformed(`the cluster map has no node at index ${index}`)
  return name
}
