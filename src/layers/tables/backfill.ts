import { equalBytes } from '../../base/protocol/bytes.ts'
import { errorOf, type KeyMeshError } from '../../base/protocol/errors.ts'
import { keyAfter } from '../../base/protocol/reads/scan.ts'
import type { CallOptions, Entry } from '../../client/api/key-api.ts'
import { isApplied } from '../../client/calls/rejections.ts'
import { nameOfKey } from '../../client/operations/transactions/transaction-steps.ts'
import type { Index } from './catalogue.ts'
import { DuplicateError, IndexDroppedError } from './errors.ts'
import { type Address, EMPTY, type IndexKeys, tupleOfKey } from './layout.ts'
import { inBatches, type Reader, readerOf } from './reader.ts'
import { describeColumns, hasSameCell, ROW_CODEC, type Row } from './row.ts'
import type { StoredTable } from './stored-table.ts'

/** A row whose index entry may be missing. */
interface Pending extends IndexKeys {
  readonly address: Address
  readonly revision: number
  readonly row: Row
}

const PAGE_ROWS = 128
/**
 * A unique index uses smaller pages. Each unique value may add a partition to the page's
 * transaction, and writes to the page's rows wait for that transaction.
 */
const UNIQUE_PAGE_ROWS = 32

/**
 * Adds the existing rows of one shard to an index, while others write. Requires that the writers of
 * all shards already maintain the index. Several processes may fill the same shard at once.
 */
export class Backfill {
  readonly #table: StoredTable
  readonly #index: Index
  readonly #shard: number
  readonly #options: CallOptions
  readonly #reader: Reader
  readonly #violations: KeyMeshError[] = []
  /** All rows with an id below this one have been indexed. */
  #checkpoint = EMPTY

  constructor(table: StoredTable, index: Index, shard: number, options: CallOptions) {
    this.#table = table
    this.#index = index
    this.#shard = shard
    this.#options = options
    this.#reader = readerOf(table.store, options)
  }

  /** Stops at the first page with rows that the index cannot hold, and returns the reasons. */
  async run(): Promise<readonly KeyMeshError[]> {
    const { layout } = this.#table
    const saved = await this.#reader.getEntry(layout.checkpointKey(this.#index, this.#shard))
    this.#checkpoint = saved?.value ?? EMPTY
    const prefixes = [layout.rowPrefix(this.#shard)]
    // End the scan at the current last row, so that appends cannot prolong the build. New rows are
    // indexed by their writers.
    let end = EMPTY
    for await (const { keyBytes } of this.#reader.scan({ prefixes, reverse: true, limit: 1 })) {
      end = keyAfter(tupleOfKey(keyBytes))
    }
    const rows = this.#reader.scan({ prefixes, start: this.#checkpoint, end })
    for await (const page of inBatches(rows, this.#index.unique ? UNIQUE_PAGE_ROWS : PAGE_ROWS)) {
      await this.#fill(page.flatMap((entry) => this.#toPending(entry)))
      const last = page.at(-1)
      if (last === undefined || this.#violations.length > 0) break
      this.#checkpoint = keyAfter(tupleOfKey(last.keyBytes))
    }
    return this.#violations
  }

  async #fill(page: readonly Pending[]): Promise<void> {
    let rows = page
    while (rows.length > 0) {
      const { writable, deferred } = await this.#checkClaims(rows)
      if (writable.length > 0 && !(await this.#commit(writable))) {
        await this.#table.raiseShards([this.#shard], this.#options)
        deferred.push(...writable)
      }
      rows = (await Promise.all(deferred.map((row) => this.#reread(row)))).flat()
    }
  }

  /**
   * Splits the rows into those to write now and those to retry. Omits rows that already own their
   * unique value, and rows reported as duplicates.
   */
  async #checkClaims(
    rows: readonly Pending[]
  ): Promise<{ writable: Pending[]; deferred: Pending[] }> {
    const owners = await Promise.all(rows.map(({ claim }) => claim && this.#reader.getEntry(claim)))
    const writable = new Map<string, Pending>()
    const deferred: Pending[] = []
    for (const [i, row] of rows.entries()) {
      const owner = owners[i]
      const name = nameOfKey(row.claim ?? row.entry)
      if (owner !== undefined && equalBytes(owner.value, row.address.id)) continue
      if (owner === undefined && !writable.has(name)) writable.set(name, row)
      else if (owner === undefined || !(await this.#reportDuplicate(row, owner))) deferred.push(row)
    }
    return { writable: [...writable.values()], deferred }
  }

  /**
   * Writes the rows' index entries. Resolves with false if a row or the shard's version has
   * changed, or if a unique value has been taken.
   */
  #commit(rows: readonly Pending[]): Promise<boolean> {
    const table = this.#table
    const { descriptor, layout, store } = table
    if (!table.maintains(this.#index)) throw new IndexDroppedError(table.name, this.#index.name)
    const commit = store.transaction((tx) => {
      tx.check(table.versionCheck(this.#shard, descriptor))
      tx.put(layout.checkpointKey(this.#index, this.#shard), this.#checkpoint)
      for (const { address, revision, entry, claim } of rows) {
        tx.check({ key: address.key, revision })
        tx.put(entry, EMPTY)
        if (claim === undefined) continue
        tx.check({ key: claim, exists: false })
        tx.put(claim, address.id)
      }
      return Promise.resolve()
    }, this.#options)
    return isApplied(commit)
  }

  /**
   * Rereads a row, and returns it if it still needs indexing. The writer of a changed row has added
   * the index entry, but may have failed to claim the unique value.
   */
  async #reread(row: Pending): Promise<Pending[]> {
    const entry = await this.#reader.getEntry(row.address.key)
    if (entry === undefined) return []
    if (entry.revision === row.revision) return [row]
    return this.#toPending(entry).filter(({ claim }) => claim !== undefined)
  }

  /**
   * Rereads `pending` together with the row that owns its unique value. If both still have that
   * value, records a violation and resolves with true.
   */
  async #reportDuplicate(pending: Pending, owner: Entry<Uint8Array>): Promise<boolean> {
    const { name: table, layout, store, descriptor } = this.#table
    const index = this.#index
    const addresses = [layout.addressOfId(owner.value), pending.address]
    const values = await store.getMany(
      addresses.map(({ key }) => key),
      { ...this.#options, consistency: 'strong' }
    )
    // Fail if the index was dropped. Its claims on unique values are then outdated, and would never
    // match the rows.
    await this.#table.confirm(index, this.#reader)
    const rows = values.flatMap((value) => (value === undefined ? [] : [ROW_CODEC.decode(value)]))
    const holders = rows.filter((row) => index.on.every((on) => hasSameCell(row, pending.row, on)))
    if (holders.length < 2) return false
    const keys = holders.map((row) => describeColumns(row, descriptor.key)).join(' and ')
    const message = `the rows ${keys} both have ${describeColumns(pending.row, index.on)}`
    this.#violations.push(new DuplicateError(message, { table, revision: owner.revision }))
    return true
  }

  #toPending({ keyBytes, value, revision }: Entry<Uint8Array>): Pending[] {
    const address = { shard: this.#shard, id: tupleOfKey(keyBytes), key: keyBytes }
    const row = ROW_CODEC.decode(value)
    const keys = this.#table.layout.indexKeys(this.#index, address, row)
    if (!('code' in keys)) return [{ ...keys, address, revision, row }]
    this.#violations.push(errorOf(keys))
    return []
  }
}
