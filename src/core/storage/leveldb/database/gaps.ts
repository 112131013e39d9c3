import type { KeyRange, StateWrite } from '../../../../base/platform/state-store.ts'
import { compareBytes } from '../../../../base/protocol/bytes.ts'
import type { ReadPage } from './database.ts'
import { firstEndingAfter, firstSection, type Section } from './sections.ts'

/** A new key weighs this much plus its value, because it also takes a reader time per row. */
const ROW_BYTES = 2_048
/** A gap is worth keeping if one batch puts this much weight into it: an eighth of a page. */
const GAP_WEIGHT_MIN = 128 * 1024
const SEEKS_PER_BATCH_MAX = 16
const GAPS_MAX = 1_024

/**
 * Key ranges in which the store had no rows at some moment after a view was opened. Any row that
 * the view has there was thus deleted and saved, so the view can ignore the store in a gap. Without
 * gaps, a reader would have to step over every new key, and would never overtake a writer that
 * appends keys faster.
 */
export class Gaps {
  /** Ordered and disjoint. */
  readonly #gaps: KeyRange[] = []

  contains(key: Uint8Array): boolean {
    const gap = this.#gaps[firstEndingAfter(this.#gaps, key)]
    return gap !== undefined && compareBytes(gap.gte, key) <= 0
  }

  /** Looks for gaps below `end` that `writes` are about to put many keys into. */
  async find(writes: readonly StateWrite[], end: Uint8Array, readPage: ReadPage): Promise<void> {
    const puts = writes.filter(({ key, value }) => value !== undefined && !this.contains(key))
    const total = weightOf(puts)
    if (total < GAP_WEIGHT_MIN) return
    puts.sort((a, b) => compareBytes(a.key, b.key))
    const interval = Math.max(GAP_WEIGHT_MIN, total / SEEKS_PER_BATCH_MAX)
    let weight = interval
    for (const [i, put] of puts.entries()) {
      if (this.#gaps.length === GAPS_MAX || compareBytes(put.key, end) >= 0) return
      if (this.contains(put.key)) continue
      if (weight >= interval) {
        weight = 0
        await this.#addIfHeavy(puts.slice(i), end, readPage)
      }
      weight += weightOf([put])
    }
  }

  firstSection(range: KeyRange): Section<KeyRange> {
    return firstSection(this.#gaps, range)
  }

  /** Adds the gap that begins at the first of `puts`, if they put enough into it. */
  async #addIfHeavy(
    puts: readonly StateWrite[],
    end: Uint8Array,
    readPage: ReadPage
  ): Promise<void> {
    const gte = (puts[0] as StateWrite).key.slice()
    const at = firstEndingAfter(this.#gaps, gte)
    const bound = this.#gaps[at]?.gte ?? end
    const [next] = await readPage({ gte, lt: bound }, 1)
    const lt = next?.[0] ?? bound
    const count = puts.findIndex(({ key }) => compareBytes(key, lt) >= 0)
    const inside = count < 0 ? puts : puts.slice(0, count)
    if (weightOf(inside) >= GAP_WEIGHT_MIN) this.#gaps.splice(at, 0, { gte, lt })
  }
}

const weightOf = (puts: readonly StateWrite[]): number =>
  puts.reduce((sum, { value }) => sum + ROW_BYTES + (value?.length ?? 0), 0)
