import type { NodeRecord } from '../../base/protocol/cluster-map.ts'
import type { ClusterView } from '../../base/protocol/cluster-view.ts'
import { type NodeId, partitionOfGroup, SYSTEM_GROUP } from '../../base/protocol/ids.ts'
import { clusterStatus } from '../../core/placement/cluster-status.ts'
import { type BrokenLink, linksThatNeed } from '../../core/placement/last-relays.ts'
import { Majorities } from '../../core/placement/majorities.ts'
import { InvalidOptions } from '../../node/options.ts'
import { type CommandResult, EXIT, type Invocation } from '../result.ts'
import { describeUnknownNode, matchesName, resolveNodeName } from './change.ts'
import { pollUntil } from './poll.ts'
import { describeProblems, pluralize, shortNodeNames, summarize } from './status.ts'

/** The output of `keymesh cluster can-stop --json`. */
interface Verdict {
  readonly canStop: boolean
  /** The named node, and the other processes of its machine. */
  readonly nodes: readonly NodeId[]
  /** The partitions that would be left without a majority of current replicas. */
  readonly partitions: readonly number[]
  /** Whether the system group would. */
  readonly system: boolean
  /** The pairs of nodes without a link that would lose their last relay. */
  readonly links: readonly BrokenLink[]
}

export async function canStop(invocation: Invocation): Promise<CommandResult> {
  const [name = ''] = invocation.args
  const view = await pollUntil(invocation, (polled) => obstacleOf(polled, verdictOf(polled, name)))
  return canStopResult(view, name)
}

export function canStopResult(view: ClusterView, name: string): CommandResult {
  const verdict = verdictOf(view, name)
  const names = verdict.nodes.map(shortNodeNames(clusterStatus(view))).join(', ')
  const obstacle = obstacleOf(view, verdict)
  return {
    json: () => verdict,
    plain: () =>
      obstacle === undefined
        ? `yes: ${names} can stop; every partition keeps a majority`
        : `no: ${names} cannot stop; ${obstacle}`,
    exitCode: verdict.canStop ? EXIT.done : EXIT.no
  }
}

function verdictOf(view: ClusterView, name: string): Verdict {
  const nodes = machineNamed(view, name)
  const groups = new Majorities(view).groupsThatNeed(new Set(nodes))
  const partitions = groups.filter((group) => group !== SYSTEM_GROUP).map(partitionOfGroup)
  const links = linksThatNeed(view, new Set(nodes))
  const canStop = groups.length + links.length === 0
  return { canStop, nodes, partitions, system: groups.includes(SYSTEM_GROUP), links }
}

/** The processes of a machine stop together, and share their host name. */
function machineNamed(
  { map: { nodes }, unreachable }: ClusterView,
  name: string
): readonly NodeId[] {
  const machineOf = ({ id, machine = id }: NodeRecord): NodeId => machine
  const matches = name === '' ? [] : nodes.filter((node) => matchesName(node, name))
  // A usage error, because the exit code of `unknown_node` would read as "no".
  if (matches.length === 0) throw new InvalidOptions(`NODE: ${describeUnknownNode(name)}`)
  // A node that has lost its disk remains in the map, with the address of its successor.
  const running = matches.filter(({ id }) => id.endsWith(name) || !unreachable.includes(id))
  const meant = running.length > 0 ? running : matches
  const isOneMachine = new Set(meant.map(machineOf)).size === 1
  const id = isOneMachine ? meant[0]?.id : resolveNodeName(meant, name)
  const machine = nodes.filter((node) => node.id === id).map(machineOf)[0]
  return nodes
    .filter((node) => node.id === id || (machineOf(node) === machine && node.state !== 'removed'))
    .map((node) => node.id)
}

function obstacleOf(
  view: ClusterView,
  { canStop, partitions, system, links }: Verdict
): string | undefined {
  if (canStop) return undefined
  const losers = [
    ...(partitions.length > 0 ? [pluralize(partitions.length, 'partition', 'partitions')] : []),
    ...(system ? ['the system group'] : [])
  ]
  const status = clusterStatus(view)
  const pairs = links.map((link) => link.map(shortNodeNames(status)).join(' and '))
  const cutOff = pairs.map((pair) => `${pair} have no link, and would have no relay`)
  if (losers.length === 0) return cutOff.join('; ')
  const summary = summarize(status)
  const reason =
    summary.state === 'healthy'
      ? 'too few replicas are on other machines'
      : describeProblems(summary).join('; ')
  return [`${losers.join(' and ')} would have no majority (${reason})`, ...cutOff].join('; ')
}
