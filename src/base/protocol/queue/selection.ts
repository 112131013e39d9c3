import type { ListedQueue } from '../inspection/api.ts'

type Named = Pick<ListedQueue, 'prefix'>

/** Bounds the time of a selection. Namespaces that differ only after more count as one. */
const BRANCHINGS_MAX = 32

/** Sorts the queues with the most jobs first, and equal ones by name. */
const byBacklog = (a: ListedQueue, b: ListedQueue): number =>
  b.pending + b.dead - (a.pending + a.dead) || (a.prefix + a.name < b.prefix + b.name ? -1 : 1)

/** At most `limit` queues for a list or for metrics, those with the most jobs first. */
export const listQueues = (queues: readonly ListedQueue[], limit: number): ListedQueue[] =>
  selectFairly(queues.toSorted(byBacklog), limit)

/**
 * Returns at most `limit` queues, in their given order. Anybody who may write below a prefix can
 * create any number of queues and namespaces there, and must not displace the others. So wherever
 * namespaces begin to differ, each branch gets an equal share, and leaves to the others what it
 * does not need. Within a namespace, and among equal branches, the earlier queues are preferred.
 */
export function selectFairly<T extends Named>(queues: readonly T[], limit: number): T[] {
  const selected = new Set<T>()
  const tasks = [{ queues, limit, depth: 0, branchings: 0 }]
  for (const task of tasks) {
    const mustDivide = task.queues.length > task.limit && task.branchings < BRANCHINGS_MAX
    const depth = mustDivide ? branchingDepth(task.queues, task.depth) : -1
    if (depth < 0) {
      for (const queue of task.queues.slice(0, task.limit)) selected.add(queue)
      continue
    }
    const branches = Map.groupBy(task.queues, ({ prefix }) => prefix[depth])
    for (const [queues, limit] of equalShares([...branches.values()], task.limit))
      tasks.push({ queues, limit, depth, branchings: task.branchings + 1 })
  }
  return queues.filter((queue) => selected.has(queue))
}

/** The first index at which the namespaces differ, or -1. They are equal before `from`. */
function branchingDepth(queues: readonly Named[], from: number): number {
  const first = queues[0]?.prefix ?? ''
  let depth = -1
  for (const { prefix } of queues) {
    if (prefix === first) continue
    let same = from
    while (same !== depth && prefix[same] === first[same]) same++
    depth = same
  }
  return depth
}

/** Deals `limit` places to the branches in turn, until each has as many as it has queues. */
function equalShares<T>(branches: readonly T[][], limit: number): Map<T[], number> {
  const shares = new Map<T[], number>()
  let open = branches
  for (let round = 1, left = limit; left > 0; round++) {
    for (const branch of open.slice(0, left)) shares.set(branch, round)
    left -= open.length
    open = open.filter(({ length }) => length > round)
  }
  return shares
}
