import {
  concatBytes,
  equalBytes,
  startsWith,
  utf8,
  utf8Text
} from '../../../base/protocol/bytes.ts'
import { errorOf, failure, KeyMeshError } from '../../../base/protocol/errors.ts'
import { refusal } from '../../moments/cluster.ts'
import { batched, itemsOf, mergeByKey } from '../../moments/merge.ts'
import {
  type Descriptor,
  type Index,
  indexNamed,
  initialDescriptor,
  isMaintained,
  type Store
} from '../../tables/catalogue.ts'
import { checkTables } from '../../tables/check/check-tables.ts'
import { decodeRow } from '../../tables/check/index-check.ts'
import type { Problem } from '../../tables/check/problem.ts'
import { type Address, Layout } from '../../tables/layout.ts'
import { migrate } from '../../tables/migration.ts'
import { readerOf } from '../../tables/reader.ts'
import { describeColumns, type Row } from '../../tables/row.ts'
import { definitionOf } from '../../tables/stored-rows.ts'
import { hasSameTags, StoredTable } from '../../tables/stored-table.ts'
import { avoidDropped, type Tombstone } from '../../tables/tombstones.ts'
import { findDuplicate } from './duplicates.ts'
import { RowWriter, type WantedRow } from './row-writer.ts'
import {
  actionOf,
  type Counts,
  originOf,
  type StoreJob,
  type StoreRestore
} from './store-restore.ts'

export interface TablePlan {
  /** The table's name in the backup. */
  readonly source: string
  /** Its name in the cluster. */
  readonly name: string
  /** Undefined if the backup has no rows for the table, which then only loses rows. */
  readonly saved: Descriptor | undefined
  /** Undefined if the table is to be created. */
  readonly current: Descriptor | undefined
  /** Present if the cluster has dropped a table of this name. */
  readonly tombstone: Tombstone | undefined
}

/** A row in the backup, in the cluster, or in both. */
interface Pair {
  /** The encoded primary key. */
  readonly key: Uint8Array
  readonly address: Address
  readonly saved?: Uint8Array
  stored?: Uint8Array | undefined
}

/** Why an index cannot hold the rows. */
interface Violation {
  readonly message: string
  /** Whether only rows of the backup are involved. */
  readonly isSaved: boolean
}

const BATCH_ROWS = 256
const BATCH_BYTES = 1024 * 1024
/** The codes with which an index build reports a row that the index cannot hold. */
const VIOLATIONS: readonly string[] = ['conflict', 'invalid_argument', 'too_large']

/**
 * Restores the rows of one table, and derives their index keys. A table that exists keeps its
 * descriptor, because running programs depend on its indexes and on its version never falling.
 */
export class TableRestore implements StoreRestore {
  readonly #job: StoreJob
  readonly #plan: TablePlan
  readonly #store: Store
  readonly #layout: Layout
  readonly #savedLayout: Layout
  #descriptor: Descriptor

  constructor(job: StoreJob, plan: TablePlan) {
    const { source, name, saved, current, tombstone } = plan
    this.#job = job
    this.#plan = plan
    this.#store = job.kv.namespace(job.target)
    this.#descriptor =
      current ?? avoidDropped(name, newDescriptor(plan, saved as Descriptor), tombstone)
    this.#layout = new Layout(name, this.#descriptor)
    this.#savedLayout = new Layout(source, saved ?? this.#descriptor)
  }

  async check(counts: Counts): Promise<void> {
    const indexes = this.#descriptor.indexes.filter(isMaintained)
    const problems = new Map<Index, Violation>()
    let rows = 0
    this.#reportDefinition()
    for await (const pair of this.#pairs()) {
      this.#count(counts, pair)
      const row = this.#finalRow(pair)
      if (row === undefined) continue
      rows++
      for (const index of indexes) {
        const keys = this.#layout.indexKeys(index, pair.address, row)
        if (!('code' in keys)) continue
        problems.set(index, { message: keys.message, isSaved: pair.saved !== undefined })
      }
    }
    for (const index of indexes) {
      const problem = problems.get(index) ?? (await this.#duplicateIn(index, rows))
      if (problem !== undefined) this.#giveUp(index, problem)
    }
  }

  async run(counts: Counts): Promise<void> {
    const hadKeys = await this.#hasKeys()
    const table = await this.#open()
    this.#reportDefinition()
    const writer = new RowWriter(table, (address) => this.#wanted(address), this.#job.call)
    for await (const page of batched(this.#changes(counts), (row) => writer.shareOf(row))) {
      await writer.write(page)
    }
    const { saved } = this.#plan
    if (saved === undefined) return
    if (hadKeys) await this.#repairIndexes()
    await this.#addSavedIndexes(table, saved)
    await this.#reportMisplaced()
  }

  async #hasKeys(): Promise<boolean> {
    for (const section of ['r', 'i']) {
      const range = { prefix: `${section}/${this.#plan.name}/`, limit: 1 }
      for await (const _ of this.#store.scan({ ...range, ...this.#job.call })) return true
    }
    return false
  }

  /** The table may have been inconsistent before, also in rows that the restore did not write. */
  async #repairIndexes(): Promise<void> {
    const { kv, call, target: prefix, onSkipped } = this.#job
    const options = { ...call, prefix, table: this.#plan.name, repairs: true }
    let first: Problem | undefined
    for await (const problem of checkTables(kv, options)) if (!problem.isRepaired) first ??= problem
    if (first !== undefined) onSkipped(`${first.message}; see "keymesh table check"`)
  }

  /** Reports the rows of the backup that are in none of the table's shards. */
  async #reportMisplaced(): Promise<void> {
    const { backup, source, onSkipped } = this.#job
    const shards = this.#savedLayout.shards.map((shard) => this.#savedPrefix(shard))
    let count = 0
    for await (const { key } of backup.puts(utf8(source + this.#savedLayout.allRows))) {
      if (!shards.some((prefix) => startsWith(key, prefix))) count++
    }
    if (count === 0) return
    onSkipped(`${count} of the rows of ${this.#plan.source} were left out: they fit no shard`)
  }

  /** Refuses the restore, unless the table is new and so can do without the index. */
  #giveUp(index: Index, { message, isSaved }: Violation): void {
    const { name, source, current } = this.#plan
    if (current === undefined) {
      const indexes = this.#descriptor.indexes.filter((other) => other !== index)
      this.#descriptor = { ...this.#descriptor, indexes }
      return
    }
    const origin = originOf(this.#job)
    const deletion = this.#job.deletesOthers
      ? ''
      : `add --delete-others to delete the rows that ${origin} lacks, `
    const advice = isSaved ? 'Run' : `Change or delete a row that ${origin} lacks, ${deletion}run`
    throw refusal(
      `${message}. ${advice} "keymesh table drop-index ${name} ${index.name}", or restore a copy ` +
        `with --table ${source} --to NAME`
    )
  }

  async #duplicateIn(index: Index, rows: number): Promise<Violation | undefined> {
    const pair = index.unique ? await findDuplicate(() => this.#claims(index), rows) : undefined
    if (pair === undefined) return undefined
    const [first, second] = pair.map(({ row, isSaved }) => {
      const origin = isSaved ? `in ${originOf(this.#job)}` : 'only in the cluster'
      return `${describeColumns(row, this.#descriptor.key)} (${origin})`
    })
    const message =
      `the rows ${first} and ${second} of the table ${this.#plan.name} would both have ` +
      `${describeColumns(pair[0].row, index.on)}, and its index ${index.name} is unique`
    return { message, isSaved: pair.every(({ isSaved }) => isSaved) }
  }

  async *#claims(index: Index) {
    for await (const pair of this.#pairs()) {
      const row = this.#finalRow(pair)
      const key = this.#layout.heldKeys(index, pair.address, row)?.claim
      if (key && row) yield { key, row, isSaved: pair.saved !== undefined }
    }
  }

  /** Creates the table if necessary, and makes sure that no shard is ahead of its descriptor. */
  async #open(): Promise<StoredTable> {
    const { call } = this.#job
    const table = await StoredTable.open(this.#store, this.#plan.name, call, () => this.#descriptor)
    const [actual, planned] = [table.descriptor, this.#descriptor]
    if (!hasSameShape(actual, planned) || !hasSameTags(actual, planned)) {
      const message = `the table ${table.name} was dropped or replaced during the restore`
      throw errorOf(failure('conflict', message))
    }
    const keys = table.layout.shards.map((shard) => table.layout.versionKey(shard))
    const versions = (await this.#store.getMany(keys, call)).map((one) => one && utf8Text(one))
    const newest = Math.max(0, ...versions.map(Number).filter(Number.isFinite))
    await table.reload(readerOf(this.#store, call))
    while (table.descriptor.version < newest) await table.change((stored) => stored, call)
    await table.raiseShards(table.layout.shards, call)
    return table
  }

  async *#changes(counts: Counts): AsyncGenerator<WantedRow> {
    for await (const pair of this.#pairs()) {
      this.#count(counts, pair)
      if (this.#differs(pair)) yield { address: pair.address, value: pair.saved }
    }
  }

  /** Builds the indexes that the backup has and the table lacks, as `openTables` would. */
  async #addSavedIndexes(table: StoredTable, saved: Descriptor): Promise<void> {
    const { call, onSkipped } = this.#job
    await migrate(table, { ...definitionOf(saved), indexes: [] }, call)
    for (const index of definitionOf(saved).indexes) {
      if (indexNamed(table.descriptor, index.name)?.state === 'ready') continue
      const indexes = [indexNamed(table.descriptor, index.name) ?? index]
      await migrate(table, { ...definitionOf(saved), indexes }, call).catch((error: unknown) => {
        if (!(error instanceof KeyMeshError && VIOLATIONS.includes(error.code))) throw error
        onSkipped(`the index ${index.name} of ${table.name} was not restored: ${error.message}`)
      })
    }
  }

  #reportDefinition(): void {
    const { name, saved, current } = this.#plan
    const { onChange } = this.#job
    if (current === undefined) onChange?.({ action: 'create', kind: 'table', name })
    for (const index of saved?.indexes.filter(isMaintained) ?? []) {
      if (current !== undefined && indexNamed(current, index.name) === undefined)
        onChange?.({ action: 'create', kind: 'index', name: `${name} ${index.name}` })
    }
  }

  #differs({ address, saved, stored }: Pair): boolean {
    if (saved === undefined) return this.#deletes(address)
    return stored === undefined || !equalBytes(saved, stored)
  }

  #count(counts: Counts, pair: Pair): void {
    const { address, saved, stored } = pair
    if (saved !== undefined) counts.rows++
    else if (this.#deletes(address)) counts.deleted++
    if (this.#job.onChange === undefined || !this.#differs(pair)) return
    const name = nameOfRow(this.#plan.name, this.#descriptor, saved ?? stored)
    this.#job.onChange({ action: actionOf(saved, stored), kind: 'row', name })
  }

  /** The row as it will be after the restore. */
  #finalRow({ address, saved, stored }: Pair): Row | undefined {
    return decodeRow(saved ?? (this.#deletes(address) ? undefined : stored))
  }

  async #wanted(address: Address): Promise<WantedRow | undefined> {
    const isSaved = this.#plan.saved !== undefined && this.#isSelected(address)
    const key = concatBytes([this.#savedPrefix(address.shard), address.id])
    const value = isSaved ? (await this.#job.backup.get(key))?.value : undefined
    return value !== undefined || this.#deletes(address) ? { address, value } : undefined
  }

  #deletes(address: Address): boolean {
    return this.#job.deletesOthers && this.#isSelected(address)
  }

  #isSelected({ key }: Address): boolean {
    return startsWith(key, utf8(this.#job.to))
  }

  #savedPrefix(shard: number): Uint8Array {
    return concatBytes([utf8(this.#job.source), this.#savedLayout.rowPrefix(shard)])
  }

  async *#pairs(): AsyncGenerator<Pair> {
    const share = ({ saved, stored }: Pair): number =>
      1 / BATCH_ROWS + (saved ?? stored ?? []).length / BATCH_BYTES
    for (const shard of this.#layout.shards) {
      const [saved, stored] = [this.#savedRows(shard), this.#storedRows(shard)]
      const pairs = mergeByKey(batched(saved, share), batched(stored, share), (pair, other) => {
        pair.stored = other.stored
      })
      yield* itemsOf(pairs)
    }
  }

  async *#savedRows(shard: number): AsyncGenerator<Pair> {
    if (this.#plan.saved === undefined) return
    const prefix = this.#savedPrefix(shard)
    for await (const { key, value } of this.#job.backup.puts(prefix)) {
      const address = this.#addressOf(shard, key.subarray(prefix.length))
      if (this.#isSelected(address)) yield { key: address.id, address, saved: value }
    }
  }

  async *#storedRows(shard: number): AsyncGenerator<Pair> {
    if (this.#plan.current === undefined) return
    const rows = this.#store.namespace(this.#layout.rowPrefix(shard)).scan(this.#job.call)
    for await (const { keyBytes, value } of rows) {
      yield { key: keyBytes, address: this.#addressOf(shard, keyBytes), stored: value }
    }
  }

  #addressOf(shard: number, id: Uint8Array): Address {
    return { shard, id, key: concatBytes([this.#layout.rowPrefix(shard), id]) }
  }
}

export function nameOfRow(table: string, descriptor?: Descriptor, value?: Uint8Array): string {
  const row = decodeRow(value)
  return `${table} ${row && descriptor ? describeColumns(row, descriptor.key) : '(unreadable)'}`
}

/** Whether a row has the same primary key and shard in both tables. */
export function hasSameShape(a: Descriptor, b: Descriptor): boolean {
  const shapeOf = ({ key, shardBy, tags }: Descriptor) =>
    JSON.stringify([key, shardBy, tags.length])
  return shapeOf(a) === shapeOf(b)
}

/** The table begins without rows, so all its indexes are ready. */
function newDescriptor({ source, name }: TablePlan, saved: Descriptor): Descriptor {
  if (source !== name) return initialDescriptor(name, definitionOf(saved))
  const indexes = saved.indexes.filter(isMaintained)
  return { ...saved, indexes: indexes.map((index) => ({ ...index, state: 'ready' })) }
}
