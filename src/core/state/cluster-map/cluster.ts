import { assert, unreachable } from '../../../base/platform/assert.ts'
import { unlessMalformed } from '../../../base/protocol/bytes.ts'
import { changingLogs, placementOf } from '../../../base/protocol/cluster/log-placement.ts'
import {
  type ClusterMap,
  decodeClusterMap,
  decodeNodeRecord,
  encodeClusterMap,
  type Member,
  NODES_MAX,
  type NodeRecord,
  type NodeState,
  type Placement
} from '../../../base/protocol/cluster/map.ts'
import {
  type ClusterChange,
  isOperatorChange,
  type PlacementTarget
} from '../../../base/protocol/cluster/operation.ts'
import type { Operation } from '../../../base/protocol/commands/command.ts'
import type { Result } from '../../../base/protocol/commands/result.ts'
import { withCorrection } from '../../../base/protocol/history/dates.ts'
import type { GroupId, NodeId } from '../../../base/protocol/ids.ts'
import {
  type NewSettings,
  rowsOf,
  type SettingField
} from '../../../base/protocol/settings/table.ts'
import { hashItem, type ItemHash, type MultisetHash } from '../rows/multiset-hash.ts'
import { CLUSTER_MAP_KEY } from '../rows/row-keys.ts'
import type { Table } from '../rows/rows.ts'
import {
  changeBalanceMode,
  requestBalance,
  setPartitionSizes,
  withPlannedFor
} from './cluster-balance.ts'
import { beginLogChanges, endLogChanges, setLogSize, withMembersOfHosts } from './cluster-logs.ts'
import {
  changePlacementMode,
  requestRegrouping,
  setDestinations,
  withoutReachedDestinations
} from './cluster-target.ts'
import { withNextHistoryVersion } from './history-settings.ts'
import { applyPolicyChange } from './policy.ts'

// The texts of rejections are part of the data format. Sessions store them and the state digest
// covers them, so replicas of different versions would diverge if one were reworded.

type SystemOperation = Extract<Operation, { type: 'register-node' | 'change-cluster' }>

const MAP_BYTES_MAX = 4 * 1024 * 1024
/** Backups are recorded at most this often, because all nodes and clients fetch each new map. */
const BACKUP_INTERVAL_MS_MIN = 60_000
const DONE: Result = { type: 'done' }

type NodeChange = 'drain' | 'undrain' | 'remove' | 'mark-down' | 'mark-removed'

/** The state that each change moves a node to. A node not in a `from` state is left unchanged. */
const TRANSITIONS: Readonly<Record<NodeChange, { from: readonly NodeState[]; to: NodeState }>> = {
  drain: { from: ['joining', 'up', 'down', 'removing'], to: 'draining' },
  undrain: { from: ['draining', 'removing'], to: 'up' },
  remove: { from: ['joining', 'up', 'down', 'draining'], to: 'removing' },
  'mark-down': { from: ['joining', 'up'], to: 'down' },
  'mark-removed': { from: ['removing'], to: 'removed' }
}

/** The cluster map in the system group's state. */
export class ClusterMapState {
  readonly #table: Table
  readonly #hash: MultisetHash
  #map: ClusterMap | undefined
  /** The map's current contribution to the state hash. */
  #mapHash: ItemHash | undefined

  /** `hash` is the state hash, and must already cover the rows in `table`. */
  constructor(table: Table, hash: MultisetHash) {
    this.#table = table
    this.#hash = hash
    const stored = table.get(CLUSTER_MAP_KEY)
    if (stored === undefined) return
    this.#map = decodeClusterMap(stored)
    this.#mapHash = hashItem(CLUSTER_MAP_KEY, stored, 0)
  }

  /** Returns the same object until the map changes. */
  get map(): ClusterMap | undefined {
    return this.#map
  }

  put(map: ClusterMap): void {
    const bytes = encodeClusterMap(map)
    if (this.#mapHash !== undefined) this.#hash.remove(this.#mapHash)
    this.#mapHash = hashItem(CLUSTER_MAP_KEY, bytes, 0)
    this.#hash.add(this.#mapHash)
    this.#table.set(CLUSTER_MAP_KEY, bytes)
    this.#map = map
  }

  run(operation: SystemOperation, now: number): Result {
    if (operation.type === 'register-node') return this.register(operation.node)
    const { change } = operation
    if (change.type !== 'record-backup') return this.change(change)
    // A time in the future would hide that later backups are missing.
    return this.change({ ...change, time: Math.min(change.time, now) })
  }

  /** Admits a new node, or updates the addresses, HTTP endpoint and zone of a known one. */
  register(body: Uint8Array): Result {
    const map = this.#map
    assert(map !== undefined, 'the system group has no cluster map')
    const node = unlessMalformed(() => decodeNodeRecord(body))
    if (node === undefined) return refused('bad_node_record: it cannot be read')
    const known = map.nodes.find((other) => other.id === node.id)
    if (known !== undefined && known.storeId !== node.storeId) {
      return refused(`store_mismatch: node ${node.id} is registered with store ${known.storeId}`)
    }
    if (known?.state === 'removed') {
      return refused(`node_removed: node ${node.id} was removed and must join as a new one`)
    }
    const duplicate = map.nodes.find(
      (other) => other.storeId === node.storeId && other.id !== node.id
    )
    if (duplicate !== undefined) {
      return refused(
        `store_duplicate: node ${duplicate.id} is registered with store ${node.storeId}`
      )
    }
    if (known === undefined) return this.#admit(map, node)
    const { weight } = known
    const updated = { ...node, state: stateAfterRegister(known, node), ...(weight && { weight }) }
    if (!isSame(known, updated)) {
      const nodes = map.nodes.map((other) => (other === known ? updated : other))
      return this.#commit({ ...map, nodes })
    }
    return DONE
  }

  change(change: ClusterChange): Result {
    const map = this.#map
    assert(map !== undefined, 'the system group has no cluster map')
    const changed = applyClusterChange(map, change)
    if (typeof changed === 'string') return refused(changed)
    return changed === map ? DONE : this.#commit(changed)
  }

  #admit(map: ClusterMap, node: NodeRecord): Result {
    if (map.nodes.length >= NODES_MAX) return refused('too_many_nodes: the cluster is full')
    if (node.state !== 'joining' && node.state !== 'up') {
      return refused(`bad_node_record: no node joins as ${node.state}`)
    }
    const nodes = [...map.nodes, node].sort((a, b) => (a.id < b.id ? -1 : 1))
    return this.#commit({ ...map, nodes })
  }

  /** Stores `map` with the next epoch, unless it would no longer fit into one frame. */
  #commit(map: ClusterMap): Result {
    const changed = { ...map, epoch: map.epoch + 1 }
    if (encodeClusterMap(changed).length > MAP_BYTES_MAX) {
      return refused('too_many_nodes: the cluster map would be too large')
    }
    this.put(changed)
    return DONE
  }
}

/** A node's state after it registers again. Registering never cancels a drain or a removal. */
function stateAfterRegister(known: NodeRecord, reported: NodeRecord): NodeRecord['state'] {
  const mayChange = known.state === 'joining' || known.state === 'down'
  return mayChange && (reported.state === 'up' || reported.state === 'joining')
    ? reported.state
    : known.state
}

function isSame(a: NodeRecord, b: NodeRecord): boolean {
  return (
    a.http === b.http &&
    a.zone === b.zone &&
    a.machine === b.machine &&
    a.state === b.state &&
    a.addresses.length === b.addresses.length &&
    a.addresses.every((address, i) => address === b.addresses[i])
  )
}

const refused = (reason: string): Result => ({ type: 'refused', reason })

/** The nodes that may receive new replicas. */
export function candidateNodes(nodes: readonly NodeRecord[]): readonly NodeRecord[] {
  return nodes.filter(({ state }) => state === 'up' || state === 'joining')
}

/**
 * Returns the changed map (`map` itself for a no-op), or a refusal of the form "code: text". The
 * epoch is not incremented here.
 */
export function applyClusterChange(map: ClusterMap, change: ClusterChange): ClusterMap | string {
  if (change.type === 'end-log-changes') return endLogChanges(map, change)
  if (change.type === 'log-size') return setLogSize(map, change)
  if (change.type === 'partition-sizes') return setPartitionSizes(map, change.sizes)
  if (!isOperatorChange(change) && change.epoch !== map.epoch) {
    return `old_epoch: decided by epoch ${change.epoch}, and it is ${map.epoch}`
  }
  switch (change.type) {
    case 'place':
      return applyTargets(map, change.targets)
    case 'begin-log-changes':
      return beginLogChanges(map, change)
    case 'renew':
      return replaceReplica(map, change)
    case 'set':
      return changeSettings(map, change.settings)
    case 'regroup':
      return requestRegrouping(map)
    case 'set-destinations':
      return setDestinations(withPlannedFor(map, 0), change.destinations)
    case 'set-weighed-destinations':
      return setDestinations(withPlannedFor(map, change.plannedFor), change.destinations)
    case 'balance':
      return requestBalance(map, change.work)
    case 'weight':
      return changeWeight(map, change)
    case 'record-backup': {
      const isDue = change.time >= (map.lastBackupAt ?? 0) + BACKUP_INTERVAL_MS_MIN
      return isDue ? { ...map, lastBackupAt: change.time } : map
    }
    case 'correct-clock':
      return withCorrection(map, change)
    case 'policy':
      return applyPolicyChange(map, change.change)
    case 'upgrade':
      // The version never decreases, because the newer formats may be in use.
      return change.version <= map.clusterVersion ? map : { ...map, clusterVersion: change.version }
    case 'drain':
    case 'undrain':
    case 'remove':
    case 'mark-down':
    case 'mark-removed':
      return changeNode(map, change.node, change.type)
    default:
      return unreachable(change)
  }
}

function changeSettings(map: ClusterMap, settings: NewSettings): ClusterMap | string {
  const { leaderZones, balance, placement: _, spares: _spares, ...plain } = settings
  const placed = changePlacementMode(changeBalanceMode(map, balance), settings)
  const changed = typeof placed === 'string' ? placed : storeSettings(placed, plain)
  if (typeof changed === 'string' || leaderZones === undefined) return changed
  return changeLeaderZones(changed, [...new Set(leaderZones)])
}

function changeLeaderZones(map: ClusterMap, zones: readonly string[]): ClusterMap | string {
  const known = map.nodes.filter(({ state }) => state !== 'removed').map(({ zone }) => zone)
  const unknown = zones.find((zone) => zone === '' || !known.includes(zone))
  if (unknown !== undefined) return `bad_setting: no node is in the zone ${JSON.stringify(unknown)}`
  const { leaderZones = [], ...settings } = map.settings
  if (JSON.stringify(zones) === JSON.stringify(leaderZones)) return map
  return { ...map, settings: zones.length === 0 ? settings : { ...settings, leaderZones: zones } }
}

function changeWeight(
  map: ClusterMap,
  { node: id, weight }: { readonly node: NodeId; readonly weight: number }
): ClusterMap | string {
  const node = map.nodes.find((one) => one.id === id)
  if (node === undefined) return `unknown_node: there is no node ${id}`
  if (node.state === 'removed') return `unknown_node: node ${id} was removed`
  const { weight: before = 1, ...unweighted } = node
  if (weight === before) return map
  const changed = weight === 1 ? unweighted : { ...unweighted, weight }
  return { ...map, nodes: map.nodes.map((one) => (one === node ? changed : one)) }
}

function storeSettings(map: ClusterMap, requested: NewSettings): ClusterMap | string {
  const { partitions } = map.settings
  const { logs = 1 } = requested
  if (logs < 1 || logs > partitions)
    return `bad_setting: logs is from 1 to ${partitions}, the number of partitions`
  for (const { field, type, value } of rowsOf(requested)) {
    if (type.isValid(value) && (type.since?.(value) ?? 0) <= map.clusterVersion) continue
    return `bad_setting: ${field} is ${type.range ? `from ${type.range.join(' to ')}` : 'invalid'}`
  }
  const stored: { readonly [F in SettingField]?: unknown } = map.settings
  const isStored = (field: SettingField) =>
    JSON.stringify(requested[field]) === JSON.stringify(stored[field])
  if (rowsOf(requested).every(({ field }) => isStored(field))) return map
  const changed = { ...map, settings: { ...map.settings, ...requested } }
  const setsHistory = (requested.historyMs ?? requested.historyBytes) !== undefined
  return setsHistory ? withNextHistoryVersion(changed) : changed
}

function changeNode(map: ClusterMap, id: NodeId, type: NodeChange): ClusterMap | string {
  const node = map.nodes.find((one) => one.id === id)
  if (node === undefined) return `unknown_node: there is no node ${id}`
  const { from, to } = TRANSITIONS[type]
  if (node.state === 'removed' && (type === 'drain' || type === 'undrain')) {
    return `unknown_node: node ${id} was removed`
  }
  if (!from.includes(node.state)) return map
  const refusal = type === 'undrain' ? undefined : rejectionReason(map, node, type)
  if (refusal !== undefined) return refusal
  return { ...map, nodes: map.nodes.map((one) => (one === node ? { ...node, state: to } : one)) }
}

function rejectionReason(map: ClusterMap, node: NodeRecord, type: NodeChange): string | undefined {
  if (type === 'mark-removed') {
    const holds = map.placements.some(({ members }) => members.some((one) => one.node === node.id))
    return holds ? `still_placed: node ${node.id} is still to keep replicas` : undefined
  }
  const left = candidateNodes(map.nodes).filter((one) => one !== node).length
  const { replicas } = map.settings
  if (left >= replicas) return undefined
  return (
    `too_few_nodes: without node ${node.id} there are ${left} to keep ${replicas} replicas; ` +
    'add a node first, or ask for fewer replicas'
  )
}

function replaceReplica(
  map: ClusterMap,
  { node, group }: { readonly node: NodeId; readonly group: GroupId }
): ClusterMap | string {
  const placement = map.placements.find((one) => one.group === group)
  if (placement?.members.some((member) => member.node === node) !== true) {
    return `bad_placement: node ${node} is not to keep group ${group}`
  }
  const members = placement.members.map((member) => {
    return member.node === node ? { ...member, replica: map.nextReplica } : member
  })
  const placements = map.placements.map((one) => (one === placement ? { ...one, members } : one))
  return { ...map, placements, nextReplica: map.nextReplica + 1 }
}

function applyTargets(map: ClusterMap, requested: readonly PlacementTarget[]): ClusterMap | string {
  const known = new Set(map.nodes.map(({ id }) => id))
  const changes = new Map(requested.map((one) => [one.group, one.nodes]))
  const changing = changingLogs(map)
  for (const { group, nodes } of requested) {
    const isValid = nodes.length > 0 && new Set(nodes).size === nodes.length
    const isMovable = placementOf(map, group)?.log === undefined && !changing.has(group)
    if (!isValid || !isMovable || !nodes.every((node) => known.has(node))) {
      return `bad_placement: of group ${group}`
    }
  }
  let { nextReplica } = map
  const membersFor = (placement: Placement, nodes: readonly NodeId[]): readonly Member[] =>
    nodes.map((node) => {
      const before = placement.members.find((member) => member.node === node)
      return before ?? { replica: nextReplica++, node, voter: true }
    })
  const placements = map.placements.map((placement) => {
    const nodes = changes.get(placement.group)
    if (!changes.delete(placement.group) || nodes === undefined) return placement
    return { ...placement, members: membersFor(placement, nodes) }
  })
  if (changes.size > 0) return 'bad_placement: of a group that does not exist'
  return withoutReachedDestinations({
    ...map,
    placements: withMembersOfHosts(placements),
    nextReplica
  })
}
