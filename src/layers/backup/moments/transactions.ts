import type { Stamp } from '../../../base/protocol/history/stamp.ts'
import { isRevert, SINGLE_COMMAND } from '../../../base/protocol/keys/origin.ts'
import { partitionOf } from '../../../base/protocol/keys/partitioning.ts'
import type { WatchedChange } from '../../../base/protocol/reads/watch.ts'
import { toByteString } from '../../../client/redis/byte-string.ts'

/** The writes of one transaction, or of one command outside a transaction. */
export interface PastTransaction {
  readonly stamp: Stamp
  /** One for each key. */
  readonly changes: readonly WatchedChange[]
}

interface Node {
  readonly changes: WatchedChange[]
  /** The transactions that next wrote one of its keys. */
  readonly successors: Node[]
  predecessors: number
}

/**
 * Groups a batch of the history, which must have whole stamps. Of two transactions that write the
 * same key, the earlier comes first. An expiry belongs to no transaction.
 */
export function transactionsOf(
  batch: readonly WatchedChange[],
  partitions: number
): readonly PastTransaction[] {
  const writes = batch.filter(({ expired }) => !expired)
  return [...Map.groupBy(writes, ({ stamp }) => stamp as Stamp)].flatMap(([stamp, changes]) =>
    divide(changes, partitions).map((own) => ({ stamp, changes: netChanges(own) }))
  )
}

export const isByUndo = ({ details }: WatchedChange): boolean => isRevert(details?.origin)

/** What cannot be told apart stays together, so that no transaction is ever divided. */
function divide(changes: readonly WatchedChange[], partitions: number) {
  if (changes.some(({ details }) => details?.origin === undefined)) return [changes]
  const nodes = new Map<string | number | undefined, Node>()
  const lastWriters = new Map<string, Node>()
  for (const change of changes) {
    const { key, position, details } = change
    const isSingle = details?.origin === SINGLE_COMMAND
    const id = isSingle ? `${partitionOf(key, partitions)} ${position}` : details?.origin
    const node = nodes.getOrInsert(id, { changes: [], successors: [], predecessors: 0 })
    const name = toByteString(key)
    const before = lastWriters.get(name) ?? node
    if (before !== node) {
      before.successors.push(node)
      node.predecessors++
    }
    node.changes.push(change)
    lastWriters.set(name, node)
  }
  // Each partition knows only its own order, so sort topologically. The loop extends its array.
  const sorted = [...nodes.values()].filter(({ predecessors }) => predecessors === 0)
  for (const { successors } of sorted)
    for (const next of successors) if (--next.predecessors === 0) sorted.push(next)
  // Only two transactions with the same origin can form a cycle.
  return sorted.length === nodes.size ? sorted.map((node) => node.changes) : [changes]
}

/** Combines the changes of each key into one. */
function netChanges(changes: readonly WatchedChange[]): readonly WatchedChange[] {
  return [...Map.groupBy(changes, ({ key }) => toByteString(key)).values()].map((all) => {
    const [first, last] = [all[0], all.at(-1)] as [WatchedChange, WatchedChange]
    if (first === last) return first
    const { previous: _previous, previousLost: _lost, ...after } = last
    const { previous, previousLost } = first
    const details = {
      ...last.details,
      isLeased: all.some((change) => change.details?.isLeased),
      previousExpiresAt: first.details?.previousExpiresAt
    }
    return {
      ...after,
      details,
      ...(previous && { previous }),
      ...(previousLost && { previousLost })
    }
  })
}
