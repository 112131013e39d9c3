import { type Coroutine, inParallel } from '../../../base/platform/coroutine.ts'
import { unlessMalformed } from '../../../base/protocol/bytes.ts'
import {
  type ClusterView,
  decodeClusterView,
  type GroupMove,
  movesBetween
} from '../../../base/protocol/cluster/view.ts'
import { CODES, failure, type OrFailure } from '../../../base/protocol/errors.ts'
import { NO_PROBLEMS } from '../../../base/protocol/health/report.ts'
import type { NodeId } from '../../../base/protocol/ids.ts'
import type { RequestRouter } from '../../routing/request-router.ts'
import { request } from '../requests.ts'

/** A node that does not answer within this time, plus the client's round trips, is unreachable. */
const ANSWER_MS = 2_000
/** More handshakes at once could keep the client too busy to read the answers in time. */
const CONCURRENCY_MAX = 12

const NO_ANSWER = failure('unavailable', `no node answered. ${CODES.unavailable.advice}`)

type Context = Pick<RequestRouter, 'call' | 'roundTripMs'>
type Views = ReadonlyMap<NodeId, ClusterView>

export type PollOutcome = OrFailure<{ readonly view: ClusterView }>

/**
 * Asks `nodes` for their views, and combines what each one says about itself. One node's view can
 * be seconds old, but this one shows a failure that has just happened. It needs no majority.
 */
export function* pollCluster(context: Context, nodes: readonly NodeId[]): Coroutine<PollOutcome> {
  const views = new Map<NodeId, ClusterView>()
  const options = { timeoutMs: ANSWER_MS + 2 * context.roundTripMs }
  const ask = (node: NodeId) => request<'view'>(context, { kind: 'view', node }, options)
  yield* inParallel(nodes, CONCURRENCY_MAX, ask, (outcome, i) => {
    const view = outcome.ok ? unlessMalformed(() => decodeClusterView(outcome.body)) : undefined
    if (view !== undefined) views.set(nodes[i] as NodeId, view)
  })
  return combineViews(views)
}

export function combineViews(views: Views): PollOutcome {
  const all = [...views.values()]
  const [newest] = all.toSorted((a, b) => b.map.epoch - a.map.epoch)
  if (newest === undefined) return { ok: false, failure: NO_ANSWER }
  const refusal = all.find((view) => view.refusal !== undefined)?.refusal
  if (refusal !== undefined) return { ok: false, failure: refusal }
  const { map } = newest
  const nodes = map.nodes.map(({ id }) => id)
  const leaders = map.placements.map(({ group }) => {
    const claimants = [...views].filter(([node, view]) => view.leaders[group] === node)
    const support = ([node]: [NodeId, ClusterView]): number =>
      all.filter((view) => view.leaders[group] === node).length
    return claimants.sort((a, b) => support(b) - support(a))[0]?.[0] ?? ''
  })
  const view = {
    map,
    leaders,
    unreachable: nodes.filter((node) => views.get(node)?.unreachable.includes(node) ?? true),
    low: nodes.filter((node) => views.get(node)?.low.includes(node)),
    full: nodes.filter((node) => views.get(node)?.full.includes(node)),
    moving: [...views].flatMap(([node, each]) =>
      movesIn(each, newest).filter(({ group }) => leaders[group] === node)
    ),
    waiting: (views.get(leaders[0] ?? '') ?? newest).waiting,
    versions: new Map([...views.keys()].map((node) => [node, versionOf(node, all)])),
    reports: new Map(
      [...views].map(([node, each]) => [node, each.reports?.get(node) ?? NO_PROBLEMS])
    ),
    unrecordedOffsetMs: all.find(
      (one) => one.map.epoch === map.epoch && one.unrecordedOffsetMs !== undefined
    )?.unrecordedOffsetMs,
    loads: new Map(all.flatMap(({ loads = [] }) => [...loads]))
  }
  return { ok: true, view }
}

/** A leader with an older map is yet to learn of the moves that the newest one begins. */
function movesIn({ map, moving }: ClusterView, newest: ClusterView): readonly GroupMove[] {
  const known = new Set(moving.map(({ group }) => group))
  return [...moving, ...movesBetween(map, newest.map).filter(({ group }) => !known.has(group))]
}

const versionOf = (node: NodeId, views: readonly ClusterView[]): number =>
  Math.max(...views.map(({ versions }) => versions?.get(node) ?? 1))
