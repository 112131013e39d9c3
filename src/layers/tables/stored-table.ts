import { utf8, utf8Text } from '../../base/protocol/bytes.ts'
import { errorOf, failure, type KeyMeshError } from '../../base/protocol/errors.ts'
import type { Check, TransactionOptions } from '../../client/api/api.ts'
import type { CallOptions, Entry, Key } from '../../client/api/key-api.ts'
import {
  DESCRIPTOR_CODEC,
  type Descriptor,
  descriptorKey,
  type Index,
  isMaintained,
  type Store
} from './catalogue.ts'
import { IndexDroppedError } from './errors.ts'
import { Layout } from './layout.ts'
import { type Reader, readerOf } from './reader.ts'
import { avoidDropped, isFence, purgeDropped, tombstoneIn, tombstoneKey } from './tombstones.ts'

/**
 * A table in the store, with the latest descriptor (its columns and indexes) that this process has
 * seen. Each shard stores a descriptor version number, and a write succeeds only if the writer has
 * that version. A change goes to the catalogue first and to the shards afterwards. Once a shard has
 * the new version, all its writers maintain the new set of indexes. Anyone may raise a shard to the
 * catalogue's version, so a process that dies between the two steps blocks nobody.
 */
export class StoredTable {
  readonly store: Store
  readonly name: string
  readonly layout: Layout
  /** Set by the first call that notices a drop. */
  isDropped = false
  #descriptor: Descriptor
  #revision: number

  constructor(store: Store, name: string, { value, revision }: Entry<Uint8Array>) {
    this.store = store
    this.name = name
    this.#descriptor = DESCRIPTOR_CODEC.decode(value)
    this.#revision = revision
    this.layout = new Layout(name, this.#descriptor)
  }

  /**
   * Opens a table. A missing table is created from `initial`. If the table is missing and `initial`
   * is not given, rejects with `not_found`.
   */
  static async open(
    store: Store,
    name: string,
    options: CallOptions,
    initial?: () => Descriptor
  ): Promise<StoredTable> {
    const reader = readerOf(store, options)
    for (let wasMissing = false; ; wasMissing = true) {
      const entry = await reader.getEntry(descriptorKey(name))
      if (entry !== undefined) {
        const table = new StoredTable(store, name, entry)
        if (wasMissing) await table.raiseShards(table.layout.shards, options)
        return table
      }
      if (initial === undefined) throw noSuchTable(name)
      await create(store, name, initial(), options)
    }
  }

  get descriptor(): Descriptor {
    return this.#descriptor
  }

  /** Rejects with `not_found` if the table was dropped. */
  async reload(reader: Reader): Promise<void> {
    const entry = await reader.getEntry(descriptorKey(this.name))
    if (entry === undefined) throw this.#noteDrop(noSuchTable)
    if (entry.revision <= this.#revision) return
    const descriptor = DESCRIPTOR_CODEC.decode(entry.value)
    if (!hasSameTags(descriptor, this.#descriptor)) throw this.#noteDrop(tableDropped)
    this.#descriptor = descriptor
    this.#revision = entry.revision
  }

  /** Stores the result of `edit`, unless it is undefined. `edit` runs again after a conflict. */
  async change(
    edit: (current: Descriptor) => Descriptor | undefined,
    options: CallOptions
  ): Promise<void> {
    const reader = readerOf(this.store, options)
    for (let isStored = false; ;) {
      await this.reload(reader)
      const edited = isStored ? undefined : edit(this.#descriptor)
      if (edited === undefined) return
      const value = DESCRIPTOR_CODEC.encode({ ...edited, version: this.#descriptor.version + 1 })
      // Only a new index needs space.
      const allowLowDisk = edited.indexes.length <= this.#descriptor.indexes.length
      const condition = { ...options, ifRevision: this.#revision, allowLowDisk }
      isStored = await compareAndSwap(this.store, descriptorKey(this.name), value, condition)
    }
  }

  /**
   * Returns the check that every write to a shard includes: the shard must have the writer's
   * descriptor version.
   */
  versionCheck(shard: number, { version }: Descriptor): Check<Uint8Array> {
    return { key: this.layout.versionKey(shard), value: utf8(String(version)) }
  }

  /**
   * Reloads the table's descriptor, raises each shard's version to at least the descriptor's
   * version, and returns that version.
   */
  async raiseShards(shards: Iterable<number>, options: CallOptions): Promise<number> {
    const reader = readerOf(this.store, options)
    await this.reload(reader)
    const { version } = this.#descriptor
    const raise = async (shard: number): Promise<void> => {
      const key = this.layout.versionKey(shard)
      for (;;) {
        const entry = await reader.getEntry(key)
        if (versionIn(entry) >= version) return
        const condition = { ...options, ifRevision: entry?.revision ?? 0, allowLowDisk: true }
        if (await compareAndSwap(this.store, key, utf8(String(version)), condition)) return
      }
    }
    await Promise.all(Array.from(shards, raise))
    return version
  }

  maintains({ id }: Index): boolean {
    return this.#descriptor.indexes.some((index) => index.id === id && isMaintained(index))
  }

  /**
   * Rejects with `not_found` if the table was dropped. Call it after a read that lacks a row or may
   * lack one, since the drop could be the reason.
   */
  async confirmExists(reader: Pick<Reader, 'getEntry'>, shard = 0): Promise<void> {
    const entry = await reader.getEntry(this.layout.versionKey(shard))
    if (isFence(entry?.value)) throw this.#noteDrop(tableDropped)
  }

  /**
   * Rejects with IndexDroppedError if the index was dropped, since entries read earlier may then be
   * incomplete. With `shard`, reloads the descriptor only if that shard has a newer version.
   */
  async confirm(index: Index, reader: Reader, shard?: number): Promise<void> {
    const isCurrent =
      shard !== undefined &&
      versionIn(await reader.getEntry(this.layout.versionKey(shard))) <= this.#descriptor.version
    if (!isCurrent) await this.reload(reader)
    if (!this.maintains(index)) throw new IndexDroppedError(this.name, index.name)
  }

  #noteDrop(errorFor: (name: string) => KeyMeshError): KeyMeshError {
    this.isDropped = true
    return errorFor(this.name)
  }
}

const versionIn = (entry: Entry<Uint8Array> | undefined): number =>
  entry === undefined ? 0 : Number(utf8Text(entry.value))

export const noSuchTable = (name: string): KeyMeshError =>
  errorOf(failure('not_found', `the table ${name} does not exist; see "keymesh table list"`))

export const tableDropped = (name: string): KeyMeshError =>
  errorOf(failure('not_found', `the table ${name} was dropped after it had been opened`))

export const hasSameTags = (a: Descriptor, b: Descriptor): boolean =>
  a.tags.join('/') === b.tags.join('/')

/** Does nothing if another process creates or drops the table meanwhile. */
async function create(
  store: Store,
  name: string,
  initial: Descriptor,
  options: CallOptions
): Promise<void> {
  const key = descriptorKey(name)
  const dropped = await readerOf(store, options).getEntry(tombstoneKey(name))
  const tombstone = tombstoneIn(dropped?.value)
  if (tombstone?.isPurged === false) {
    await purgeDropped(store, name, options)
    return
  }
  const checks = [
    { key, exists: false },
    { key: tombstoneKey(name), revision: dropped?.revision ?? 0 }
  ]
  const value = DESCRIPTOR_CODEC.encode(avoidDropped(name, initial, tombstone))
  await store.txn({ if: checks, ops: [{ put: key, value }] }, options)
}

async function compareAndSwap(
  store: Store,
  key: Key,
  value: Uint8Array,
  { ifRevision: revision, ...options }: TransactionOptions & { readonly ifRevision: number }
): Promise<boolean> {
  return (await store.txn({ if: [{ key, revision }], ops: [{ put: key, value }] }, options))
    .committed
}
