import { errorCode } from '../../base/platform/errors.ts'
import { recordSize } from '../../base/protocol/backup/records.ts'
import { compareBytes, equalBytes, startsWith, utf8, utf8Text } from '../../base/protocol/bytes.ts'
import { errorOf, failure } from '../../base/protocol/errors.ts'
import { clockOffsetOf, shiftedExpiry } from '../../base/protocol/history/dates.ts'
import { internalsOf } from '../../client/calls/internals.ts'
import { MARKER } from '../../client/keys/claim-prefix.ts'
import { type BackupHeader, writeBackupFile } from '../../layers/backup-files/file-format.ts'
import type { ByteSource } from '../../layers/backup-files/file-reader.ts'
import { CHUNKS, FILES } from '../../layers/files/layout.ts'
import { IndexedBackup } from '../../layers/loading/indexed-backup.ts'
import { type Put, prefixOfMarker } from '../../layers/loading/restore-source.ts'
import { quoteKey } from '../../layers/loading/selection.ts'
import {
  FILES_LAYER,
  type Layer,
  layerOf,
  TABLES_LAYER
} from '../../layers/loading/stores/layers.ts'
import {
  type Cluster,
  checkTarget,
  describeStore,
  type LocatedStore,
  StoreFinder
} from '../../layers/loading/stores/locate.ts'
import { ownerTest, StoreSet } from '../../layers/loading/stores/store-set.ts'
import { refusal } from '../../layers/moments/cluster.ts'
import { batched } from '../../layers/moments/merge.ts'
import type { InputFiles } from '../data-files/input-files.ts'
import { NO_PREFIX } from '../input.ts'
import { printMessage } from '../output.ts'
import type { KeyRecord } from './record.ts'

/** This many bytes of records are sorted in memory. */
const RUN_BYTES = 16 * 1024 * 1024
/** Matches the key of a row, and captures the prefix of its store. */
const ROW_KEY = /^([^{]*)r\/([^/{]+)\/\{\2\.\d+\}/
const NO_ID = '0'.repeat(32)
const HEADER: BackupHeader = {
  id: NO_ID,
  cluster: NO_ID,
  time: 0,
  counter: 0,
  prefix: NO_PREFIX,
  base: undefined,
  settledUpTo: []
}

/**
 * Imports the keys of file, table and MQTT stores as a restore does. They are sorted into temporary
 * backups, which form a chain, so the last line of a key wins.
 */
export class ImportedStores {
  readonly #finder = new StoreFinder()
  readonly #layers = new Map<string, Layer>()
  /** The prefixes of the stores that the input has rows of. */
  readonly #rowPrefixes = new Set<string>()
  /** By the prefix of a store, the first key of the input that its layer would not write. */
  readonly #foreignKeys = new Map<string, Uint8Array>()
  #isOwned: (key: Uint8Array) => boolean = () => false
  #set: StoreSet | undefined
  #skipped = 0

  /** Call with each record of the input, before `check`. */
  add(record: KeyRecord): void {
    this.#finder.add(record)
    const row = record.key.includes(0x7b) && ROW_KEY.exec(new TextDecoder().decode(record.key))
    if (row) this.#rowPrefixes.add(row[1] as string)
    const prefix = prefixOfMarker(record.key)
    if (prefix === undefined || prefix.includes('{')) return
    const layer = layerOf(utf8Text(record.value))
    if (layer !== undefined) this.#layers.set(prefix, layer)
  }

  /** Whether the input has keys that look like those of a store. */
  get mayExist(): boolean {
    return this.#layers.size > 0 || this.#finder.hasCandidates
  }

  /** Rejects if the import would break a store. Reads `records` only if it touches one. */
  async check(cluster: Cluster, files: InputFiles, records: AsyncIterable<KeyRecord>) {
    for (const prefix of new Set([...this.#layers.keys(), ...this.#rowPrefixes])) {
      await requireReadable(cluster, prefix)
    }
    const found = await this.#finder.find(cluster)
    const layers = new Map([
      ...found.map(({ prefix, layer }) => [prefix, layer] as const),
      ...this.#layers
    ])
    const stores = [...layers].map(([prefix, layer]) => {
      return { layer, source: prefix, target: prefix, from: '', to: '', isExact: false }
    })
    if (stores.length === 0) return
    this.#isOwned = ownerTest(stores)
    const runs: ByteSource[] = []
    const { map } = internalsOf(cluster.kv, 'an import').context
    const owned = this.#owned(records, stores, clockOffsetOf(map))
    for await (const run of batched(owned, (put) => recordSize(put) / RUN_BYTES)) {
      const contents = { header: HEADER, users: undefined, records: [sorted(run)] }
      runs.push(await files.temporary('the input', (write) => writeBackupFile(contents, write)))
    }
    for (const store of stores) await this.#checkTarget(cluster, store)
    if (runs.length === 0) return
    const onSkipped = (message: string): void => {
      this.#skipped++
      printMessage(message)
    }
    const backup = await IndexedBackup.open(runs)
    const owners = await Promise.all(stores.map((store) => ownerIn(backup, store)))
    this.#isOwned = ownerTest(owners)
    for (const store of stores) {
      if (!(await hasLoneIndexes(backup, store))) continue
      onSkipped(
        `the input has no rows for ${describeStore({ ...store, prefix: store.source })}, so its ` +
          'index entries are left out; they are written together with their rows'
      )
    }
    this.#set = new StoreSet({ ...cluster, backup, deletesOthers: false, onSkipped }, stores)
    await this.#set.check()
  }

  /** Leaves out the records that `write` takes care of. */
  async *without<T extends KeyRecord>(records: AsyncIterable<T>): AsyncGenerator<T> {
    for await (const record of records) if (!this.#isOwned(record.key)) yield record
  }

  /** Returns the number of items that had to be left out. */
  async write(): Promise<number> {
    await this.#set?.run({ files: 0, rows: 0, deleted: 0 })
    return this.#skipped
  }

  /** A store that the input has with its marker is imported as it was, also with foreign keys. */
  async #checkTarget(cluster: Cluster, store: LocatedStore): Promise<void> {
    const { target: prefix, layer } = store
    const foreign = this.#foreignKeys.get(prefix)
    if (foreign !== undefined && !this.#layers.has(prefix)) {
      throw refusal(
        `the key ${quoteKey(foreign)} would break ${describeStore({ prefix, layer })}; choose ` +
          'another prefix with --to-prefix'
      )
    }
    const mayEnclose = (outer: string): boolean => this.#layers.has(outer)
    await checkTarget(cluster, store, { mayEnclose, ...(foreign && { mayHold: true }) })
  }

  async *#owned(
    records: AsyncIterable<KeyRecord>,
    stores: readonly LocatedStore[],
    offsetMs: number
  ) {
    const layouts = stores.map(({ target, layer }) => ({
      target,
      prefix: utf8(target),
      sections: layer.layout.sections.map((section) => utf8(target + section))
    }))
    for await (const { key, value, expiresAt: date } of records) {
      if (this.#isOwned(key)) {
        const expiresAt = date === undefined ? undefined : shiftedExpiry(date, -offsetMs)
        const [ownKey, ownValue] = [new Uint8Array(key), new Uint8Array(value)]
        yield { type: 'put', key: ownKey, value: ownValue, expiresAt } as const
        continue
      }
      for (const { target, prefix, sections } of layouts) {
        const isForeign = startsWith(key, prefix) && !sections.some((one) => startsWith(key, one))
        if (isForeign && !this.#foreignKeys.has(target)) this.#foreignKeys.set(target, key)
      }
    }
  }
}

/** Without the permission, the keys could only be written as they are, and break the store. */
async function requireReadable({ kv, call }: Cluster, prefix: string): Promise<void> {
  await kv.get(prefix + MARKER, call).catch((error: unknown) => {
    if (errorCode(error) !== 'forbidden') throw error
    const message =
      `an import into the store at ${JSON.stringify(prefix)} also needs the read permission on ` +
      'that prefix. Nothing was changed'
    throw errorOf(failure('forbidden', message))
  })
}

/**
 * Chunks are written as they are if the input has no file at all. An export may have been split,
 * and the files of a later part then need them.
 */
async function ownerIn(backup: IndexedBackup, store: LocatedStore): Promise<LocatedStore> {
  const { layer, source } = store
  if (layer !== FILES_LAYER || (await hasKeys(backup, source + FILES))) return store
  const sections = layer.sections.filter((section) => section !== CHUNKS)
  return { ...store, layer: { ...layer, sections } }
}

async function hasLoneIndexes(backup: IndexedBackup, { layer, source }: LocatedStore) {
  if (layer !== TABLES_LAYER || (await hasKeys(backup, `${source}r/`))) return false
  return await hasKeys(backup, `${source}i/`)
}

async function hasKeys(backup: IndexedBackup, prefix: string): Promise<boolean> {
  for await (const _ of backup.puts(utf8(prefix))) return true
  return false
}

/** Returns the last record of each key, in key order. */
function sorted(run: readonly Put[]): readonly Put[] {
  const all = run.toSorted((a, b) => compareBytes(a.key, b.key))
  return all.filter(({ key }, i) => !equalBytes(key, all[i + 1]?.key ?? NO_PREFIX))
}
