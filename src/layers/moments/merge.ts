import { compareBytes } from '../../base/protocol/bytes.ts'

interface Keyed {
  readonly key: Uint8Array
}

/** Items in key order. They come in batches, because a promise per item would dominate the cost. */
export type Batches<T> = AsyncIterable<readonly T[]>

/**
 * Yields all items of `preferred`, and those items of `fallback` whose key is not in `preferred`.
 * Holds one batch of each in memory. `onMatch` sees the items with equal keys before the preferred
 * one is yielded.
 */
export async function* mergeByKey<A extends Keyed, B extends Keyed>(
  preferred: Batches<A>,
  fallback: Batches<B>,
  onMatch?: (preferred: A, fallback: B) => void
): Batches<A | B> {
  const first = new BatchCursor(preferred)
  const second = new BatchCursor(fallback)
  try {
    while ((await first.fill()) && (await second.fill()))
      yield mergeBuffered(first, second, onMatch)
    while (await first.fill()) yield first.takeRest()
    while (await second.fill()) yield second.takeRest()
  } finally {
    await first.close()
    await second.close()
  }
}

function mergeBuffered<A extends Keyed, B extends Keyed>(
  first: BatchCursor<A>,
  second: BatchCursor<B>,
  onMatch: ((preferred: A, fallback: B) => void) | undefined
): readonly (A | B)[] {
  const merged: (A | B)[] = []
  while (first.item !== undefined && second.item !== undefined) {
    const order = compareBytes(first.item.key, second.item.key)
    if (order !== 0) merged.push(order < 0 ? first.item : second.item)
    else onMatch?.(first.item, second.item)
    // If the keys are equal, advance only `second`, because it may have more items with that key.
    if (order < 0) first.advance()
    else second.advance()
  }
  return merged
}

export async function* mapBatches<A, B>(
  batches: Batches<A>,
  map: (batch: readonly A[]) => readonly B[]
): Batches<B> {
  for await (const batch of batches) yield map(batch)
}

export async function* itemsOf<T>(batches: Batches<T>): AsyncGenerator<T> {
  for await (const batch of batches) yield* batch
}

/** Groups items into batches. A batch ends when the sum of its items' `share` reaches 1. */
export async function* batched<T>(
  items: AsyncIterable<T> | Iterable<T>,
  share: (item: T) => number
): Batches<T> {
  let [batch, sum]: [T[], number] = [[], 0]
  for await (const item of items) {
    batch.push(item)
    sum += share(item)
    if (sum < 1) continue
    yield batch
    batch = []
    sum = 0
  }
  if (batch.length > 0) yield batch
}

class BatchCursor<T> {
  readonly #batches: AsyncIterator<readonly T[]>
  #batch: readonly T[] = []
  #index = 0

  constructor(batches: Batches<T>) {
    this.#batches = batches[Symbol.asyncIterator]()
  }

  get item(): T | undefined {
    return this.#batch[this.#index]
  }

  advance(): void {
    this.#index++
  }

  takeRest(): readonly T[] {
    const rest = this.#batch.slice(this.#index)
    this.#index = this.#batch.length
    return rest
  }

  /** Reads until `item` is defined. Returns false at the end. */
  async fill(): Promise<boolean> {
    while (this.#index === this.#batch.length) {
      const next = await this.#batches.next()
      if (next.done) return false
      this.#batch = next.value
      this.#index = 0
    }
    return true
  }

  async close(): Promise<void> {
    await this.#batches.return?.()
  }
}
