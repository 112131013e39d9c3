import type { Tx } from '../../client/api/api.ts'
import type { CallOptions, Entry, Key, KeyEntry } from '../../client/api/key-api.ts'
import { checkOptions } from '../../client/calls/arguments.ts'
import { isInTransaction } from '../../client/calls/enclosing.ts'
import { internalsOf } from '../../client/calls/internals.ts'
import { readEntries } from './batched-reads.ts'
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

/** What a query needs in addition. */
export interface QueryReader extends Reader {
  /** The most rows to read before it is known that the query needs them. */
  readonly batchRowsMax: number
  /** Yields the entries in the order of `keys`, some at a time. */
  getEntries(keys: readonly Key[]): AsyncIterable<(Entry<Uint8Array> | undefined)[]>
  scanKeys(range: ShardRange): AsyncIterable<KeyEntry>
}

export const BATCH_ROWS = { min: 128, max: 1_024 } as const

export function checkCall(options: CallOptions = {}): CallOptions {
  checkOptions(options, ['signal', 'timeout'])
  return options
}

/** Leaves out all other options. */
export const callOf = ({ signal, timeout }: CallOptions = {}): CallOptions => ({
  ...(signal && { signal }),
  ...(timeout !== undefined && { timeout })
})

export function readerOf(store: Store, options: CallOptions): QueryReader {
  const strong = { ...options, consistency: 'strong' } as const
  const client = internalsOf(store, 'openTables()')
  const getEntry = (key: Key) => store.getEntry(key, strong)
  return {
    batchRowsMax: isInTransaction(client.context) ? BATCH_ROWS.min : BATCH_ROWS.max,
    getEntry,
    async *getEntries(keys) {
      if (isInTransaction(client.context)) yield await Promise.all(keys.map(getEntry))
      else yield* readEntries(client, keys, options)
    },
    scan: (range) => store.scan({ ...range, ...strong }),
    scanKeys: (range) => store.scan({ ...range, ...strong, keysOnly: true })
  }
}

export function transactionReader(tx: Tx<Uint8Array>): QueryReader {
  return {
    // Each row that is read is one of the transaction's operations.
    batchRowsMax: BATCH_ROWS.min,
    getEntry: (key) => tx.getEntry(key),
    async *getEntries(keys) {
      yield await Promise.all(keys.map((key) => tx.getEntry(key)))
    },
    scan: (range) => tx.scan(range),
    scanKeys: (range) => tx.scan({ ...range, keysOnly: true })
  }
}

/** Groups items into arrays whose weights reach `size`. The last one may be short or empty. */
export async function* inBatches<T>(
  items: AsyncIterable<T> | Iterable<T>,
  size: number,
  weightOf: (item: T) => number = () => 1
): AsyncGenerator<T[]> {
  let batch: T[] = []
  let weight = 0
  for await (const item of items) {
    batch.push(item)
    weight += weightOf(item)
    if (weight < size) continue
    yield batch
    batch = []
    weight = 0
  }
  yield batch
}
