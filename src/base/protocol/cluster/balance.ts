import { constant, list, type ValueOf, varint } from '../encoding/layout.ts'
import { flagsByte, ifBit, mark, struct } from '../encoding/struct.ts'

/** The part of the cluster map with which the planner weighs partitions. */
export type Balance = ValueOf<ReturnType<typeof balanceLayout>>

export function balanceLayout(partitions: number) {
  const figures = list(constant(partitions), varint)
  return struct(flagsByte(), {
    /** Whether the setting `balance` is `size`. */
    isBySize: ifBit(1, mark),
    /** Each partition's last reported size, without its history. Absent while all are small. */
    bytes: ifBit(2, figures),
    /** Each partition's work at the last balancing by load, as the least bytes it counts as. */
    work: ifBit(4, figures),
    /** Set while the layout stems from these figures: a nonzero hash of the nodes planned for. */
    plannedFor: ifBit(8, varint),
    /** Set from an operator's request until the planner has answered it. */
    isRequested: ifBit(16, mark)
  })
}

/**
 * The sizes in the map may be off by about this much. Every partition counts as at least its part
 * of that, so empty ones are spread by their number.
 */
export const SIZE_PRECISION_BYTES = 16 * 1024 * 1024
