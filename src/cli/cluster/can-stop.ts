import type { NodeRecord } from '../../base/protocol/cluster/map.ts'
import type { ClusterView } from '../../base/protocol/cluster/view.ts'
import { type NodeId, partitionOfGroup, SYSTEM_GROUP } from '../../base/protocol/ids.ts'
import { describeGroups } from '../../core/placement/status/advice.ts'
import { clusterStatus } from '../../core/placement/status/cluster-status.ts'
import { type BrokenLink, linksThatNeed } from '../../core/placement/status/last-relays.ts'
import { Majorities } from '../../core/placement/status/majorities.ts'
import { InvalidOptions } from '../../node/options.ts'
import { type CommandResult, doneWith, type Invocation } from '../result.ts'
import { describeUnknownNode, matchesName, resolveNodeName } from './change.ts'
import { pollUntil } from './poll.ts'
import { describeProblems, shortNodeNames, summarize } from './status.ts'

/** The output of `keymesh cluster can-stop --json`. */
interface Verdict {
  readonly canStop: boolean
  readonly zone?: string
  /** The nodes of the zone, or the named node and the other processes of its machine. */
  readonly nodes: readonly NodeId[]
  /** The partitions that would be left without a majority of current replicas. */
  readonly partitions: readonly number[]
  /** Whether the system group would. */
  readonly system: boolean
  /** The pairs of nodes without a link that would lose their last relay. */
  readonly links: readonly BrokenLink[]
}

/** What is to stop: the machine of a named node, or a zone. */
type Subject = string | { readonly zone: string }

export async function canStop(invocation: Invocation): Promise<CommandResult> {
  const subject = subjectOf(invocation)
  const obstacleIn = (view: ClusterView) => obstacleOf(view, verdictOf(view, subject))
  return canStopResult(await pollUntil(invocation, obstacleIn), subject)
}

function subjectOf({ args: [name], values }: Invocation): Subject {
  const zone = values.get('zone') as string | undefined
  if (zone === undefined && name !== undefined) return name
  if (zone !== undefined && name === undefined) return { zone }
  throw new InvalidOptions('give either NODE or --zone')
}

export function canStopResult(view: ClusterView, subject: Subject): CommandResult {
  const verdict = verdictOf(view, subject)
  const nameOf = shortNodeNames(clusterStatus(view))
  const ids = verdict.nodes.map(nameOf).join(', ')
  const names = verdict.zone === undefined ? ids : `zone ${verdict.zone} (${ids})`
  const obstacle = obstacleOf(view, verdict)
  const warnings = verdict.nodes
    .filter((id) => view.reports?.get(id)?.tlsProblem === 'files')
    .map((id) => `\nwarning: ${nameOf(id)} may not start again: it cannot use its TLS files`)
  const plain =
    obstacle === undefined
      ? `yes: ${names} can stop; every partition keeps a majority${warnings.join('')}`
      : `no: ${names} cannot stop; ${obstacle}`
  return doneWith(verdict, plain, verdict.canStop)
}

function verdictOf(view: ClusterView, subject: Subject): Verdict {
  const isZone = typeof subject !== 'string'
  const nodes = isZone ? nodesInZone(view, subject.zone) : machineNamed(view, subject)
  const groups = new Majorities(view).groupsThatNeed(new Set(nodes))
  const partitions = groups.filter((group) => group !== SYSTEM_GROUP).map(partitionOfGroup)
  const links = linksThatNeed(view, new Set(nodes))
  const canStop = groups.length + links.length === 0
  return {
    canStop,
    ...(isZone && subject),
    nodes,
    partitions,
    system: groups.includes(SYSTEM_GROUP),
    links
  }
}

function nodesInZone({ map }: ClusterView, zone: string): readonly NodeId[] {
  const nodes = map.nodes.filter((node) => node.zone === zone && node.state !== 'removed')
  if (nodes.length > 0) return nodes.map(({ id }) => id)
  throw new InvalidOptions(
    `--zone: no node is in the zone ${JSON.stringify(zone)}; see "keymesh cluster nodes"`
  )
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
  { canStop, zone, partitions, system, links }: Verdict
): string | undefined {
  if (canStop) return undefined
  const losers = describeGroups(partitions.length, system)
  const status = clusterStatus(view)
  const pairs = links.map((link) => link.map(shortNodeNames(status)).join(' and '))
  const cutOff = pairs.map((pair) => `${pair} have no link, and would have no relay`)
  if (losers === '') return cutOff.join('; ')
  const summary = summarize(status)
  const reason =
    summary.state === 'healthy'
      ? `too few replicas are ${zone === undefined ? 'on other machines' : 'in other zones'}`
      : describeProblems(summary).join('; ')
  return [`${losers} would have no majority (${reason})`, ...cutOff].join('; ')
}
