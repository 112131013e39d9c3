import { concatBytes, equalBytes } from '../../../base/protocol/bytes.ts'
import { KeyMeshError } from '../../../base/protocol/errors.ts'
import type { Entry } from '../../../client/api/key-api.ts'
import { splitTuple } from '../../../client/codecs/tuple.ts'
import { nameOfKey } from '../../../client/operations/transactions/transaction-steps.ts'
import type { Descriptor, Index } from '../catalogue.ts'
import {
  type Address,
  EMPTY,
  ID_BYTES_MAX,
  type IndexKeys,
  type Layout,
  tupleOfKey
} from '../layout.ts'
import type { Reader } from '../reader.ts'
import { describeColumns, isObject, ROW_CODEC, type Row } from '../row.ts'
import type { Finding } from './problem.ts'

/** A table as its catalogue entry describes it. */
export interface KnownTable {
  readonly name: string
  readonly descriptor: Descriptor
  readonly layout: Layout
}

interface PlacedRow {
  readonly address: Address
  /** Undefined if the value is not a row. */
  readonly row: Row | undefined
}

/**
 * By the key of a missing claim, the id of the first row that lacks it. Without a repair, only this
 * shows that a second row has the same unique value.
 */
export type Unclaimed = Map<string, Uint8Array>

const UNCLAIMED_MAX = 50_000
const CLAIM = 'u'.charCodeAt(0)
const CHECKPOINT = 'b'.charCodeAt(0)

/** Compares the rows of a table with its indexes, one key at a time. */
export class IndexCheck {
  readonly #table: KnownTable
  readonly #reader: Pick<Reader, 'getEntry'>
  readonly #unclaimed: Unclaimed | undefined

  constructor(table: KnownTable, reader: Pick<Reader, 'getEntry'>, unclaimed?: Unclaimed) {
    this.#table = table
    this.#reader = reader
    this.#unclaimed = unclaimed
  }

  /** An index that is being built may still lack the row. */
  async checkRow({ keyBytes: key, value }: Entry<Uint8Array>): Promise<Finding[]> {
    const { name: table, descriptor } = this.#table
    const row = decodeRow(value)
    if (row === undefined) {
      const message = `a value in the table ${table} is not a row; delete its key, or restore it`
      return [{ kind: 'unreadable', table, key, message }]
    }
    const address = this.#addressOf(row)
    if (address === undefined || !equalBytes(address.key, key)) {
      const message =
        `the row ${describeColumns(row, Object.keys(row))} was stored with another key or shard ` +
        `count than the table ${table} has; insert it again if you need it, and delete its key`
      return [{ kind: 'misplaced_row', table, key, message }]
    }
    const ready = descriptor.indexes.filter(({ state }) => state === 'ready')
    return (await Promise.all(ready.map((index) => this.#checkIndexed(index, address, row)))).flat()
  }

  /** Checks that an entry or a claim of `index` belongs to a row. */
  async checkIndexKey(
    index: Index,
    { keyBytes: key, value }: Entry<Uint8Array>
  ): Promise<Finding[]> {
    const { name: table, layout, descriptor } = this.#table
    const type = key[layout.indexPrefix(index).length]
    if (type === CHECKPOINT || index.state === 'dropping') return []
    const isClaim = type === CLAIM
    const id = isClaim ? value : concatBytes(splitTuple(tupleOfKey(key)).slice(index.on.length))
    const placed = await this.#read(id)
    // The entries of an unreadable row may be right, and are needed again if the row is restored.
    if (placed !== undefined && placed.row === undefined) return []
    const expected = this.#keysOf(index, placed)?.[isClaim ? 'claim' : 'entry']
    if (expected !== undefined && equalBytes(expected, key)) return []
    const subject = isClaim ? 'reserves a unique value' : 'has an entry'
    const owner = placed?.row
      ? `the row ${describeColumns(placed.row, descriptor.key)}, which has another value`
      : 'a row that does not exist'
    const message = `the index ${index.name} of the table ${table} ${subject} for ${owner}`
    return [{ kind: 'stale_entry', table, index: index.name, key, message, repair: [[key]] }]
  }

  async #checkIndexed(index: Index, address: Address, row: Row): Promise<Finding[]> {
    const { name: table, layout, descriptor } = this.#table
    const place = { table, index: index.name, key: address.key }
    const keys = layout.indexKeys(index, address, row)
    if ('code' in keys) {
      const message = `${keys.message}; change the row, or drop the index`
      return [{ kind: 'unindexable_row', ...place, message }]
    }
    const [entry, owner] = await Promise.all([
      this.#reader.getEntry(keys.entry),
      keys.claim && this.#ownerOf(index, keys.claim, address)
    ])
    const findings: Finding[] = []
    const repair: [Uint8Array, Uint8Array][] = entry === undefined ? [[keys.entry, EMPTY]] : []
    if (keys.claim !== undefined && owner === undefined) repair.push([keys.claim, address.id])
    const named = (one: Row): string => describeColumns(one, descriptor.key)
    if (repair.length > 0) {
      const message = `the index ${index.name} of the table ${table} lacks the row ${named(row)}`
      findings.push({ kind: 'missing_entry', ...place, message, repair })
    }
    if (owner?.row !== undefined) {
      const message =
        `the rows ${named(owner.row)} and ${named(row)} of the table ${table} both have ` +
        `${describeColumns(row, index.on)}, but its index ${index.name} is unique; change or ` +
        'delete one of them, and then repair the table again'
      findings.push({ kind: 'duplicate', ...place, message })
    }
    return findings
  }

  /**
   * Returns the owner of a unique value, or undefined if the claim is free for the row at `own`.
   * The result has a row only if that is another one with the same value.
   */
  async #ownerOf(index: Index, claim: Uint8Array, own: Address): Promise<PlacedRow | undefined> {
    const stored = (await this.#reader.getEntry(claim))?.value
    if (stored !== undefined && equalBytes(stored, own.id)) return { address: own, row: undefined }
    const owner = stored && (await this.#holder(index, claim, stored))
    if (owner !== undefined || this.#unclaimed === undefined) return owner
    const first = this.#unclaimed.get(nameOfKey(claim))
    if (first !== undefined && !equalBytes(first, own.id))
      return await this.#holder(index, claim, first)
    if (this.#unclaimed.size < UNCLAIMED_MAX) this.#unclaimed.set(nameOfKey(claim), own.id)
    return undefined
  }

  /** Returns the row with this id, unless it is known not to have the unique value. */
  async #holder(index: Index, claim: Uint8Array, id: Uint8Array): Promise<PlacedRow | undefined> {
    const placed = await this.#read(id)
    if (placed?.row === undefined) return placed
    return equalBytes(this.#keysOf(index, placed)?.claim ?? EMPTY, claim) ? placed : undefined
  }

  #keysOf(index: Index, placed: PlacedRow | undefined): IndexKeys | undefined {
    return placed && this.#table.layout.heldKeys(index, placed.address, placed.row)
  }

  async #read(id: Uint8Array): Promise<PlacedRow | undefined> {
    const { layout, descriptor } = this.#table
    if (id.length > ID_BYTES_MAX || splitTuple(id).length !== descriptor.key.length)
      return undefined
    const address = layout.addressOfId(id)
    const entry = await this.#reader.getEntry(address.key)
    return entry && { address, row: decodeRow(entry.value) }
  }

  /** Returns undefined if the row has no valid primary key. */
  #addressOf(row: Row): Address | undefined {
    try {
      return this.#table.layout.addressOf(row)
    } catch (error) {
      if (error instanceof KeyMeshError) return undefined
      throw error
    }
  }
}

export function decodeRow(value: Uint8Array | undefined): Row | undefined {
  try {
    const row: unknown = value && ROW_CODEC.decode(value)
    return isObject(row) ? row : undefined
  } catch {
    return undefined
  }
}
