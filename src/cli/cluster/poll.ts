import { setTimeout as delay } from 'node:timers/promises'
import { realClock } from '../../base/platform/system.ts'
import type { ClusterView } from '../../base/protocol/cluster/view.ts'
import { KeyMeshError } from '../../base/protocol/errors.ts'
import type { NodeId } from '../../base/protocol/ids.ts'
import { runOperation } from '../../client/calls/promises.ts'
import { pollCluster } from '../../client/operations/cluster/cluster-poll.ts'
import type { RequestRouter } from '../../client/routing/request-router.ts'
import { Majorities } from '../../core/placement/status/majorities.ts'
import { permittedView, withRouter } from '../connection.ts'
import { printMessage } from '../output.ts'
import type { Invocation } from '../result.ts'

/** How long a partition that has a majority gets to elect a leader before it is reported. */
const ELECTION_MS = 2_000
const REPEAT_MS = 200
const WAIT_INTERVAL_MS = 500

/** Returns the state of the cluster as its nodes report it now. */
export async function pollNow({ connection, signal }: Invocation): Promise<ClusterView> {
  return await withRouter(connection, signal, async (router) => {
    const view = await permittedView(router, connection)
    return await pollSettled(router, view, signal)
  })
}

/**
 * Like `pollNow`, but with `--wait` polls until `obstacleOf` returns undefined or the time of the
 * flag `--timeout` has passed. It prints each new obstacle, and outlasts a restart of the seed.
 */
export async function pollUntil(
  invocation: Invocation,
  obstacleOf: (view: ClusterView) => string | undefined
): Promise<ClusterView> {
  const { values, connection, signal } = invocation
  if (values.get('wait') !== true) return await pollNow(invocation)
  const limitMs = connection.waitMsMax
  const deadline = realClock.monotonic() + limitMs
  let printed = ''
  const goesOn = (obstacle: string | undefined): boolean => {
    if (obstacle === undefined || realClock.monotonic() >= deadline) return false
    if (obstacle !== printed && !connection.isQuiet) printMessage(`waiting: ${obstacle}`)
    printed = obstacle
    return true
  }
  const wait = async (router: RequestRouter): Promise<ClusterView> => {
    let view = await pollSettled(router, await permittedView(router, connection), signal)
    while (goesOn(obstacleOf(view))) {
      await pause(WAIT_INTERVAL_MS, signal)
      view = await pollSettled(router, view, signal)
    }
    return view
  }
  for (;;) {
    try {
      const timeoutMs = Math.min(connection.timeoutMs, deadline - realClock.monotonic())
      return await withRouter(
        { ...connection, timeoutMs: Math.max(1, Math.ceil(timeoutMs)) },
        signal,
        wait
      )
    } catch (error) {
      const isOutage = error instanceof KeyMeshError && error.code === 'unavailable'
      if (!isOutage || !connection.waits || !goesOn('no node responds')) throw error
      await pause(WAIT_INTERVAL_MS, signal)
    }
  }
}

/**
 * Polls again while the result shows an election or a leadership transfer, or a member that `known`
 * lacks. A node that has not answered is not asked again.
 */
async function pollSettled(
  router: RequestRouter,
  known: ClusterView,
  signal: AbortSignal
): Promise<ClusterView> {
  const silent = new Set<NodeId>()
  const askable = ({ map }: ClusterView): readonly NodeId[] =>
    map.nodes.filter(({ id, state }) => state !== 'removed' && !silent.has(id)).map(({ id }) => id)
  let until: number | undefined
  for (let nodes = askable(known); ; await pause(REPEAT_MS, signal)) {
    const { view } = await runOperation(pollCluster(router, nodes), signal)
    for (const node of view.unreachable) if (nodes.includes(node)) silent.add(node)
    const hasNewMember = askable(view).some((node) => !nodes.includes(node))
    until ??= router.clock.monotonic() + ELECTION_MS
    if (!hasNewMember && (!isElecting(view) || router.clock.monotonic() >= until)) return view
    nodes = askable(view)
  }
}

function isElecting(view: ClusterView): boolean {
  const majorities = new Majorities(view)
  return view.map.placements.some((placement) => {
    const leader = view.leaders[placement.group] ?? ''
    return (leader === '' || !majorities.isReachable(leader)) && majorities.hasMajority(placement)
  })
}

export const pause = (ms: number, signal: AbortSignal): Promise<void> =>
  delay(ms, undefined, { signal }).finally(() => signal.throwIfAborted())
