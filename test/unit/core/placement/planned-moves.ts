import type { Layout } from '../../../../src/core/placement/consistent-hashing/layout.ts'
import { type PlanInput, plan } from '../../../../src/core/placement/consistent-hashing/planner.ts'

export type Plan = ReturnType<typeof planMoves>

/** The planner's layout, and the partitions whose nodes differ from the current ones. */
export function planMoves(input: PlanInput) {
  const desired: Layout = plan(input)
  const moves = desired.flatMap((target, partition) => {
    const existing = input.current[partition] ?? []
    const add = target.filter((id) => !existing.includes(id))
    const remove = existing.filter((id) => !target.includes(id))
    return add.length + remove.length > 0 ? { partition, add, remove } : []
  })
  return { desired, moves }
}
