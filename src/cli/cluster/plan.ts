import { sum, sumOf } from '../../base/platform/sum.ts'
import { formatRoundedSize } from '../../base/platform/units.ts'
import type { ClusterMap, NodeRecord } from '../../base/protocol/cluster/map.ts'
import type { OperatorChange } from '../../base/protocol/cluster/operation.ts'
import { type ClusterView, nodeToAsk } from '../../base/protocol/cluster/view.ts'
import { errorOf } from '../../base/protocol/errors.ts'
import { groupOfPartition, type NodeId } from '../../base/protocol/ids.ts'
import type { DelayStatus } from '../../base/protocol/inspection/api.ts'
import { runCall } from '../../client/calls/promises.ts'
import type { CallOutcome } from '../../client/routing/calls/types.ts'
import type { RequestRouter } from '../../client/routing/request-router.ts'
import { hasLogChanges } from '../../core/placement/log-changes/log-planner.ts'
import { delaysOf } from '../../core/placement/status/advice.ts'
import {
  type ClusterPlan,
  computePlan,
  copiesOf,
  lackOfRoom
} from '../../core/placement/status/preview.ts'
import { InvalidOptions } from '../../node/options.ts'
import { withRouter } from '../connection.ts'
import { printMessage } from '../output.ts'
import { type CommandResult, doneWith, type Invocation } from '../result.ts'
import type { SettingValues } from '../settings.ts'
import { type Columns, formatTable } from '../table.ts'
import { formatAdvice } from './advice.ts'
import { balanceChange } from './balance.ts'
import { resolveNodeName } from './change.ts'
import { PREVIEW_FLAGS } from './preview-flags.ts'
import { parseSetting } from './set.ts'
import { LOGS_CHANGING, shortNames } from './status.ts'
import { parseWeight } from './weight.ts'

export async function plan({ values, connection, signal }: Invocation): Promise<CommandResult> {
  const { timeoutMs } = connection
  return await withRouter(connection, signal, async (router) => {
    const { placement } = await runCall(router, { kind: 'prospect' }, { timeoutMs }, signal)
    const { view } = placement
    const changes = parseChanges(values, view.map.nodes)
    const balancing = await balanceChanges(values.get('balance'), router, view.map, timeoutMs)
    const planned = computePlan(placement, [...changes, ...balancing])
    if ('code' in planned) throw errorOf(planned)
    const bytes = await bytesToCopy(router, planned, view, timeoutMs)
    const lack = lackOfRoom(planned, view)
    if (lack !== undefined && !connection.isQuiet) printMessage(lack)
    return planResult(planned, view.map, bytes, delaysOf(view))
  })
}

async function balanceChanges(
  by: unknown,
  router: RequestRouter,
  map: ClusterMap,
  timeoutMs: number
): Promise<readonly OperatorChange[]> {
  if (by === undefined) return []
  if (by === 'load') return [await balanceChange(by, router, map, timeoutMs)]
  if (by !== 'size' && by !== 'count')
    throw new InvalidOptions(`--balance: must be size, load or count, not ${JSON.stringify(by)}`)
  const set = { type: 'set', settings: { balance: by } } as const
  return by === 'count' ? [set] : [set, await balanceChange(by, router, map, timeoutMs)]
}

/** Null if a node does not answer. */
export async function bytesToCopy(
  router: RequestRouter,
  { moves }: ClusterPlan,
  { map, leaders, unreachable }: ClusterView,
  timeoutMs: number
): Promise<number | null> {
  const copied = moves.flatMap((move) =>
    Array.from({ length: copiesOf(move) }, () => groupOfPartition(move.partition ?? 0))
  )
  const byNode = Map.groupBy(copied, (group) =>
    nodeToAsk(map, group, leaders[group] ?? '', (node) => !unreachable.includes(node))
  )
  if (byNode.has('')) return null
  const answers = Array.from(byNode, async ([node, groups]) => {
    const outcome = await new Promise<CallOutcome<'sizes'>>((done) =>
      router.call({ kind: 'sizes', node }, { timeoutMs }, done)
    )
    return groups.map((group) => (outcome.ok ? outcome.sizes.get(group) : undefined))
  })
  const sizes = (await Promise.all(answers)).flat()
  return sizes.every((size) => size !== undefined) ? sum(sizes) : null
}

function describeBytes(bytes: number | null | undefined): string {
  if (bytes === undefined) return ''
  return bytes === null
    ? ' (size unknown: a node did not answer)'
    : ` (about ${formatRoundedSize(bytes)})`
}

function parseChanges(
  values: SettingValues,
  nodes: readonly NodeRecord[]
): readonly OperatorChange[] {
  const listOf = (flag: string) => (values.get(flag) ?? []) as readonly string[]
  const nodeChanges = (type: 'drain' | 'remove'): OperatorChange[] =>
    listOf(type).map((name) => ({ type, node: resolveNodeName(nodes, name) }))
  const settings = PREVIEW_FLAGS.flatMap(({ flag, name }) => {
    const value = values.get(flag)
    return value === undefined ? [] : parseSetting(name, String(value), `--${name}:`)
  })
  const weights = listOf('weight').map((text): OperatorChange => {
    const [, name, weight] = /^(.+)=(.*)$/.exec(text) ?? []
    if (name === undefined || weight === undefined)
      throw new InvalidOptions(`--weight: must be NODE=WEIGHT, not ${JSON.stringify(text)}`)
    const node = resolveNodeName(nodes, name)
    return { type: 'weight', node, weight: parseWeight('--weight', weight) }
  })
  // Apply settings first, because removing a node may require a lower replication factor.
  return [
    ...(settings.length > 0
      ? [{ type: 'set', settings: Object.assign({}, ...settings) } as const]
      : []),
    ...(values.get('regroup') === true ? [{ type: 'regroup' } as const] : []),
    ...weights,
    ...nodeChanges('drain'),
    ...nodeChanges('remove')
  ]
}

export function planResult(
  planned: ClusterPlan,
  map: ClusterMap,
  bytes?: number | null,
  delays: readonly DelayStatus[] = []
): CommandResult {
  const { settings } = map
  const logsChanging = hasLogChanges(map)
  const { moves, nodes, logs } = planned
  const name = shortNames(nodes.map(({ id }) => id))
  const partitionMoves = moves.filter(({ partition }) => partition !== null)
  const copies = sumOf(moves, copiesOf)
  const summary =
    partitionMoves.length === 0
      ? 'no partitions would move'
      : `${partitionMoves.length} of ${settings.partitions} partitions would move, ` +
        `in up to ${settings.movesMax} logs at a time; replicas to copy: ${copies}` +
        describeBytes(bytes)
  const json = {
    ...planned,
    bytes,
    ...(logsChanging && { logsChanging }),
    ...(delays.length > 0 && { delays })
  }
  const lines = [
    summary,
    ...(logsChanging ? [LOGS_CHANGING] : []),
    ...formatAdvice('waiting', delays, name),
    `logs: ${logs.now} now, ${logs.later} later`,
    ...describeTwoPhase(planned),
    formatNodes(planned, name)
  ]
  return doneWith(json, lines.join('\n'))
}

function formatNodes(
  { nodes, leaders, sizes, work }: ClusterPlan,
  name: (id: NodeId) => string
): string {
  const nowAndLater = (
    header: string,
    figures: typeof leaders,
    format: (n: number) => string | number
  ): Columns<{ readonly id: NodeId }> => {
    if (figures === undefined) return {}
    const byId = new Map(figures.map((it) => [it.id, it]))
    return {
      [header]: ({ id }) => format(byId.get(id)?.now ?? 0),
      [`${header} LATER`]: ({ id }) => format(byId.get(id)?.later ?? 0)
    }
  }
  return formatTable(nodes, {
    NODE: ({ id }) => name(id),
    REPLICAS: ({ now }) => now,
    LATER: ({ later }) => later,
    ...nowAndLater('LEADS', leaders, (count) => count),
    ...nowAndLater('DATA', sizes, formatRoundedSize),
    ...nowAndLater('WORK', work, percent)
  })
}

const percent = (share: number): string => `${Math.round(100 * share)}%`

function describeTwoPhase({ twoPhase }: ClusterPlan): readonly string[] {
  if (twoPhase === undefined) return []
  const { now, later, withSpares } = twoPhase
  const shares = `${percent(now)} now, ${percent(later)} later`
  const advice =
    withSpares === undefined ? '' : `; ${percent(withSpares)} with the setting spares on`
  return [`transactions on two random keys that cross logs: ${shares}${advice}`]
}
