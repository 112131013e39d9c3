import { indexOfFirst } from '../../../base/platform/binary-search.ts'

const BLOCK_ITEMS_MAX = 128

/** Names a place in a sorted list: it is false for the items before it, and true for the rest. */
type IsPast<T> = (item: T) => boolean

/** A sorted array in blocks, so that an insertion or a deletion moves only a few items. */
export class SortedList<T> {
  /** None is empty. */
  readonly #blocks: T[][] = []

  get isEmpty(): boolean {
    return this.#blocks.length === 0
  }

  /** The item just after a place. */
  at(isPast: IsPast<T>): T | undefined {
    const block = this.#blocks[this.#blockAt(isPast)]
    return block?.[indexOfFirst(block, isPast)]
  }

  /** The items after a place, or those before it in reverse. The list must not change meanwhile. */
  *from(isPast: IsPast<T>, reverse = false): Generator<T> {
    const step = reverse ? -1 : 1
    let index = this.#blockAt(isPast)
    let block = this.#blocks[index]
    let at = indexOfFirst(block ?? [], isPast) - Number(reverse)
    while (block !== undefined) {
      for (; at >= 0 && at < block.length; at += step) yield block[at] as T
      index += step
      block = this.#blocks[index]
      at = reverse ? (block?.length ?? 0) - 1 : 0
    }
  }

  /** Does nothing if `item` is already just after the place. */
  insert(item: T, isPast: IsPast<T>): void {
    if (this.isEmpty) return void this.#blocks.push([item])
    const index = this.#blockAt(isPast)
    const block = this.#blocks[index] as T[]
    const at = indexOfFirst(block, isPast)
    if (block[at] !== item) block.splice(at, 0, item)
    if (block.length > BLOCK_ITEMS_MAX)
      this.#blocks.splice(index + 1, 0, block.splice(BLOCK_ITEMS_MAX / 2))
  }

  /** Deletes the item just after a place, which must exist. */
  delete(isPast: IsPast<T>): void {
    const index = this.#blockAt(isPast)
    const block = this.#blocks[index] as T[]
    block.splice(indexOfFirst(block, isPast), 1)
    if (block.length === 0) this.#blocks.splice(index, 1)
  }

  /** The block of the item just after a place, or the last block. */
  #blockAt(isPast: IsPast<T>): number {
    const index = indexOfFirst(this.#blocks, (block) => isPast(block[block.length - 1] as T))
    return Math.max(0, Math.min(index, this.#blocks.length - 1))
  }
}
