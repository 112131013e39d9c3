import { ConflictError } from '../../base/protocol/errors.ts'
import type { Tx } from '../../client/api/api.ts'
import { collectIfDue, collectReleased } from './collector.ts'
import { type Attributes, type FileRecord, fileKey, INLINE_BYTES_MAX } from './layout.ts'
import { releaseExtents } from './marks.ts'
import type { Store } from './store.ts'
import { upload } from './upload.ts'

export interface Target {
  readonly path: string
  /** Decides whether the change may replace `current`. */
  readonly condition?: ((current: FileRecord | undefined) => boolean) | undefined
}

export interface NewContent {
  readonly source: AsyncIterable<Uint8Array>
  /** Called after the source has ended. */
  readonly checksums?: () => FileRecord['checksums']
}

export interface NewFile extends Target, NewContent {
  readonly attributes: Attributes
}

export async function writeFile(store: Store, file: NewFile): Promise<FileRecord> {
  const { records } = store
  await store.claim()
  collectIfDue(store)
  // Fail early, to avoid a useless upload. The commit checks the condition again.
  if (file.condition !== undefined) {
    checkCondition(store, file, await records.getEntry(fileKey(file.path), store.strong))
  }
  return await upload(store, file.source, INLINE_BYTES_MAX, async (tx, content) => {
    const modified = records.runtime.now()
    const record = { ...file.attributes, ...content, modified, checksums: file.checksums?.() }
    await replaceFile(store, tx, file, record)
    return record
  })
}

/** Replaces the tags of a file, and nothing else. Resolves with whether the file exists. */
export function setTags(store: Store, path: string, tags: Attributes['tags']): Promise<boolean> {
  const key = fileKey(path)
  return store.records.transaction(async (tx) => {
    const value = await tx.get(key)
    if (value !== undefined) tx.put(key, { ...store.checkRecord(path, value), tags })
    return value !== undefined
  }, store.call)
}

/** Resolves with whether the file existed. */
export async function deleteFile(store: Store, target: Target): Promise<boolean> {
  collectIfDue(store)
  return (await deleteRecord(store, target)) !== undefined
}

/** Deletes the file and then its chunks, so that no moment has a file without them. */
export async function deleteImmediately(store: Store, target: Target): Promise<boolean> {
  const record = await deleteRecord(store, target)
  if (record !== undefined) await collectReleased(store, record.extents)
  return record !== undefined
}

function deleteRecord(store: Store, target: Target): Promise<FileRecord | undefined> {
  const options = { ...store.call, allowLowDisk: true }
  return store.records.transaction((tx) => replaceFile(store, tx, target, undefined), options)
}

/**
 * Writes the file's record, or deletes it if `record` is undefined. Schedules the previous
 * version's chunks for deletion, and returns that version.
 */
export async function replaceFile(
  store: Store,
  tx: Tx,
  target: Target,
  record: FileRecord | undefined
): Promise<FileRecord | undefined> {
  const key = fileKey(target.path)
  const previous = checkCondition(store, target, await tx.getEntry(key))
  if (record === undefined) tx.delete(key)
  else tx.put(key, record)
  releaseExtents(store, tx, previous?.extents)
  return previous
}

/** Returns the current record. Throws ConflictError. */
function checkCondition(
  store: Store,
  { path, condition }: Target,
  entry: { readonly value: unknown; readonly revision: number } | undefined
): FileRecord | undefined {
  const current = entry && store.checkRecord(path, entry.value)
  if (condition === undefined || condition(current)) return current
  const state = current === undefined ? 'does not exist' : `exists with the ETag ${current.etag}`
  const message = `the condition failed: the file ${JSON.stringify(path)} ${state}`
  throw Object.assign(new ConflictError(entry?.revision ?? 0, undefined), { message })
}
