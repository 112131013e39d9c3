import { ByteReader, ByteWriter, Malformed } from '../bytes.ts'
import { converted, figure, list, varint } from '../encoding/layout.ts'
import { struct } from '../encoding/struct.ts'
import { type Failure, failure } from '../errors.ts'
import { loadsOn } from '../health/load.ts'
import { encodeHealthReport, type HealthReport } from '../health/report.ts'
import { readViewHealth } from '../health/view-health.ts'
import type { GroupId, NodeId } from '../ids.ts'
import type { NodeLoad } from '../inspection/api.ts'
import {
  type ClusterMap,
  GROUPS_MAX,
  indexesOf,
  limitedList,
  type Member,
  NODES_MAX,
  nameAt,
  nodeOn,
  placementOn,
  readMap,
  writeMap
} from './map.ts'

/** A group whose members are being changed to match the map. */
export interface GroupMove {
  readonly group: GroupId
  readonly members: readonly Member[]
  /** Snapshot bytes sent so far in transfers that are still in progress. */
  readonly sentBytes: number
}

/** The cluster map and the cluster's status as one node sees it. The status may be outdated. */
export interface ClusterView {
  readonly map: ClusterMap
  /** Indexed by group. An empty id means that no leader is known. */
  readonly leaders: readonly NodeId[]
  /** Nodes that the reporting node reaches neither directly nor through another, or that stop. */
  readonly unreachable: readonly NodeId[]
  /** Nodes that last reported the disk level `low` or `full`. */
  readonly low: readonly NodeId[]
  readonly full: readonly NodeId[]
  /** The moves in progress, as last reported by the leaders of the groups. */
  readonly moving: readonly GroupMove[]
  /** The number of moves that have not started, as reported by the system group's leader. */
  readonly waiting: number
  /** The protocol version of each node that the reporting node is linked to. */
  readonly versions?: ReadonlyMap<NodeId, number> | undefined
  /** The latest report of each reachable node. */
  readonly reports?: ReadonlyMap<NodeId, HealthReport> | undefined
  /** A node knows only its own load. */
  readonly loads?: ReadonlyMap<NodeId, NodeLoad> | undefined
  /** The wall clocks minus cluster time, if that is not the offset that the map has recorded. */
  readonly unrecordedOffsetMs?: number | undefined
  /**
   * Set if the receiver lacks permission to see the status. The view then has only routing data.
   */
  readonly refusal?: Failure | undefined
}

/** The node to ask about a group: its leader or another replica. Empty if none is reachable. */
export function nodeToAsk(
  { placements }: ClusterMap,
  group: GroupId,
  leader: NodeId,
  isReachable: (node: NodeId) => boolean
): NodeId {
  if (leader !== '' && isReachable(leader)) return leader
  // The oldest replica is the least likely to be waiting for its first snapshot.
  const members = placements[group]?.members.toSorted((a, b) => a.replica - b.replica)
  return members?.find(({ node }) => isReachable(node))?.node ?? ''
}

const REFUSAL_CODES = [undefined, 'unauthenticated', 'forbidden'] as const
const VIEW_VERSION = 4

/** It names the nodes by their indexes in `names`. */
function statusOn(names: readonly NodeId[]) {
  const indexes = indexesOf(names)
  // A leader that is not in the map has no known address, so it is sent as unknown.
  const leader = converted(
    varint,
    (number) => (number === 0 ? '' : nameAt(names, number - 1)),
    (node) => (indexes.get(node) ?? -1) + 1
  )
  const nodes = limitedList(NODES_MAX, nodeOn(names))
  return struct({
    leaders: limitedList(GROUPS_MAX, leader),
    unreachable: nodes,
    low: nodes,
    full: nodes,
    moving: list(GROUPS_MAX, struct(placementOn(names), { sentBytes: figure })),
    waiting: figure
  })
}

/**
 * Layout: version u8 · map · the status of `statusOn`.
 * Then the version of each node (0 if unknown), and a refusal (code u8, message), or the code 0,
 * the reports, the loads and unrecordedOffsetMs.
 * The receiver ignores any further bytes.
 */
export function encodeClusterView(view: ClusterView): Uint8Array {
  const writer = new ByteWriter(1024)
  writer.u8(VIEW_VERSION)
  const names = writeMap(writer, view.map)
  const named = new Set(names)
  const isNamed = (node: NodeId): boolean => named.has(node)
  statusOn(names).write(writer, {
    ...view,
    unreachable: view.unreachable.filter(isNamed),
    low: view.low.filter(isNamed),
    full: view.full.filter(isNamed),
    // Omit moves to nodes that this map does not list. The group leader that reported such a move
    // may have a newer map.
    moving: view.moving.filter(({ members }) => members.every(({ node }) => isNamed(node)))
  })
  for (const { id } of view.map.nodes) writer.varint(view.versions?.get(id) ?? 0)
  const { refusal, reports, loads, unrecordedOffsetMs } = view
  if (refusal !== undefined)
    writer.u8(refusal.code === 'unauthenticated' ? 1 : 2).text(refusal.message)
  else if (reports !== undefined) {
    writeReports(writer.u8(0), view.map, reports)
    if (loads !== undefined) {
      loadsOn(names).write(writer, new Map([...loads].filter(([node]) => isNamed(node))))
      if (unrecordedOffsetMs !== undefined) writer.signed(unrecordedOffsetMs)
    }
  }
  return writer.finish()
}

export function decodeClusterView(bytes: Uint8Array): ClusterView {
  const reader = new ByteReader(bytes)
  if (reader.u8() !== VIEW_VERSION) throw new Malformed('unknown cluster view version')
  const { map, names } = readMap(reader)
  const view = { map, ...statusOn(names).read(reader) }
  const versions = readVersions(reader, map)
  if (reader.remaining === 0) return { ...view, versions }
  const tag = reader.u8()
  if (tag === 0) return { ...view, versions, ...readViewHealth(reader, map, names) }
  const code = REFUSAL_CODES[tag]
  return { ...view, versions, ...(code && { refusal: failure(code, reader.text()) }) }
}

function writeReports(
  writer: ByteWriter,
  map: ClusterMap,
  reports: ReadonlyMap<NodeId, HealthReport>
): void {
  for (const { id } of map.nodes) {
    const report = reports.get(id)
    writer.bytes(report === undefined ? new Uint8Array(0) : encodeHealthReport(report))
  }
}

function readVersions(reader: ByteReader, map: ClusterMap): ReadonlyMap<NodeId, number> {
  const versions = map.nodes.map(({ id }) => [id, reader.varint()] as const)
  return new Map(versions.filter(([, version]) => version > 0))
}

/** The moves to new nodes that `later` begins, as they are before their first step. */
export function movesBetween(earlier: ClusterMap, later: ClusterMap): readonly GroupMove[] {
  if (earlier.epoch >= later.epoch) return []
  const placed = new Map(later.placements.map(({ group, members }) => [group, members]))
  return earlier.placements.flatMap(({ group, members }) => {
    const isNew = ({ node }: Member): boolean => !members.some((one) => one.node === node)
    return placed.get(group)?.some(isNew) ? { group, members, sentBytes: 0 } : []
  })
}
