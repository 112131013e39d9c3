import { concatBytes, utf8, utf8Text } from '../../../base/protocol/bytes.ts'
import { spanOfPrefix } from '../../../base/protocol/reads/scan.ts'
import { refusal } from '../../moments/cluster.ts'
import { batched, itemsOf } from '../../moments/merge.ts'
import {
  DESCRIPTOR_CODEC,
  type Descriptor,
  descriptorKey,
  isDescriptor,
  type Store
} from '../../tables/catalogue.ts'
import { dropStoredTable } from '../../tables/drop-table.ts'
import { outlivesDrop, tombstoneIn, tombstoneKey, tombstoneOf } from '../../tables/tombstones.ts'
import { type Counts, originOf, type StoreJob, type StoreRestore } from './store-restore.ts'
import { hasSameShape, nameOfRow, TableRestore } from './table.ts'

/** Returns the first key at or after `start` that begins with `section`. */
type FirstKey = (section: string, start: Uint8Array) => Promise<Uint8Array | undefined>

const DELETES_AT_ONCE = 256

/** Decides what happens to each selected table of a store. */
export class TablesRestore implements StoreRestore {
  readonly #job: StoreJob
  readonly #store: Store
  readonly #steps: StoreRestore[] = []

  constructor(job: StoreJob) {
    this.#job = job
    this.#store = job.kv.namespace(job.target)
  }

  async check(counts: Counts): Promise<void> {
    for (const [source, name] of await this.#selectedTables()) {
      this.#steps.push(...(await this.#stepsOf(source, name)))
    }
    for (const step of this.#steps) await step.check(counts)
  }

  async run(counts: Counts): Promise<void> {
    for (const step of this.#steps) await step.run(counts)
  }

  /** Returns the name of each table in the backup, and its name in the cluster. */
  async #selectedTables(): Promise<(readonly [string, string])[]> {
    const { from, to, deletesOthers } = this.#job
    const [source, name] = [from, to].map((prefix) => /^r\/([^/]+)\//.exec(prefix)?.[1])
    if (source !== undefined && name !== undefined) return [[source, name]]
    const saved = await tableNames((section, start) => this.#firstSaved(section, start))
    const stored = deletesOthers
      ? await tableNames((section, start) => this.#firstStored(section, start))
      : []
    const names = [...new Set([...saved, ...stored])]
    return names.filter((one) => `r/${one}`.startsWith(from)).map((one) => [one, one])
  }

  async #stepsOf(source: string, name: string): Promise<StoreRestore[]> {
    const job = this.#job
    const current = await this.#storedDescriptor(name)
    const tombstone = tombstoneIn(await this.#store.get(tombstoneKey(name), job.call))
    const hasRows = await this.#hasSavedRows(source)
    const entry = await job.backup.get(utf8(job.source + descriptorKey(source)))
    const own = descriptorOf(entry?.value)
    // A backup of a key prefix may have rows without their descriptor.
    const saved = own ?? (hasRows ? await this.#descriptorForRows(source, name) : undefined)
    const restore = (plan: { saved?: Descriptor | undefined; current?: Descriptor | undefined }) =>
      new TableRestore(job, { source, name, saved: plan.saved, current: plan.current, tombstone })
    if (saved === undefined && (hasRows || entry !== undefined)) {
      const reason = entry
        ? 'its catalogue entry is invalid'
        : `neither ${originOf(job)} nor the cluster has its catalogue entry`
      return [step(() => job.onSkipped(`the table ${source} was not restored: ${reason}`))]
    }
    const isWhole = `r/${name}/`.startsWith(job.to)
    if (saved === undefined) {
      if (!job.deletesOthers) return []
      // Leave no fence that was not there, because a program that knows of no drops could not
      // create the table again.
      if (job.from === '' || (job.isMoment && isWhole))
        return [this.#drop(name, { keepsFences: tombstone !== undefined })]
      return current ? [restore({ current })] : []
    }
    if (current !== undefined && hasSameShape(saved, current)) return [restore({ saved, current })]
    if (job.deletesOthers && isWhole) {
      const dropped = current ? tombstoneOf(current, tombstone) : tombstone
      const plan = { source, name, saved, current: undefined, tombstone: dropped }
      return [this.#drop(name, { keepsFences: true }), new TableRestore(job, plan)]
    }
    if (current === undefined) return [restore({ saved })]
    throw refusal(
      `the table ${name} has another key or other shards than in ${originOf(job)}. Restore a ` +
        `copy with --table ${source} --to NAME, or stop its programs and replace it with ` +
        '--delete-others'
    )
  }

  /** Rows that a drop had not yet deleted at the time of the backup do not count. */
  async #hasSavedRows(table: string): Promise<boolean> {
    const { backup, source } = this.#job
    const tombstone = tombstoneIn((await backup.get(utf8(source + tombstoneKey(table))))?.value)
    if (tombstone?.isPurged === false) return false
    return (await this.#firstSaved(`r/${table}/`, utf8(`r/${table}/`))) !== undefined
  }

  /** Returns the table's descriptor in the cluster without its indexes, which are not saved. */
  async #descriptorForRows(source: string, name: string): Promise<Descriptor | undefined> {
    const { kv, call } = this.#job
    const stored = descriptorOf(await kv.get(this.#job.source + descriptorKey(source), call))
    const found = stored ?? (source === name ? await this.#storedDescriptor(name) : undefined)
    return found && { ...found, indexes: [] }
  }

  async #storedDescriptor(name: string): Promise<Descriptor | undefined> {
    return descriptorOf(await this.#store.get(descriptorKey(name), this.#job.call))
  }

  /**
   * Drops a table as `dropTable` does, which reads no row and maintains no index. Then deletes the
   * keys that a drop does not know, such as those of a table without a valid descriptor.
   */
  #drop(name: string, { keepsFences }: { readonly keepsFences: boolean }): StoreRestore {
    const { call, onChange } = this.#job
    const count = async (counts: Counts): Promise<void> => {
      if (!(await this.#store.has(descriptorKey(name), call))) return
      const rows = { prefix: `r/${name}/`, ...call }
      counts.deleted += 1 + (await this.#store.count(rows))
      if (onChange === undefined) return
      onChange({ action: 'delete', kind: 'table', name })
      const descriptor = await this.#storedDescriptor(name)
      for await (const { value } of this.#store.scan(rows))
        onChange({ action: 'delete', kind: 'row', name: nameOfRow(name, descriptor, value) })
    }
    const run = async (counts: Counts): Promise<void> => {
      await count(counts)
      if (await this.#storedDescriptor(name)) await dropStoredTable(this.#store, name, call)
      else await this.#store.delete(descriptorKey(name), call)
      for await (const entry of this.#store.scan({ prefix: `v/${name}/`, ...call })) {
        if (!(keepsFences && outlivesDrop(name, entry)))
          await this.#store.delete(entry.keyBytes, call)
      }
      for (const section of ['r', 'i']) {
        const keys = this.#store.scan({ prefix: `${section}/${name}/`, keysOnly: true, ...call })
        for await (const batch of batched(keys, () => 1 / DELETES_AT_ONCE)) {
          await Promise.all(batch.map(({ keyBytes }) => this.#store.delete(keyBytes, call)))
        }
      }
    }
    return { check: count, run }
  }

  async #firstSaved(section: string, start: Uint8Array): Promise<Uint8Array | undefined> {
    const prefix = utf8(this.#job.source)
    const { end } = spanOfPrefix(concatBytes([prefix, utf8(section)]))
    const records = this.#job.backup.scan({ start: concatBytes([prefix, start]), end })
    for await (const { key } of itemsOf(records)) return key.subarray(prefix.length)
    return undefined
  }

  async #firstStored(prefix: string, start: Uint8Array): Promise<Uint8Array | undefined> {
    const keys = this.#store.scan({ prefix, start, limit: 1, keysOnly: true, ...this.#job.call })
    for await (const { keyBytes } of keys) return keyBytes
    return undefined
  }
}

const step = (run: () => void): StoreRestore => ({
  check: () => Promise.resolve(),
  run: () => Promise.resolve(run())
})

const descriptorOf = (value: Uint8Array | undefined): Descriptor | undefined =>
  value !== undefined && isDescriptor(value) ? DESCRIPTOR_CODEC.decode(value) : undefined

/** Lists the tables that have a descriptor or rows, with one read for each. */
async function tableNames(firstKey: FirstKey): Promise<string[]> {
  const names: string[] = []
  for (const section of ['c/', 'r/']) {
    for (let key = await firstKey(section, utf8(section)); key !== undefined;) {
      const slash = key.indexOf(0x2f, section.length)
      names.push(utf8Text(key.subarray(section.length, slash < 0 ? undefined : slash)) ?? '')
      // The byte after the slash is `0`, which sorts after all rows of the table.
      const next = slash < 0 ? [key, Uint8Array.of(0)] : [key.subarray(0, slash), utf8('0')]
      key = await firstKey(section, concatBytes(next))
    }
  }
  return names
}
