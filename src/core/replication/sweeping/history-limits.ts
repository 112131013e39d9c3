import type { Boundary } from '../../../base/protocol/history/operation.ts'
import type { PartitionHistory } from '../../state/history/partition-history.ts'

// Finds the first block to keep in a history. Reads few blocks, and throws StateDamaged.

/** Trimming goes in steps of about this share, so that it needs few entries and reads. */
const STEP_RATIO = 1 / 32
const AGE_STEP_MS_MAX = 60_000
/** Bounds the work of one call. The next one goes on from there. */
const STEPS_MAX = 128

/** Whether the first block is older than `ageMs` by a whole step. */
export function isOverdue(history: PartitionHistory, ageMs: number, now: number): boolean {
  const { firstBlock, endBlock } = history
  const overdue = now - ageMs - Math.min(AGE_STEP_MS_MAX, ageMs * STEP_RATIO)
  if (firstBlock === endBlock || history.startOf(firstBlock).time > overdue) return false
  return history.startOf(firstBlock + 1).time <= overdue
}

export const firstByAge = (history: PartitionHistory, ageMs: number, now: number): number =>
  history.findBlock((end) => end.time > now - ageMs)

/**
 * Drops the oldest blocks of all `histories` until they fit into `bytesMax` together. A moment can
 * be read only if every partition has it, so equal shares would waste the space of the quiet ones.
 */
export function firstBySize(
  histories: readonly PartitionHistory[],
  bytesMax: number
): ReadonlyMap<PartitionHistory, number> {
  const firsts = new Map<PartitionHistory, number>()
  let excess = histories.reduce((sum, { bytes }) => sum + bytes, -bytesMax)
  if (excess <= 0) return firsts
  // The steps grow with the excess, so that trimming keeps up with any rate of writes.
  const size = { bytesMax, ratio: Math.max(STEP_RATIO, excess / (excess + bytesMax)) }
  const steps = histories.flatMap((history) => stepFrom(history, history.firstBlock, size))
  for (let left = STEPS_MAX; left > 0 && excess > 0; left--) {
    const oldest = steps.reduce((a, b) => (b.end.stamp < a.end.stamp ? b : a))
    const { history, end, bytes } = oldest
    firsts.set(history, end.block)
    excess -= bytes
    steps.splice(steps.indexOf(oldest), 1, ...stepFrom(history, end.block, size))
  }
  return firsts
}

interface Step {
  readonly history: PartitionHistory
  readonly end: Boundary
  readonly bytes: number
}

/** The next blocks to drop, if any. Their number is a power of two, so that it rarely changes. */
function stepFrom(
  history: PartitionHistory,
  block: number,
  { bytesMax, ratio }: { readonly bytesMax: number; readonly ratio: number }
): readonly Step[] {
  const remaining = history.endBlock - block
  if (remaining === 0) return []
  const { offset } = history.startOf(block)
  const remainingBytes = history.startOf(history.endBlock).offset - offset
  const stepBytesMax = Math.max(bytesMax, remainingBytes) * STEP_RATIO
  for (let blocks = 2 ** Math.floor(Math.log2(Math.max(1, remaining * ratio))); ; blocks /= 2) {
    const end = history.startOf(block + blocks)
    const bytes = end.offset - offset
    if (blocks === 1 || bytes <= stepBytesMax) return [{ history, end, bytes }]
  }
}
