import { assert } from '../../base/platform/assert.ts'
import type { CallOptions } from '../../client/api/key-api.ts'
import { internalsOf } from '../../client/calls/internals.ts'
import { hasCode } from '../../client/calls/promises.ts'
import { outsideTransactions } from '../../client/operations/callback-context.ts'
import { checkCompatible, descriptorKey, initialDescriptor, type Store } from './catalogue.ts'
import type { Definition } from './definition.ts'
import { migrateUnlessCopied } from './migration.ts'
import { Opening } from './opening.ts'
import { readerOf } from './reader.ts'
import { RowFeeds } from './row-feeds.ts'
import { RowSchema } from './row-schema.ts'
import { StoredTable } from './stored-table.ts'
import type { OpenTable } from './table-transaction.ts'

/** What happens to a missing table: it is created, is an error, or is opened when it is used. */
export type OpenMode = 'create' | 'require' | 'lazy'

/** Opens one table once. An attempt that fails can be repeated. */
export class TableOpener {
  readonly name: string
  readonly definition: Definition
  readonly store: Store
  /** Set before the first attempt, because it depends on the caller's permissions. */
  mode: OpenMode = 'require'
  #feeds: RowFeeds | undefined
  #successor: { readonly feeds: RowFeeds; readonly opening: Opening } | undefined
  #refusal: unknown
  #wasMissing = false

  constructor(store: Store, name: string, definition: Definition) {
    this.name = name
    this.definition = definition
    this.store = store
  }

  /** Throws the reason why `tryOpen` has left the table unopened. */
  get table(): OpenTable {
    if (this.#feeds !== undefined) return this.#feeds.open
    assert(this.#refusal !== undefined, 'a table is used before any attempt to open it')
    throw this.#refusal
  }

  /** Undefined until the table is open. */
  get feeds(): RowFeeds | undefined {
    return this.#feeds
  }

  async open(options: CallOptions): Promise<RowFeeds> {
    if (this.#feeds !== undefined) return this.#feeds
    const { name, definition } = this
    const initial = this.mode === 'create' ? () => initialDescriptor(name, definition) : undefined
    const table = await outsideTransactions(() =>
      StoredTable.open(this.store, name, options, initial)
    )
    checkCompatible(name, table.descriptor, definition)
    const { namespace } = internalsOf(this.store, 'openTables()')
    const schema = new RowSchema(name, definition)
    this.#feeds ??= new RowFeeds({ table, schema, namespace, isRestricted: this.mode === 'lazy' })
    return this.#feeds
  }

  /** Like `open`, but after a drop it opens the next table of this name. It creates none. */
  async openLatest(options: CallOptions): Promise<RowFeeds> {
    const first = await this.open(options)
    const feeds = first.latest.open.table.isDropped ? await first.reopen(options) : first.latest
    if (feeds === first) return feeds
    if (this.#successor?.feeds !== feeds) {
      const client = internalsOf(this.store, 'bindTables()')
      this.#successor = { feeds, opening: new Opening(client, () => this.#prepare(feeds)) }
    }
    await this.#successor.opening.wait(options)
    return feeds
  }

  /**
   * Whether a call on `used` can be repeated on a new table. No write to a dropped table commits.
   * Without a new table, the call's own error says best what is wrong.
   */
  async isReplaced(used: RowFeeds, error: unknown, options: CallOptions): Promise<boolean> {
    return (await this.#feeds?.isReplaced(used, error, options).catch(() => false)) ?? false
  }

  /** Leaves the table unopened if it is missing or has not been granted. */
  async tryOpen(options: CallOptions): Promise<void> {
    try {
      await this.open(options)
    } catch (error) {
      if (!hasCode(error, 'not_found', 'forbidden')) throw error
      this.#refusal = error
      this.#wasMissing ||= hasCode(error, 'not_found')
    }
  }

  /** Waits until the table exists. Resolves with undefined if the client is closed first. */
  async whenCreated(options: CallOptions): Promise<RowFeeds | undefined> {
    if (this.#feeds === undefined) await this.#watchCatalogue(options)
    if (this.#feeds !== undefined && this.#wasMissing) await this.#feeds.renewGrant()
    return this.#feeds
  }

  /** A backup may be older than an index of the definition. */
  async #prepare(feeds: RowFeeds): Promise<void> {
    const { table } = feeds.open
    await feeds.renewGrant()
    await table.reload(readerOf(this.store, {}))
    checkCompatible(this.name, table.descriptor, this.definition)
    if (this.mode === 'create') await migrateUnlessCopied(feeds.open, this.definition, {})
  }

  async #watchCatalogue(options: CallOptions): Promise<void> {
    const { timeout: _timeout, ...stop } = options
    const events = this.store.watch({ ...stop, key: descriptorKey(this.name), initial: true })
    for await (const { type } of events) {
      if (type === 'put') await this.tryOpen(options)
      if (this.#feeds !== undefined) break
      this.#wasMissing ||= type === 'synced'
    }
  }
}
