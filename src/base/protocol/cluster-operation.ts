import { unreachable } from '../platform/assert.ts'
import type { BalanceMode } from './balance.ts'
import { ByteReader, ByteWriter, Malformed } from './bytes.ts'
import {
  type Destination,
  GROUPS_MAX,
  ID_BYTES_MAX,
  MEMBERS_MAX,
  type PlacementMode,
  readDestinations,
  type SettingName,
  writeDestinations
} from './cluster-map.ts'
import { type ClusterView, decodeClusterView, encodeClusterView } from './cluster-view.ts'
import type { ClockCorrection } from './dates.ts'
import type { GroupId, LogId, NodeId } from './ids.ts'
import { BALANCE_MODES, PLACEMENT_MODES } from './limits.ts'
import { GROUPS } from './log-change.ts'
import type { Codec } from './operation-codec.ts'
import { readWeight, readZones, writeWeight, writeZones } from './preferences.ts'

/** The nodes that should hold a group, the preferred leader first. */
export interface PlacementTarget {
  readonly group: GroupId
  readonly nodes: readonly NodeId[]
}

export type NewSettings = { readonly [Name in SettingName]?: number } & {
  /** With none, every zone leads. */
  readonly leaderZones?: readonly string[]
  readonly placement?: PlacementMode
  readonly spares?: boolean
  readonly balance?: BalanceMode
}

/** A change requested by an operator. It is refused if too few nodes would remain. */
export type OperatorChange =
  /** `drain` moves all replicas off the node. `undrain` cancels a drain or a removal. */
  | { readonly type: 'drain' | 'undrain' | 'remove'; readonly node: NodeId }
  /** Sets the capacity of the node relative to the others. */
  | { readonly type: 'weight'; readonly node: NodeId; readonly weight: number }
  /** Changes all given settings atomically. */
  | { readonly type: 'set'; readonly settings: NewSettings }
  /** Asks for the fewest sets of nodes, however many replicas that copies. */
  | { readonly type: 'regroup' }
  /** Balances now: by the `work` of each partition, or by size if that list is empty. */
  | { readonly type: 'balance'; readonly work: readonly number[] }
  /** Enables the formats of `version`, which every node must support. */
  | { readonly type: 'upgrade'; readonly version: number }
  /** A backup of all keys is complete. `time` is the cluster time of its moment. */
  | { readonly type: 'record-backup'; readonly time: number }
  /** An encoded change of users or roles; see access/policy-change.ts. */
  | { readonly type: 'policy'; readonly change: Uint8Array }

/** Creates a log for each of `parts`, with partitions of `log`. The first partition hosts it. */
export interface Split {
  readonly log: LogId
  readonly parts: readonly (readonly GroupId[])[]
}

export interface Merge {
  readonly log: LogId
  readonly into: GroupId
}

/** A decision of the placement driver. It is refused unless the map is still at `epoch`. */
export type PlacementChange = { readonly epoch: number } & (
  | { readonly type: 'place'; readonly targets: readonly PlacementTarget[] }
  | { readonly type: 'set-destinations'; readonly destinations: readonly Destination[] }
  /** The same for a layout by size or load; see `Balance.plannedFor`. */
  | {
      readonly type: 'set-weighed-destinations'
      readonly destinations: readonly Destination[]
      readonly plannedFor: number
    }
  /** Marks a node as down after a long outage, or as removed once it has no replicas. */
  | { readonly type: 'mark-down' | 'mark-removed'; readonly node: NodeId }
  | ({ readonly type: 'correct-clock' } & ClockCorrection)
  /** Replaces the damaged replica of `group` with a new one on the same node. */
  | { readonly type: 'renew'; readonly node: NodeId; readonly group: GroupId }
  | {
      readonly type: 'begin-log-changes'
      readonly splits: readonly Split[]
      readonly merges: readonly Merge[]
    }
)

/** What the leader of a log has to tell the system group. It holds for any map. */
export type LogReport =
  /** The changes of `logs` that began at `epoch` have ended, with or without a merge. */
  | {
      readonly type: 'end-log-changes'
      readonly epoch: number
      readonly logs: readonly LogId[]
      readonly isMerged: boolean
    }
  | { readonly type: 'log-size'; readonly log: LogId; readonly size: number }
  | {
      readonly type: 'partition-sizes'
      readonly sizes: readonly (readonly [group: GroupId, bytes: number])[]
    }

export type ClusterChange = OperatorChange | PlacementChange | LogReport

/** Valid only in the system group. */
export interface ClusterOperation {
  readonly type: 'change-cluster'
  readonly change: ClusterChange
}

const CHANGE = {
  drain: 1,
  undrain: 2,
  remove: 3,
  set: 4,
  'mark-down': 5,
  'mark-removed': 6,
  place: 7,
  renew: 8,
  upgrade: 9,
  policy: 10,
  'begin-log-changes': 11,
  'end-log-changes': 12,
  'log-size': 13,
  weight: 16,
  regroup: 18,
  'set-destinations': 19,
  'record-backup': 20,
  'correct-clock': 21,
  balance: 23,
  'set-weighed-destinations': 24,
  'partition-sizes': 25
} as const
/** The tag of a `set` that has `logs` after the other settings. */
const SET_WITH_LOGS = 14
/** The tag of a `set` that has the leader zones after `logs`. */
const SET_WITH_ZONES = 15
/** The tag of a `set` that goes on with the settings of version 4, and optional zones. */
const SET_OF_VERSION_4 = 17
/** The tag of a `set` that has `balance`, and then a whole `set` with the other settings. */
const SET_WITH_BALANCE = 22
const SET_TAGS: readonly number[] = [CHANGE.set, SET_WITH_LOGS, SET_WITH_ZONES, SET_OF_VERSION_4]
const PLACEMENTS = [undefined, ...PLACEMENT_MODES] as const
const SPARES = [undefined, false, true] as const
/** The order is part of the encoding and must not change. */
const SETTINGS: readonly SettingName[] = [
  'replicas',
  'replaceAfterMs',
  'movesMax',
  'moveBytesPerSecond'
]
const VERSION_4_NUMBERS = ['splitBytes', 'historyMs', 'historyBytes'] as const
type ChangeType = ClusterChange['type']
const TYPES = new Map<number, ChangeType>(
  (Object.keys(CHANGE) as ChangeType[]).map((type) => [CHANGE[type], type])
)

/** The cluster and its planned moves, as seen by the leader of the system group. */
export interface PlacementStatus {
  readonly view: ClusterView
  /** The moves that have not started yet. */
  readonly waiting: readonly PlacementTarget[]
  /** Every group has exactly the members that the map assigns to it. */
  readonly isSettled: boolean
  /** If not settled: every leader has reported on this map, so `view.moving` is complete. */
  readonly isConfirmed?: boolean
}

const STAGE = { unknown: 0, settled: 1, confirmed: 2 } as const
const CONFIRMED_SINCE = 4

export function isOperatorChange(change: ClusterChange): change is OperatorChange {
  const { type } = change
  const later = ['upgrade', 'policy', 'weight', 'regroup', 'record-backup', 'balance']
  return later.includes(type) || CHANGE[type] <= CHANGE.set
}

export const CLUSTER_CODEC: Codec<ClusterOperation> = {
  tags: [33],
  size: clusterOperationSize,
  write: writeClusterOperation,
  read: readClusterOperation
}

function clusterOperationSize({ change }: ClusterOperation): number {
  if (change.type === 'policy') return change.change.length + 8
  if (change.type !== 'place') return 160
  return change.targets.reduce((sum, { nodes }) => sum + 8 + 64 * nodes.length, 16)
}

/**
 * Layout: change tag u8 · epoch (if the change has one) · fields. A setting
 * is encoded as its value + 1, or as 0 if it is unchanged.
 */
function writeClusterOperation(writer: ByteWriter, { change }: ClusterOperation): void {
  if (change.type === 'set') return writeSettings(writer, change.settings)
  writer.u8(CHANGE[change.type])
  if ('epoch' in change) writer.varint(change.epoch)
  if (change.type === 'set-destinations') {
    writeDestinations(writer, change.destinations)
  } else if (change.type === 'set-weighed-destinations') {
    writeDestinations(writer.varint(change.plannedFor), change.destinations)
  } else if (change.type === 'balance') {
    writer.varint(change.work.length)
    for (const work of change.work) writer.figure(work)
  } else if (change.type === 'partition-sizes') {
    writer.varint(change.sizes.length)
    for (const [group, bytes] of change.sizes) writer.varint(group).figure(bytes)
  } else if (change.type === 'begin-log-changes') {
    writer.varint(change.splits.length)
    for (const { log, parts } of change.splits) {
      writer.varint(log).varint(parts.length)
      for (const part of parts) GROUPS.write(writer, part)
    }
    writer.varint(change.merges.length)
    for (const { log, into } of change.merges) writer.varint(log).varint(into)
  } else if (change.type === 'end-log-changes') {
    GROUPS.write(writer.u8(change.isMerged ? 1 : 0), change.logs)
  } else if (change.type === 'log-size') {
    writer.varint(change.log).varint(change.size)
  } else if (change.type === 'upgrade') {
    writer.varint(change.version)
  } else if (change.type === 'record-backup') {
    writer.varint(change.time)
  } else if (change.type === 'correct-clock') {
    writer.varint(change.at).signed(change.offsetMs)
  } else if (change.type === 'policy') {
    writer.bytes(change.change)
  } else if (change.type === 'place') {
    writer.varint(change.targets.length)
    for (const { group, nodes } of change.targets) {
      writer.varint(group).varint(nodes.length)
      for (const node of nodes) writer.text(node)
    }
  } else if (change.type !== 'regroup') {
    writer.text(change.node)
    if (change.type === 'renew') writer.varint(change.group)
    if (change.type === 'weight') writeWeight(writer, change.weight)
  }
}

/** Whether `settings` has any that came with cluster version 4. */
export const hasVersion4Settings = (settings: NewSettings): boolean =>
  ([...VERSION_4_NUMBERS, 'placement', 'spares'] as const).some(
    (name) => settings[name] !== undefined
  )

function numbersOfSet(tag: number): readonly SettingName[] {
  if (tag === SET_OF_VERSION_4) return [...SETTINGS, 'logs', ...VERSION_4_NUMBERS]
  return tag === CHANGE.set ? SETTINGS : [...SETTINGS, 'logs']
}

function tagOfSet(settings: NewSettings): number {
  const { logs, leaderZones } = settings
  if (hasVersion4Settings(settings)) return SET_OF_VERSION_4
  if (leaderZones !== undefined) return SET_WITH_ZONES
  return logs === undefined ? CHANGE.set : SET_WITH_LOGS
}

/** Reads the fields after the tag. Throws Malformed. */
function readClusterOperation(reader: ByteReader): ClusterOperation {
  const tag = reader.u8()
  if (tag === SET_WITH_BALANCE || SET_TAGS.includes(tag))
    return { type: 'change-cluster', change: { type: 'set', settings: readSettings(reader, tag) } }
  const type = TYPES.get(tag)
  if (type === undefined) throw new Malformed('unknown type of cluster change')
  return { type: 'change-cluster', change: readChange(reader, type) }
}

function readChange(reader: ByteReader, type: ChangeType): ClusterChange {
  switch (type) {
    case 'drain':
    case 'undrain':
    case 'remove':
      return { type, node: readNode(reader) }
    case 'set':
      return { type, settings: readSettings(reader, CHANGE.set) }
    case 'regroup':
      return { type }
    case 'set-destinations':
      return { type, epoch: reader.varint(), destinations: readDestinations(reader) }
    case 'set-weighed-destinations': {
      const [epoch, plannedFor] = [reader.varint(), reader.varint()]
      return { type, epoch, plannedFor, destinations: readDestinations(reader) }
    }
    case 'balance':
      return { type, work: reader.list(GROUPS_MAX, () => reader.varint()) }
    case 'partition-sizes':
      return {
        type,
        sizes: reader.list(GROUPS_MAX, () => [reader.varint(), reader.varint()] as const)
      }
    case 'weight':
      return { type, node: readNode(reader), weight: readWeight(reader) }
    case 'begin-log-changes': {
      const epoch = reader.varint()
      const splits = reader.list(GROUPS_MAX, () => ({
        log: reader.varint(),
        parts: reader.list(GROUPS_MAX, GROUPS.read)
      }))
      const merges = reader.list(GROUPS_MAX, () => ({
        log: reader.varint(),
        into: reader.varint()
      }))
      return { type, epoch, splits, merges }
    }
    case 'end-log-changes':
      return {
        type,
        epoch: reader.varint(),
        isMerged: reader.flags(1) === 1,
        logs: GROUPS.read(reader)
      }
    case 'log-size':
      return { type, log: reader.varint(), size: reader.varint() }
    case 'upgrade':
      return { type, version: reader.varint() }
    case 'record-backup':
      return { type, time: reader.varint() }
    case 'correct-clock':
      return { type, epoch: reader.varint(), at: reader.varint(), offsetMs: reader.signed() }
    case 'policy':
      return { type, change: reader.bytes() }
    case 'mark-down':
    case 'mark-removed':
      return { type, epoch: reader.varint(), node: readNode(reader) }
    case 'renew':
      return { type, epoch: reader.varint(), node: readNode(reader), group: reader.varint() }
    case 'place':
      return { type, epoch: reader.varint(), targets: readTargets(reader) }
    default:
      return unreachable(type)
  }
}

function writeSettings(writer: ByteWriter, settings: NewSettings): void {
  const { placement, spares, leaderZones, balance } = settings
  if (balance !== undefined) writer.u8(SET_WITH_BALANCE).u8(BALANCE_MODES.indexOf(balance))
  const tag = tagOfSet(settings)
  writer.u8(tag)
  for (const name of numbersOfSet(tag)) writer.varint((settings[name] ?? -1) + 1)
  if (tag === SET_OF_VERSION_4)
    writer
      .u8(PLACEMENTS.indexOf(placement))
      .u8(SPARES.indexOf(spares))
      .u8(leaderZones ? 1 : 0)
  if (leaderZones !== undefined) writeZones(writer, leaderZones)
}

function readSettings(reader: ByteReader, tag: number): NewSettings {
  if (tag === SET_WITH_BALANCE) {
    const [balance, next] = [readChoice(reader, BALANCE_MODES), reader.u8()]
    if (!SET_TAGS.includes(next)) throw new Malformed('unknown type of cluster settings')
    return { ...readSettings(reader, next), balance }
  }
  const values = numbersOfSet(tag).map((name) => [name, reader.varint() - 1] as const)
  const numbers = Object.fromEntries(values.filter(([, value]) => value >= 0))
  if (tag === SET_WITH_ZONES) return { ...numbers, leaderZones: readZones(reader) }
  if (tag !== SET_OF_VERSION_4) return numbers
  const [placement, spares] = [readChoice(reader, PLACEMENTS), readChoice(reader, SPARES)]
  const settings = {
    ...numbers,
    ...(placement !== undefined && { placement }),
    ...(spares !== undefined && { spares }),
    ...(reader.flags(1) === 1 && { leaderZones: readZones(reader) })
  }
  // An older node cannot read this tag, and only those settings make it wait for the upgrade.
  if (!hasVersion4Settings(settings)) throw new Malformed('a change has no setting of version 4')
  return settings
}

function readChoice<T>(reader: ByteReader, choices: readonly T[]): T {
  const index = reader.u8()
  if (index >= choices.length) throw new Malformed('unknown value of a cluster setting')
  return choices[index] as T
}

function readTargets(reader: ByteReader): readonly PlacementTarget[] {
  const targets: PlacementTarget[] = []
  const count = reader.count(GROUPS_MAX)
  for (let i = 0; i < count; i++) {
    const group = reader.varint()
    const nodes: NodeId[] = []
    for (let left = reader.count(MEMBERS_MAX); left > 0; left--) nodes.push(readNode(reader))
    targets.push({ group, nodes })
  }
  return targets
}

function readNode(reader: ByteReader): NodeId {
  const node = reader.text(ID_BYTES_MAX)
  if (node === '') throw new Malformed('a cluster change has an empty node id')
  return node
}

/**
 * Layout: stage u8 · view · count, waiting moves (group · count, node indexes). `reader` is the
 * receiver's protocol version.
 */
export function encodePlacementStatus(
  { view, waiting, isSettled, isConfirmed }: PlacementStatus,
  reader = 1
): Uint8Array {
  const unsettled = isConfirmed && reader >= CONFIRMED_SINCE ? STAGE.confirmed : STAGE.unknown
  const nodeIndexes = new Map(view.map.nodes.map(({ id }, index) => [id, index]))
  const writer = new ByteWriter(1024)
  writer
    .u8(isSettled ? STAGE.settled : unsettled)
    .bytes(encodeClusterView(view, reader))
    .varint(waiting.length)
  for (const { group, nodes } of waiting) {
    writer.varint(group).varint(nodes.length)
    for (const node of nodes) writer.varint(nodeIndexes.get(node) ?? nodeIndexes.size)
  }
  return writer.finish()
}

export function decodePlacementStatus(bytes: Uint8Array): PlacementStatus {
  const reader = new ByteReader(bytes)
  const stage = reader.u8()
  const view = decodeClusterView(reader.bytes())
  const waiting: PlacementTarget[] = []
  for (let left = reader.count(GROUPS_MAX); left > 0; left--) {
    const group = reader.varint()
    const nodes = reader.list(MEMBERS_MAX, () => {
      const node = view.map.nodes[reader.varint()]
      if (node === undefined) throw new Malformed('a waiting move has an invalid node index')
      return node.id
    })
    waiting.push({ group, nodes })
  }
  reader.end()
  const isSettled = stage === STAGE.settled
  return { view, waiting, isSettled, ...(stage === STAGE.confirmed && { isConfirmed: true }) }
}
