import type { Coroutine } from '../../../base/platform/coroutine.ts'
import type { KeyRange } from '../../../base/platform/state-store.ts'
import { compareBytes } from '../../../base/protocol/bytes.ts'

type EstimateBytes = (range: KeyRange) => Coroutine<number>

/** A slice has between this size on disk and twice as much, unless it ends its range. */
export const SLICE_BYTES: number = 16 * 1024 * 1024
/** The search distinguishes keys by this many bytes. Keys that share more stay in one slice. */
const KEY_BYTES_MAX = 128

/** Finds the end of the first slice of a range by bisection, without reading a row. */
export function* findSliceEnd(
  estimate: EstimateBytes,
  { gte, lt }: KeyRange
): Coroutine<Uint8Array> {
  if ((yield* estimate({ gte, lt })) <= 2 * SLICE_BYTES) return lt
  // A slice that ends at `low` is too small, and one that ends at `high` is too large.
  for (let [low, high] = [gte, lt]; ;) {
    const middle = middleOf(low, high)
    if (compareBytes(low, middle) >= 0 || compareBytes(middle, high) >= 0) return high
    const bytes = yield* estimate({ gte, lt: middle })
    if (bytes < SLICE_BYTES) low = middle
    else if (bytes > 2 * SLICE_BYTES) high = middle
    else return middle
  }
}

/** The mean of two keys, read as big-endian numbers of KEY_BYTES_MAX bytes. */
function middleOf(a: Uint8Array, b: Uint8Array): Uint8Array {
  const numberOf = (key: Uint8Array): bigint => {
    let number = 0n
    for (let i = 0; i < KEY_BYTES_MAX; i++) number = (number << 8n) | BigInt(key[i] ?? 0)
    return number
  }
  const middle = new Uint8Array(KEY_BYTES_MAX)
  let rest = (numberOf(a) + numberOf(b)) >> 1n
  for (let i = KEY_BYTES_MAX - 1; i >= 0; i--, rest >>= 8n) middle[i] = Number(rest & 0xffn)
  return middle
}
