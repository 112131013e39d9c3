// The keys of the records, and the distributions by which the workloads choose among them.

/** Positions in the key order are the whole numbers below this. */
export const POSITIONS = 2 ** 32

const ZIPFIAN_CONSTANT = 0.99

/**
 * The position of record `number` in the key order. This is MurmurHash3's finalizer, a bijection
 * of 32-bit numbers, so records have distinct keys and are inserted in random order.
 */
export function positionOf(number: number): number {
  const first = Math.imul(number ^ (number >>> 16), 0x85ebca6b)
  const second = Math.imul(first ^ (first >>> 13), 0xc2b2ae35)
  return (second ^ (second >>> 16)) >>> 0
}

/** Keys have the length of YCSB's, and sort as their positions do. */
export function keyAt(position: number): string {
  return `user${String(position).padStart(19, '0')}`
}

/**
 * Returns a function that maps a uniform number in [0, 1) to a rank below `count`. Rank 0 is the
 * most frequent. See Gray et al., "Quickly generating billion-record synthetic databases", 1994.
 */
export function zipfian(count: number, constant = ZIPFIAN_CONSTANT): (uniform: number) => number {
  let zeta = 0
  for (let i = 1; i <= count; i++) zeta += i ** -constant
  const zetaOfTwo = 1 + 2 ** -constant
  const eta = (1 - (2 / count) ** (1 - constant)) / (1 - zetaOfTwo / zeta)
  const alpha = 1 / (1 - constant)
  return (uniform) => {
    if (uniform * zeta < 1) return 0
    if (uniform * zeta < zetaOfTwo) return 1
    return Math.min(count - 1, Math.floor(count * (eta * uniform - eta + 1) ** alpha))
  }
}
