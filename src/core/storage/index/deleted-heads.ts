import type { KeyRange } from '../../../base/platform/state-store.ts'
import { compareBytes } from '../../../base/protocol/bytes.ts'
import type { GroupId } from '../../../base/protocol/ids.ts'
import { keyText } from '../structures/key-text.ts'

const HEADS_MAX = 256

type Groups = ReadonlyMap<GroupId, unknown>

const nameOf = (groups: Groups, { gte, lt, reverse }: KeyRange): string =>
  [...groups.keys()].join() + (reverse ? `<${keyText(lt)}` : `>${keyText(gte)}`)

/**
 * The key index lists a deleted key until the next flush. A consumer that reads and deletes the
 * first key of a range would pass all those entries with each read, so this remembers where they
 * end. A key that is written there later is among the unflushed changes, which every read adds.
 */
export class DeletedHeads {
  readonly #ends = new Map<string, Uint8Array>()

  /** `range` without its deleted head, which can be all of it. */
  rest(groups: Groups, range: KeyRange): KeyRange {
    const end = this.#ends.size === 0 ? undefined : this.#ends.get(nameOf(groups, range))
    if (end === undefined) return range
    if (range.reverse) return { ...range, lt: compareBytes(end, range.gte) > 0 ? end : range.gte }
    return { ...range, gte: compareBytes(end, range.lt) < 0 ? end : range.lt }
  }

  /** Records that unflushed changes delete all stored keys from the start of `range` to `end`. */
  add(groups: Groups, range: KeyRange, end: Uint8Array): void {
    if (this.#ends.size === HEADS_MAX) this.clear()
    this.#ends.set(nameOf(groups, range), end.slice())
  }

  /** Call whenever unflushed changes are forgotten. */
  clear(): void {
    this.#ends.clear()
  }
}
