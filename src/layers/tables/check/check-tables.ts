import { equalBytes, utf8 } from '../../../base/protocol/bytes.ts'
import type { KeyMesh } from '../../../client/api/api.ts'
import type { CallOptions, Entry } from '../../../client/api/key-api.ts'
import { allEnded } from '../../../client/calls/rejections.ts'
import { bytes } from '../../../client/codecs/codecs.ts'
import { isClaimed, MARKER, markerOf } from '../../../client/keys/claim-prefix.ts'
import { descriptorKey, isDescriptor, LAYOUT, SHARED_PREFIX, type Store } from '../catalogue.ts'
import { type Reader, readerOf } from '../reader.ts'
import { noSuchTable } from '../stored-table.ts'
import { outlivesDrop } from '../tombstones.ts'
import type { Unclaimed } from './index-check.ts'
import { checkKey, type Listing, readListing } from './key-check.ts'
import type { Finding, Problem } from './problem.ts'

export interface CheckOptions extends CallOptions {
  readonly prefix: string
  /** Default: all tables. */
  readonly table?: string | undefined
  readonly repairs: boolean
  /** Called for each key that is checked. */
  readonly onKey?: (key: string) => void
}

const BATCH_KEYS_MAX = 128
const BATCH_BYTES_MAX = 8 * 1024 * 1024

/**
 * Yields the problems of the tables below a prefix, while others may write. Plain reads only select
 * the keys to look at: a concurrent write can make them disagree. Each problem is then established,
 * and repaired, in one serializable transaction that reads the catalogue entry and all keys
 * concerned.
 */
export async function* checkTables<V>(
  kv: KeyMesh<V>,
  options: CheckOptions
): AsyncGenerator<Problem> {
  const { prefix, table, repairs, onKey, ...call } = options
  const store = kv.namespace(prefix, { codec: bytes })
  const marker = await readerOf(store, call).getEntry(MARKER)
  if (marker === undefined && (await beginsWithTableKey(store, call))) {
    yield await restoreMarker(store, repairs, call)
  } else if (marker === undefined || !equalBytes(marker.value, utf8(markerOf(LAYOUT)))) {
    // Rejects with the cause, unless the prefix is empty.
    await isClaimed(kv, prefix, LAYOUT, call)
  }
  const checker = new Checker(store, repairs, call)
  let hasKeys = false
  for (const range of rangesOf(table)) {
    for await (const batch of batchesOf(store.scan({ ...range, ...call, consistency: 'strong' }))) {
      const problems = await checker.check(batch.filter(({ key }) => key !== MARKER))
      hasKeys ||= problems.length > 0 || batch.some((entry) => !outlivesDrop(table ?? '', entry))
      yield* problems
      for (const { key } of batch) onKey?.(key)
    }
  }
  if (table !== undefined && !hasKeys) throw noSuchTable(table)
}

/**
 * The catalogue comes first, because the repair of a version stops the writers that add keys to an
 * unknown index.
 */
function rangesOf(table: string | undefined) {
  if (table === undefined) return [{ end: 'd' }, { start: 'd' }]
  const entry = { start: descriptorKey(table), end: `${descriptorKey(table)}\0` }
  return [entry, ...['i', 'r', 'v'].map((section) => ({ prefix: `${section}/${table}/` }))]
}

/**
 * Index keys and rows do not share a batch, so that a stale claim is removed before it is needed.
 */
async function* batchesOf(entries: AsyncIterable<Entry<Uint8Array>>) {
  let batch: Entry<Uint8Array>[] = []
  let size = 0
  for await (const entry of entries) {
    const isFull = batch.length === BATCH_KEYS_MAX || size >= BATCH_BYTES_MAX
    if (isFull || (batch[0] ?? entry).key[0] !== entry.key[0]) {
      yield batch
      batch = []
      size = 0
    }
    batch.push(entry)
    size += entry.value.length
  }
  if (batch.length > 0) yield batch
}

async function beginsWithTableKey(store: Store, call: CallOptions): Promise<boolean> {
  for await (const { key, value } of store.scan({ ...call, consistency: 'strong', limit: 1 })) {
    return key.startsWith(descriptorKey('')) ? isDescriptor(value) : SHARED_PREFIX.test(key)
  }
  return false
}

async function restoreMarker(store: Store, repairs: boolean, call: CallOptions): Promise<Problem> {
  const ops = [{ put: MARKER, value: utf8(markerOf(LAYOUT)) }]
  if (repairs) await store.txn({ if: [{ key: MARKER, exists: false }], ops }, call)
  const message = `the tables cannot be opened, because the key ${MARKER} is missing`
  return { kind: 'missing_marker', key: utf8(MARKER), message, isRepaired: repairs }
}

class Checker {
  readonly #store: Store
  readonly #repairs: boolean
  readonly #call: CallOptions
  readonly #reader: Reader
  readonly #unclaimed: Unclaimed | undefined
  /** The tables that were reported as missing. One report stands for all their rows. */
  readonly #missing = new Set<string | undefined>()

  constructor(store: Store, repairs: boolean, call: CallOptions) {
    this.#store = store
    this.#repairs = repairs
    this.#call = call
    this.#reader = readerOf(store, call)
    this.#unclaimed = repairs ? undefined : new Map()
  }

  async check(batch: readonly Entry<Uint8Array>[]): Promise<Problem[]> {
    const context = this.#contextOf(this.#reader)
    const checks = batch.map(async (entry) => {
      const [suspected] = await checkKey(entry, context)
      const isReported = suspected?.kind === 'missing_table' && this.#missing.has(suspected.table)
      return suspected === undefined || isReported ? [] : await this.#establish(entry.keyBytes)
    })
    return (await allEnded(checks)).flat().filter(({ kind, table }) => {
      if (kind !== 'missing_table') return true
      const isFirst = !this.#missing.has(table)
      this.#missing.add(table)
      return isFirst
    })
  }

  #establish(key: Uint8Array): Promise<Problem[]> {
    return this.#store.transaction(async (tx) => {
      const entry = await tx.getEntry(key)
      const findings: Finding[] = entry ? await checkKey(entry, this.#contextOf(tx)) : []
      return findings.map(({ repair, ...problem }) => {
        for (const [target, value] of this.#repairs ? (repair ?? []) : []) {
          if (value === undefined) tx.delete(target)
          else tx.put(target, value)
        }
        return { ...problem, isRepaired: this.#repairs && repair !== undefined }
      })
    }, this.#call)
  }

  /** The context reads each catalogue entry once. */
  #contextOf(reader: Pick<Reader, 'getEntry'>) {
    const listings = new Map<string, Promise<Listing>>()
    const listingOf = (table: string): Promise<Listing> =>
      listings.getOrInsertComputed(table, () => readListing(reader, table))
    return { reader, listingOf, unclaimed: this.#unclaimed }
  }
}
