import { checkOptions } from '../../client/arguments.ts'
import type { CallOptions, Entry, Key } from '../../client/key-api.ts'
import type { Store } from './catalogue.ts'

/** The same range in several shards. The bounds are relative to each prefix. */
export interface ShardRange {
  readonly prefixes: readonly Key[]
  readonly start?: Uint8Array
  readonly end?: Uint8Array
  readonly reverse?: boolean
  readonly limit?: number
}

/** Strong reads, within a transaction or outside of one. */
export interface Reader {
  getEntry(key: Key): Promise<Entry<Uint8Array> | undefined>
  scan(range: ShardRange): AsyncIterable<Entry<Uint8Array>>
}

export function checkCall(options: CallOptions = {}): CallOptions {
  checkOptions(options, ['signal', 'timeout'])
  return options
}

export function readerOf(store: Store, options: CallOptions): Reader {
  const strong = { ...options, consistency: 'strong' } as const
  return {
    getEntry: (key) => store.getEntry(key, strong),
    scan: (range) => store.scan({ ...range, ...strong })
  }
}

/** Groups items into arrays of `size`. The last array is shorter, and may be empty. */
export async function* inBatches<T>(
  items: AsyncIterable<T> | Iterable<T>,
  size: number
): AsyncGenerator<T[]> {
  let batch: T[] = []
  for await (const item of items) {
    if (batch.push(item) < size) continue
    yield batch
    batch = []
  }
  yield batch
}
