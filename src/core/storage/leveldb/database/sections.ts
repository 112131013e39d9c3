import { indexOfFirst } from '../../../../base/platform/binary-search.ts'
import type { KeyRange } from '../../../../base/platform/state-store.ts'
import { compareBytes } from '../../../../base/protocol/bytes.ts'

/** The first part of a range in its direction, which lies either within one gap or outside all. */
export interface Section<Gap> {
  readonly range: KeyRange
  readonly gap: Gap | undefined
  /** What follows the section, if anything. */
  readonly rest: KeyRange | undefined
}

/** Both bounds of `gaps` must be in ascending order. */
export function firstSection<Gap extends KeyRange>(
  gaps: readonly Gap[],
  range: KeyRange
): Section<Gap> {
  const { gte, lt, reverse = false } = range
  const next = reverse
    ? gaps[indexOfFirst(gaps, (one) => compareBytes(one.gte, lt) >= 0) - 1]
    : gaps[firstEndingAfter(gaps, gte)]
  if (next === undefined) return { range, gap: undefined, rest: undefined }
  const isInside = reverse ? compareBytes(next.lt, lt) >= 0 : compareBytes(next.gte, gte) <= 0
  const gap = isInside ? next : undefined
  const bound = isInside === reverse ? next.gte : next.lt
  if (compareBytes(bound, gte) <= 0 || compareBytes(bound, lt) >= 0) {
    return { range, gap, rest: undefined }
  }
  const low = { ...range, lt: bound }
  const high = { ...range, gte: bound }
  return reverse ? { range: high, gap, rest: low } : { range: low, gap, rest: high }
}

export function firstEndingAfter(ranges: readonly KeyRange[], key: Uint8Array): number {
  return indexOfFirst(ranges, ({ lt }) => compareBytes(lt, key) > 0)
}

export const isInRange = (key: Uint8Array, { gte, lt }: KeyRange): boolean =>
  compareBytes(key, gte) >= 0 && compareBytes(key, lt) < 0
