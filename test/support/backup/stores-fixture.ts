import { utf8 } from '../../../src/base/protocol/bytes.ts'
import type { KeyMesh } from '../../../src/client/api/api.ts'
import { bytes } from '../../../src/client/codecs/codecs.ts'
import { writeBackupFile } from '../../../src/layers/backup-files/file-format.ts'
import { IndexedBackup } from '../../../src/layers/loading/indexed-backup.ts'
import { selectionOf } from '../../../src/layers/loading/selection.ts'
import { locateStores } from '../../../src/layers/loading/stores/locate.ts'
import { StoreSet } from '../../../src/layers/loading/stores/store-set.ts'
import { toArray } from '../files/workload.ts'
import { capture, sourceOf } from './fixture.ts'

export interface RestoreOptions {
  readonly prefix?: string
  readonly toPrefix?: string
  readonly deletesOthers?: boolean
  readonly signal?: AbortSignal
  /** Runs between the check and the first write. */
  readonly afterCheck?: () => Promise<unknown>
}

const NO_ID = '0'.repeat(32)

export const rawOf = (kv: KeyMesh): KeyMesh<Uint8Array> => kv.namespace('', { codec: bytes })

export const entriesOf = (kv: KeyMesh, prefix = '') => toArray(rawOf(kv).scan({ prefix }))

/** Saves the keys below `prefix`, which must not change meanwhile. */
export async function save(kv: KeyMesh, prefix = ''): Promise<IndexedBackup> {
  const records = (await entriesOf(kv, prefix)).map(({ keyBytes: key, value, expiresIn }) => {
    const expiresAt = expiresIn && Math.floor(kv.runtime.now() + expiresIn)
    return { type: 'put', key, value, expiresAt } as const
  })
  const ids = { id: NO_ID, cluster: NO_ID, time: 0, counter: 0 }
  const header = { ...ids, prefix: utf8(prefix), base: undefined, settledUpTo: [] }
  const contents = { header, users: undefined, records: [records] }
  return await IndexedBackup.open([sourceOf(await capture((to) => writeBackupFile(contents, to)))])
}

/** Restores the stores of a backup, as `keymesh restore` does after the plain keys. */
export async function restore(kv: KeyMesh, backup: IndexedBackup, options: RestoreOptions = {}) {
  const { prefix = '', toPrefix = prefix, deletesOthers = false, signal, afterCheck } = options
  const skipped: string[] = []
  const call = { timeout: 60_000, ...(signal && { signal }) }
  const onSkipped = (message: string): void => void skipped.push(message)
  const context = { kv: rawOf(kv), call, backup, deletesOthers, onSkipped }
  const selection = selectionOf(utf8(''), utf8(prefix), utf8(toPrefix))
  const stores = new StoreSet(context, await locateStores(context, selection))
  const planned = await stores.check()
  await afterCheck?.()
  const counts = { files: 0, rows: 0, deleted: 0 }
  await stores.run(counts)
  return { ...counts, planned, skipped }
}

/** Writes the keys of a backup as they are, which the first version with backups did. */
export async function copyRawKeys(kv: KeyMesh, backup: IndexedBackup, from = '', to = from) {
  for await (const { key, value, expiresAt } of backup.puts(utf8(from))) {
    const ttl = Math.floor((expiresAt ?? 0) - kv.runtime.now())
    if (expiresAt !== undefined && ttl <= 0) continue
    const target = rawOf(kv).namespace(to)
    await target.put(key.subarray(from.length), value, expiresAt === undefined ? {} : { ttl })
  }
}

/** Saves waiting for the grace period, during which an interrupted upload keeps its chunks. */
export async function endUploadLeases(kv: KeyMesh): Promise<void> {
  for (const { key } of await entriesOf(kv, 'files/u/'))
    if (key.endsWith('lease')) await kv.delete(key)
}
