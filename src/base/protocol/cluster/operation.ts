import { ByteReader, ByteWriter } from '../bytes.ts'
import {
  boolean,
  bytes,
  checked,
  converted,
  figure,
  type Layout,
  list,
  pair,
  signed,
  text,
  type ValueOf,
  varint,
  within
} from '../encoding/layout.ts'
import { struct } from '../encoding/struct.ts'
import { type UnionOf, union, variant } from '../encoding/union.ts'
import type { NodeId } from '../ids.ts'
import { SET_CODEC } from '../settings/change-codec.ts'
import { GROUPS } from './log-change.ts'
import { DESTINATIONS, GROUPS_MAX, ID_BYTES_MAX, MEMBERS_MAX } from './map.ts'
import { WEIGHT } from './preferences.ts'
import { type ClusterView, decodeClusterView, encodeClusterView } from './view.ts'

const NODE = checked(
  text(ID_BYTES_MAX),
  (id) => id === '' && 'a cluster change has an empty node id'
)

const targetOn = (node: Layout<NodeId>) => struct({ group: varint, nodes: list(MEMBERS_MAX, node) })

/** The nodes that should hold a group, the preferred leader first. */
export type PlacementTarget = ValueOf<ReturnType<typeof targetOn>>

const OPERATOR_CHANGES = {
  /** Moves all replicas off the node. */
  drain: variant(1, { node: NODE }),
  /** Cancels a drain or a removal. */
  undrain: variant(2, { node: NODE }),
  remove: variant(3, { node: NODE }),
  set: SET_CODEC,
  /** Enables the formats of `version`, which every node must support. */
  upgrade: variant(9, { version: varint }),
  /** An encoded change of users or roles; see access/policy-change.ts. */
  policy: variant(10, { change: bytes() }),
  /** Sets the capacity of the node relative to the others. */
  weight: variant(16, { node: NODE, weight: WEIGHT }),
  /** Asks for the fewest sets of nodes, however many replicas that copies. */
  regroup: variant(18),
  /** A backup of all keys is complete. `time` is the cluster time of its moment. */
  'record-backup': variant(20, { time: varint }),
  /** Balances now: by the `work` of each partition, or by size if that list is empty. */
  balance: variant(23, { work: list(GROUPS_MAX, figure) })
}

/** A change requested by an operator. It is refused if too few nodes would remain. */
export type OperatorChange = UnionOf<typeof OPERATOR_CHANGES>

const SPLIT = struct({ log: varint, parts: list(GROUPS_MAX, GROUPS) })
const MERGE = struct({ log: varint, into: varint })

/** Creates a log for each of `parts`, with partitions of `log`. The first partition hosts it. */
export type Split = ValueOf<typeof SPLIT>
export type Merge = ValueOf<typeof MERGE>

const epoch = varint

const PLACEMENT_CHANGES = {
  /** After a long outage. */
  'mark-down': variant(5, { epoch, node: NODE }),
  /** Once the node has no replicas. */
  'mark-removed': variant(6, { epoch, node: NODE }),
  place: variant(7, { epoch, targets: list(GROUPS_MAX, targetOn(NODE)) }),
  /** Replaces the damaged replica of `group` with a new one on the same node. */
  renew: variant(8, { epoch, node: NODE, group: varint }),
  'begin-log-changes': variant(11, {
    epoch,
    splits: list(GROUPS_MAX, SPLIT),
    merges: list(GROUPS_MAX, MERGE)
  }),
  'set-destinations': variant(19, { epoch, destinations: DESTINATIONS }),
  /** The same for a layout by size or load; see `Balance.plannedFor`. */
  'set-weighed-destinations': variant(24, {
    epoch,
    plannedFor: varint,
    destinations: DESTINATIONS
  }),
  'correct-clock': variant(21, { epoch, at: varint, offsetMs: signed })
}

/** A decision of the placement driver. It is refused unless the map is still at `epoch`. */
export type PlacementChange = UnionOf<typeof PLACEMENT_CHANGES>

const LOG_REPORTS = {
  /** The changes of `logs` that began at `epoch` have ended, with or without a merge. */
  'end-log-changes': variant(12, { epoch, isMerged: boolean, logs: GROUPS }),
  'log-size': variant(13, { log: varint, size: varint }),
  /** Groups with their bytes. */
  'partition-sizes': variant(25, { sizes: list(GROUPS_MAX, pair(varint, figure)) })
}

/** What the leader of a log has to tell the system group. It holds for any map. */
export type LogReport = UnionOf<typeof LOG_REPORTS>

export type ClusterChange = OperatorChange | PlacementChange | LogReport

const CHANGES = { ...OPERATOR_CHANGES, ...PLACEMENT_CHANGES, ...LOG_REPORTS }

/** Valid only in the system group. */
export const CLUSTER_CODEC = variant(33, {
  change: union('type', CHANGES, () => 'unknown type of cluster change')
})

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

export const isOperatorChange = (change: ClusterChange): change is OperatorChange =>
  change.type in OPERATOR_CHANGES

/** The moves name their nodes by their indexes in the map. */
const waitingIn = ({ map }: ClusterView) => {
  const ids = map.nodes.map(({ id }) => id)
  const index = within(
    varint,
    [0, ids.length - 1],
    () => 'a waiting move has an invalid node index'
  )
  const indexes = new Map(ids.map((id, at) => [id, at]))
  const node = converted(
    index,
    (at) => ids[at] as NodeId,
    (id) => indexes.get(id) ?? ids.length
  )
  return list(GROUPS_MAX, targetOn(node))
}

/** Layout: stage u8 · view · waiting moves. */
export function encodePlacementStatus({
  view,
  waiting,
  isSettled,
  isConfirmed
}: PlacementStatus): Uint8Array {
  const unsettled = isConfirmed ? STAGE.confirmed : STAGE.unknown
  const writer = new ByteWriter(1024)
  writer.u8(isSettled ? STAGE.settled : unsettled).bytes(encodeClusterView(view))
  waitingIn(view).write(writer, waiting)
  return writer.finish()
}

export function decodePlacementStatus(input: Uint8Array): PlacementStatus {
  const reader = new ByteReader(input)
  const stage = reader.u8()
  const view = decodeClusterView(reader.bytes())
  const waiting = waitingIn(view).read(reader)
  reader.end()
  const isSettled = stage === STAGE.settled
  return { view, waiting, isSettled, ...(stage === STAGE.confirmed && { isConfirmed: true }) }
}
