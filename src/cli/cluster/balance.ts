import type { ClusterMap } from '../../base/protocol/cluster/map.ts'
import type { OperatorChange } from '../../base/protocol/cluster/operation.ts'
import { errorOf, failure } from '../../base/protocol/errors.ts'
import type { RequestRouter } from '../../client/routing/request-router.ts'
import { computePlan, lackOfRoom } from '../../core/placement/status/preview.ts'
import { readUsage } from '../../interfaces/inspection/cluster/usage.ts'
import { InvalidOptions } from '../../node/options.ts'
import { type CommandResult, doneWith, type Invocation } from '../result.ts'
import { applyChange, isPlacementSettled } from './change.ts'

/** The map stores the shares of the work in millionths. */
const WORK_UNITS = 1_000_000

export async function balance(invocation: Invocation): Promise<CommandResult> {
  const [by] = invocation.args
  if (by !== 'size' && by !== 'load')
    throw new InvalidOptions(`BY: must be size or load, not ${JSON.stringify(by)}`)
  let moves = 0
  const placement = await applyChange(invocation, async (view, router) => {
    const change = await balanceChange(by, router, view.map, invocation.connection.timeoutMs)
    // If the plan fails, the cluster refuses the change for the same reason.
    const plan = computePlan({ view, waiting: [], isSettled: true }, [change])
    moves = 'code' in plan ? 0 : plan.moves.filter(({ partition }) => partition !== null).length
    const lack = 'code' in plan ? undefined : lackOfRoom(plan, view)
    if (lack !== undefined) throw errorOf(failure('unavailable', `nothing moves, because ${lack}`))
    return change
  })
  const subject = moves === 1 ? '1 partition' : `${moves} partitions`
  const verb = isPlacementSettled(placement) ? 'moved' : 'will move'
  const plain = moves === 0 ? 'no move would relieve a node by 5% or more' : `${subject} ${verb}`
  return doneWith({ epoch: placement.view.map.epoch, moves }, plain)
}

/** Throws KeyMeshError if the load is unknown. */
export async function balanceChange(
  by: 'size' | 'load',
  router: RequestRouter,
  map: ClusterMap,
  timeoutMs: number
): Promise<OperatorChange> {
  if (by === 'size') return { type: 'balance', work: [] }
  const { partitions, unreachable } = await readUsage(router, map, timeoutMs)
  const holders = new Set(map.placements.flatMap(({ members }) => members.map(({ node }) => node)))
  const missing = unreachable.find((node) => holders.has(node))
  if (missing !== undefined)
    throw errorOf(
      failure('unavailable', `the load is unknown, because node ${missing} did not answer`)
    )
  const work = new Array<number>(map.settings.partitions).fill(0)
  for (const { partition, workShare } of partitions)
    work[partition] = Math.round(WORK_UNITS * workShare)
  if (work.some(Boolean)) return { type: 'balance', work }
  const message = 'the cluster had too few requests in the last ten minutes to balance by load'
  throw errorOf(failure('invalid_argument', message))
}
