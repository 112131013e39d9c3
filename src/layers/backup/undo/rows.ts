import { concatBytes, startsWith, utf8 } from '../../../base/protocol/bytes.ts'
import type { KeyCheck } from '../../../base/protocol/commit/transaction.ts'
import type { WatchedChange } from '../../../base/protocol/reads/watch.ts'
import { ignoring } from '../../../client/calls/rejections.ts'
import type { Cluster } from '../../loading/stores/locate.ts'
import { nameOfRow } from '../../loading/stores/table.ts'
import { isMaintained } from '../../tables/catalogue.ts'
import { decodeRow } from '../../tables/check/index-check.ts'
import { StoredTable } from '../../tables/stored-table.ts'
import type { KeyRole } from './stores.ts'

type RowRole = Extract<KeyRole, { readonly type: 'row' }>

/** The index keys of one version of a row, with the prefix of their store. */
export interface RowKeys {
  readonly entries: readonly Uint8Array[]
  readonly claims: readonly Uint8Array[]
}

export interface RowRevert {
  /** The encoded primary key, which is the value of a claim. */
  readonly id: Uint8Array
  /** Fails if the table has got other indexes meanwhile. */
  readonly check: KeyCheck
  readonly removed: RowKeys
  readonly added: RowKeys
}

/**
 * Derives the index keys of reverted rows from today's indexes. Those in the history may be for an
 * index that was dropped since, or lack one that was added.
 */
export class RowIndexes {
  readonly #cluster: Cluster
  readonly #tables = new Map<string, StoredTable | undefined>()

  constructor(cluster: Cluster) {
    this.#cluster = cluster
  }

  /** Says why not, if the row's table was dropped or one of its indexes cannot hold the old row. */
  async revertOf(role: RowRole, change: WatchedChange): Promise<RowRevert | 'dropped' | 'index'> {
    const table = await this.#open(role)
    const prefix = utf8(role.store)
    const key = change.key.subarray(prefix.length)
    const shard = table?.layout.rowPrefixes.findIndex((one) => startsWith(key, one)) ?? -1
    if (table === undefined || shard < 0) return 'dropped'
    const { layout, descriptor } = table
    const address = { shard, key, id: key.subarray(layout.rowPrefix(shard).length) }
    const indexes = descriptor.indexes.filter(isMaintained)
    const stored = (one: Uint8Array | undefined) => (one ? [concatBytes([prefix, one])] : [])
    const keysOf = (value: Uint8Array | undefined): RowKeys => {
      const row = decodeRow(value)
      const all = indexes.map((index) => layout.heldKeys(index, address, row))
      return {
        entries: all.flatMap((keys) => stored(keys?.entry)),
        claims: all.flatMap((keys) => stored(keys?.claim))
      }
    }
    const added = keysOf(change.previous?.value)
    if (change.previous !== undefined && added.entries.length < indexes.length) return 'index'
    const versionKey = utf8(role.store + layout.versionKey(shard))
    const check = { type: 'value', key: versionKey, value: utf8(`${descriptor.version}`) } as const
    return { id: address.id, check, removed: keysOf(change.value), added }
  }

  async nameOf(role: RowRole, { value, previous }: WatchedChange): Promise<string> {
    const descriptor = (await this.#open(role))?.descriptor
    if (descriptor === undefined) return `${role.table} (dropped)`
    return nameOfRow(role.table, descriptor, value ?? previous?.value)
  }

  /** Call after a failed check. Completes a change of the indexes that was interrupted. */
  async refresh(): Promise<void> {
    for (const table of this.#tables.values())
      await table?.raiseShards(table.layout.shards, this.#cluster.call).catch(ignoring('not_found'))
    this.#tables.clear()
  }

  async #open({ store, table }: RowRole): Promise<StoredTable | undefined> {
    const { kv, call } = this.#cluster
    const name = `${store}r/${table}`
    if (!this.#tables.has(name)) {
      const opened = StoredTable.open(kv.namespace(store), table, call)
      this.#tables.set(name, await opened.catch(ignoring('not_found')))
    }
    return this.#tables.get(name)
  }
}
