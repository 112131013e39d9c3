import { unreachable } from '../../base/platform/assert.ts'
import { formatRoundedDuration, formatRoundedSize } from '../../base/platform/units.ts'
import { placementOf } from '../../base/protocol/cluster/log-placement.ts'
import type { NodeRecord } from '../../base/protocol/cluster/map.ts'
import type { OperatorChange, PlacementStatus } from '../../base/protocol/cluster/operation.ts'
import type { ClusterView } from '../../base/protocol/cluster/view.ts'
import { errorOf, failure } from '../../base/protocol/errors.ts'
import type { NodeId } from '../../base/protocol/ids.ts'
import { reasonOf } from '../../base/protocol/inspection/advice.ts'
import type { NodeStatus } from '../../base/protocol/inspection/api.ts'
import { PROTOCOL_VERSION } from '../../base/protocol/links/handshake.ts'
import { rowsOf } from '../../base/protocol/settings/table.ts'
import { runCall, toPromise } from '../../client/calls/promises.ts'
import {
  changeCluster,
  type PlacementStatusOutcome
} from '../../client/operations/cluster/cluster-admin.ts'
import type { RequestRouter } from '../../client/routing/request-router.ts'
import { countSets } from '../../core/placement/consistent-hashing/layout.ts'
import { hasLogChanges } from '../../core/placement/log-changes/log-planner.ts'
import { delaysOf } from '../../core/placement/status/advice.ts'
import { clusterStatus, settingsStatus } from '../../core/placement/status/cluster-status.ts'
import { layoutOf, targetOf } from '../../core/placement/target.ts'
import { InvalidOptions } from '../../node/options.ts'
import { viewOf, withRouter } from '../connection.ts'
import { printMessage, writeStdout } from '../output.ts'
import { type CommandResult, doneWith, type Invocation } from '../result.ts'
import { MoveEstimate } from './move-estimate.ts'
import { pause } from './poll.ts'
import { LOGS_CHANGING, pluralize, shortNames, shortNodeNames } from './status.ts'

type NodeChange = 'drain' | 'undrain' | 'remove'

const POLL_INTERVAL_MS = 1_000
/** The timeout of one status poll. It allows for an election, which a replica move can cause. */
const POLL_TIMEOUT_MS = 30_000

export async function changeNode(type: NodeChange, invocation: Invocation): Promise<CommandResult> {
  const [name = ''] = invocation.args
  let node = ''
  const { view } = await applyChange(invocation, ({ map }) => {
    node = resolveNodeName(map.nodes, name)
    return { type, node }
  })
  return nodeChangeResult(type, node, view)
}

/** Submits a change. With `--wait`, resolves only when the resulting moves have finished. */
export async function applyChange(
  invocation: Invocation,
  buildChange: (
    view: ClusterView,
    router: RequestRouter
  ) => OperatorChange | Promise<OperatorChange>
): Promise<PlacementStatus> {
  const { values, connection, signal } = invocation
  const { timeoutMs } = connection
  return await withRouter(connection, signal, async (router) => {
    const change = await buildChange(viewOf(router), router)
    const { placement } = await toPromise<PlacementStatusOutcome>(signal, (done) =>
      changeCluster(router, change, { timeoutMs }, done)
    )
    if (values.get('wait') !== true) return placement
    const last = await waitForMoves(invocation, router, change, placement)
    if (!connection.isQuiet && last.waiting.length > 0)
      for (const blocker of describeBlockers(last.view)) printMessage(blocker)
    return last
  })
}

/** Waits for the moves that are under way, such as those after a join. */
export async function wait(invocation: Invocation): Promise<CommandResult> {
  const { connection, signal } = invocation
  const last = await withRouter(connection, signal, async (router) => {
    const { timeoutMs } = connection
    const { placement } = await runCall(router, { kind: 'prospect' }, { timeoutMs }, signal)
    return waitForMoves(invocation, router, { type: 'regroup' }, placement)
  })
  const { length: waiting } = last.waiting
  const plain = waiting === 0 ? 'all moves have finished' : describeBlockers(last.view).join('\n')
  return doneWith({ epoch: last.view.map.epoch, waiting }, plain, waiting === 0)
}

/**
 * `--wait` lasts until the cluster has settled. While some work is blocked, it lasts only until the
 * change itself has taken effect.
 */
export function endsWait(change: OperatorChange, placement: PlacementStatus): boolean {
  const { view } = placement
  const setsReplicas = change.type === 'set' && change.settings.replicas !== undefined
  if (isBeingRemoved(view, change)) return false
  if (setsReplicas && countUnderReplicated(placement) > 0) return false
  if (isPlacementSettled(placement)) return true
  return delaysOf(view).some(({ blocked }) => blocked) && hasTakenEffect(change, placement)
}

function hasTakenEffect(change: OperatorChange, placement: PlacementStatus): boolean {
  const { view, isSettled, isConfirmed = isSettled } = placement
  if (change.type === 'drain' || change.type === 'remove') {
    const members = [...view.map.placements, ...view.moving].flatMap((group) => group.members)
    return isConfirmed && !members.some(({ node }) => node === change.node)
  }
  if (change.type === 'set') {
    const moved = rowsOf(change.settings).flatMap(({ moves }) => moves ?? [])
    if (moved.includes('logs')) return !hasLogChanges(view.map)
    if (moved.length === 0) return true
  }
  // The planner spreads leaders only after the merges.
  if (change.type === 'weight' && hasLogChanges(view.map)) return false
  return isConfirmed && view.moving.length === 0 && waitsOnlyForSpace(placement)
}

/** Such moves can wait for ever, because a node with a low disk is not replaced by itself. */
function waitsOnlyForSpace({ view, waiting }: PlacementStatus): boolean {
  const low = delaysOf(view).flatMap(({ cause, node }) => (cause === 'low-disk' && node) || [])
  return waiting.every(({ group, nodes }) => {
    const held = placementOf(view.map, group)?.members.map(({ node }) => node) ?? []
    return low.some((node) => nodes.includes(node) && !held.includes(node))
  })
}

/**
 * Whether `change` removes a node that is still in the state `removing`. That state lasts until
 * shortly after the node's last replica has moved.
 */
function isBeingRemoved({ map }: ClusterView, change: OperatorChange): boolean {
  if (change.type !== 'remove') return false
  return map.nodes.some(({ id, state }) => id === change.node && state === 'removing')
}

const BACKUP_ADVICE =
  'an upgrade cannot be undone; begin each one with "keymesh backup --with-users FILE", before ' +
  'the first node is restarted'

export async function upgrade(invocation: Invocation): Promise<CommandResult> {
  let previousVersion = 0
  const { view } = await applyChange(invocation, ({ map }) => {
    previousVersion = map.clusterVersion
    return { type: 'upgrade', version: PROTOCOL_VERSION }
  })
  const { epoch, clusterVersion } = view.map
  if (!invocation.connection.isQuiet) printMessage(BACKUP_ADVICE)
  const already = clusterVersion === previousVersion ? 'already ' : ''
  const plain = `the cluster is ${already}at version ${clusterVersion}`
  return doneWith({ epoch, settings: settingsStatus(view) }, plain)
}

export async function regroup(invocation: Invocation): Promise<CommandResult> {
  const { view, waiting } = await applyChange(invocation, () => ({ type: 'regroup' }))
  const sets = countSets(layoutOf(view.map, targetOf(view.map)))
  const verb = invocation.values.get('wait') === true && waiting.length === 0 ? 'are' : 'will be'
  const plain = `the partitions ${verb} on ${pluralize(sets, 'set', 'sets')} of nodes`
  return doneWith({ epoch: view.map.epoch, sets }, plain)
}

function nodeChangeResult(type: NodeChange, id: NodeId, view: ClusterView): CommandResult {
  const status = clusterStatus(view)
  const node = status.nodes.find((candidate) => candidate.id === id)
  if (node === undefined)
    throw new TypeError(`the changed node ${id} is missing from the cluster status`)
  return doneWith(node, `${shortNodeNames(status)(id)} ${describeNodeChange(type, node)}`)
}

function describeNodeChange(type: NodeChange, { state, replicas }: NodeStatus): string {
  const remaining = `${replicas} ${replicas === 1 ? 'replica' : 'replicas'} to move`
  switch (type) {
    case 'drain':
      return replicas === 0 ? 'is drained: it has no replicas' : `is draining: ${remaining}`
    case 'remove':
      return state === 'removed' ? 'is removed' : `is being removed: ${remaining}`
    case 'undrain':
      return 'accepts replicas again'
    default:
      return unreachable(type)
  }
}

export function isPlacementSettled({ waiting, isSettled }: PlacementStatus): boolean {
  return isSettled && waiting.length === 0
}

/** Counts the partitions that have fewer voters than the `replicas` setting. */
export function countUnderReplicated({ view }: PlacementStatus): number {
  const { replicas } = view.map.settings
  return clusterStatus(view).partitions.filter(
    (partition) => partition.replicas.filter(({ voter }) => voter).length < replicas
  ).length
}

async function waitForMoves(
  { connection, signal }: Invocation,
  router: RequestRouter,
  change: OperatorChange,
  first: PlacementStatus
): Promise<PlacementStatus> {
  const progress = new MoveProgress()
  let placement = first
  let previousLine = ''
  while (!endsWait(change, placement)) {
    const line =
      progress.describe(placement, router.clock.monotonic()) ||
      (hasLogChanges(placement.view.map) ? LOGS_CHANGING : '') ||
      (isPlacementSettled(placement) ? describeUnderReplicated(placement) : '')
    if (!connection.isQuiet && line !== previousLine && line !== '') await writeStdout(`${line}\n`)
    previousLine = line
    await pause(POLL_INTERVAL_MS, signal)
    const options = { timeoutMs: POLL_TIMEOUT_MS }
    placement = (await runCall(router, { kind: 'prospect' }, options, signal)).placement
  }
  return placement
}

/** Returns the advice to start more nodes, or '' if every partition has enough replicas. */
function describeUnderReplicated(placement: PlacementStatus): string {
  const count = countUnderReplicated(placement)
  const { replicas } = placement.view.map.settings
  return count === 0
    ? ''
    : `${count} partitions have fewer than ${replicas} replicas; start more nodes`
}

function describeBlockers(view: ClusterView): readonly string[] {
  const name = shortNames(view.map.nodes.map(({ id }) => id))
  const blockers = delaysOf(view).filter(({ blocked }) => blocked)
  return blockers.map((delay) => `${reasonOf(delay, name)} (${delay.remedy})`)
}

export class MoveProgress {
  readonly #estimate = new MoveEstimate()

  /** Returns a progress line, or '' if no move is left and nothing is blocked. */
  describe(placement: PlacementStatus, now: number): string {
    const { view, waiting } = placement
    const blockers = describeBlockers(view)
    if (view.moving.length + waiting.length === 0) return blockers.join('; ')
    const { copiedShare = 0, bytes = 0, remainingMs } = this.#estimate.update(placement, now)
    const sentBytes = view.moving.reduce((sum, move) => sum + move.sentBytes, 0)
    const sent = sentBytes > 0 ? ` (${formatRoundedSize(sentBytes)} copied so far)` : ''
    const isStuck = delaysOf(view).some(({ work, blocked }) => blocked && work !== 'merge')
    const counts = [
      `${view.moving.length} moving${sent}`,
      `${waiting.length} waiting`,
      ...(copiedShare > 0
        ? [`${Math.floor(100 * copiedShare)}% of ${formatRoundedSize(bytes)} copied`]
        : []),
      ...(remainingMs && !isStuck ? [`about ${formatRoundedDuration(remainingMs)} left`] : [])
    ]
    return [counts.join(', '), ...blockers].join('; ')
  }
}

/**
 * Finds a node by its id, a suffix of its id, its IP address, or the leading labels of its host
 * name. Throws
 * InvalidOptions if several nodes match, and KeyMeshError if none does.
 */
export function resolveNodeName(nodes: readonly NodeRecord[], name: string): NodeId {
  if (nodes.some(({ id }) => id === name)) return name
  const matches =
    name === '' ? [] : nodes.filter((node) => matchesName(node, name)).map(({ id }) => id)
  const [first] = matches
  if (first === undefined) throw errorOf(failure('unknown_node', describeUnknownNode(name)))
  if (matches.length === 1) return first
  throw new InvalidOptions(`NODE: ${name} matches ${matches.join(' and ')}; use the full id`)
}

export const describeUnknownNode = (name: string): string =>
  `no node has the id, id suffix or host name ${JSON.stringify(name)}; see "keymesh cluster nodes"`

export function matchesName({ id, addresses, state }: NodeRecord, name: string): boolean {
  if (id.endsWith(name)) return true
  // Never match a removed node by host name: its replacement often has the same name.
  if (state === 'removed') return false
  if (addresses.some((address) => /^\/ip[46]\/([^/]+)/.exec(address)?.[1] === name)) return true
  const hosts = addresses.map((address) => /^\/dns[46]?\/([^/]+)/.exec(address)?.[1] ?? '')
  return hosts.some((host) => `${host}.`.startsWith(`${name}.`))
}
