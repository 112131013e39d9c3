import { equalBytes, utf8 } from '../../../base/protocol/bytes.ts'
import { invalid } from '../../../base/protocol/errors.ts'
import type { Tx } from '../../../client/api/api.ts'
import { bytes } from '../../../client/codecs/codecs.ts'
import { PATH_BYTES_MAX } from '../../files/arguments.ts'
import { isReadable, MissingChunkError } from '../../files/check.ts'
import { dataOf, isIntact } from '../../files/chunks.ts'
import { readChunk } from '../../files/download.ts'
import {
  type Content,
  type Extent,
  FILES,
  type FileRecord,
  fileKey,
  idOfKey,
  leaseKey,
  MARKS,
  type Mark,
  markKey,
  type PartRecord,
  parseRecord,
  partKey,
  partPrefix
} from '../../files/layout.ts'
import { markOps, readLiveMark, releaseExtents, scanMarks } from '../../files/marks.ts'
import { MultipartUpload, UnknownUploadError } from '../../files/multipart.ts'
import { isRunning } from '../../files/references.ts'
import { Store, StoreState } from '../../files/store.ts'
import { uploadCopy } from '../../files/upload.ts'
import { mapConcurrently } from '../../files/window.ts'
import { batched, itemsOf, mergeByKey } from '../../moments/merge.ts'
import {
  actionOf,
  type Change,
  type Counts,
  clusterTimeNow,
  type StoreJob,
  type StoreRestore
} from './store-restore.ts'

/** A file of the backup, of the cluster, or of both. */
interface Item {
  /** The key of the record after the selected prefix. */
  readonly key: Uint8Array
  readonly saved?: Uint8Array
}

interface SavedUpload {
  readonly id: string
  readonly path: string
  readonly mark: Mark
  readonly ttl: number
}

const FILES_IN_FLIGHT_MAX = 16
const BATCH_FILES = 64

/**
 * Restores each file as a new upload, with new extents. No mark can name those, so they are safe
 * from every collector, and a copy shares nothing with its original. The marks of the backup are
 * ignored, and so are its chunks that belong to no file or part.
 */
export class FilesRestore implements StoreRestore {
  readonly #job: StoreJob
  readonly #store: Store
  readonly #from: string
  readonly #to: string

  constructor(job: StoreJob) {
    this.#job = job
    this.#store = this.#storeAt(job.target)
    this.#from = job.from || FILES
    this.#to = job.to || FILES
  }

  async check(counts: Counts): Promise<void> {
    for await (const item of this.#items()) {
      counts[item.saved === undefined ? 'deleted' : 'files']++
      const path = this.#pathOf(item)
      const size = utf8(path).length
      if (item.saved === undefined || (size > 0 && size <= PATH_BYTES_MAX)) continue
      const rule = `a path must have 1 to ${PATH_BYTES_MAX} bytes`
      throw invalid(`a file would get the path ${JSON.stringify(path.slice(0, 80))}; ${rule}`)
    }
    for await (const { path } of this.#otherUploads()) {
      this.#job.onChange?.({ action: 'delete', kind: 'upload', name: path })
      counts.deleted++
    }
    const { onChange } = this.#job
    if (onChange === undefined) return
    const compare = (item: Item) => this.#changeOf(item)
    for await (const change of mapConcurrently(this.#items(), FILES_IN_FLIGHT_MAX, compare))
      if (change !== undefined) onChange(change)
    for await (const upload of this.#savedUploads()) await this.#reportUpload(upload)
  }

  async run(counts: Counts): Promise<void> {
    const restore = async (item: Item): Promise<void> => {
      const change = await this.#changeOf(item)
      if (item.saved === undefined) await this.#delete(this.#pathOf(item))
      else if (change && !(await this.#restoreFile(this.#pathOf(item), item.saved))) return
      counts[item.saved === undefined ? 'deleted' : 'files']++
      if (change !== undefined) this.#job.onChange?.(change)
    }
    for await (const _ of mapConcurrently(this.#items(), FILES_IN_FLIGHT_MAX, restore));
    for await (const { path, id } of this.#otherUploads()) {
      await new MultipartUpload(this.#store, path, id).abort().catch(ignoreEndedUpload)
      this.#job.onChange?.({ action: 'delete', kind: 'upload', name: path })
      counts.deleted++
    }
    for await (const upload of this.#savedUploads()) {
      await this.#reportUpload(upload)
      await this.#restoreUpload(upload)
    }
  }

  #items(): AsyncGenerator<Item> {
    const share = () => 1 / BATCH_FILES
    return itemsOf(mergeByKey(batched(this.#saved(), share), batched(this.#deletable(), share)))
  }

  async *#saved(): AsyncGenerator<Item> {
    const prefix = this.#savedKey(this.#from)
    for await (const { key, value } of this.#job.backup.puts(prefix)) {
      if (this.#job.isExact && key.length > prefix.length) return
      yield { key: key.subarray(prefix.length), saved: value }
    }
  }

  async *#deletable(): AsyncGenerator<Item> {
    if (!this.#job.deletesOthers) return
    const { chunks, strong } = this.#store
    const keys = chunks.namespace(this.#to).scan({ keysOnly: true, ...strong })
    for await (const { keyBytes } of keys) {
      if (this.#job.isExact && keyBytes.length > 0) return
      yield { key: keyBytes }
    }
  }

  #pathOf({ key }: Item): string {
    return this.#to.slice(FILES.length) + new TextDecoder('utf-8', { ignoreBOM: true }).decode(key)
  }

  async #changeOf(item: Item): Promise<Change | undefined> {
    const { chunks, strong } = this.#store
    const [name, { saved }] = [this.#pathOf(item), item]
    const stored = saved && (await chunks.get(fileKey(name), strong))
    if (await this.#isInPlace(parseRecord(saved), parseRecord(stored))) return undefined
    return { action: actionOf(saved, stored), kind: 'file', name }
  }

  async #restoreFile(path: string, value: Uint8Array): Promise<boolean> {
    const record = parseRecord(value)
    const name = `the file ${JSON.stringify(path)}`
    if (typeof record?.etag !== 'string') {
      this.#job.onSkipped(`${name} was not restored: keymesh/files did not write its record`)
      return false
    }
    return await this.#copy(name, record, (tx, extents) =>
      this.#replace(tx, path, { ...record, extents })
    )
  }

  /** Whether the cluster has this version of the file, readable and not marked for deletion. */
  async #isInPlace(saved?: FileRecord, current?: FileRecord): Promise<boolean> {
    const { records, strong } = this.#store
    if (typeof saved?.etag !== 'string') return false
    if (current === undefined || withoutIds(current) !== withoutIds(saved)) return false
    for (const [id] of current.extents) if (await records.has(markKey(id), strong)) return false
    const { uploadId } = current
    const upload = uploadId && (await records.get<Mark>(markKey(uploadId), strong))
    if (upload && upload.multipart?.usedParts.length === 0) return false
    return await isReadable(this.#store, current.extents)
  }

  #delete(path: string): Promise<void> {
    const { records, call } = this.#store
    return records.transaction((tx) => this.#replace(tx, path, undefined), call)
  }

  /** Unlike a write of a file, this also replaces an invalid record. */
  async #replace(tx: Tx, path: string, record: FileRecord | undefined): Promise<void> {
    const key = fileKey(path)
    const previous = parseRecord(await tx.namespace('', { codec: bytes }).get(key))
    if (record === undefined) tx.delete(key)
    else tx.put(key, record)
    releaseExtents(this.#store, tx, previous?.extents)
  }

  /** Resolves with false, and commits nothing, if a chunk cannot be found. */
  async #copy(
    name: string,
    { extents }: Content,
    commit: (tx: Tx, copies: readonly Extent[]) => Promise<void>
  ): Promise<boolean> {
    try {
      await uploadCopy(this.#store, extents, (key) => this.#readChunk(key), commit)
      return true
    } catch (error) {
      if (!(error instanceof MissingChunkError)) throw error
      this.#job.onSkipped(`${name} was not restored: ${error.message}`)
      return false
    }
  }

  /**
   * Falls back to the cluster, because a backup of a key prefix may have records without chunks.
   */
  async #readChunk(key: string): Promise<Uint8Array> {
    const saved = await this.#job.backup.get(this.#savedKey(key))
    if (saved !== undefined && isIntact(key, saved.value)) return dataOf(saved.value)
    const data = await readChunk(this.#storeAt(this.#job.source), key)
    if (data === undefined) throw new MissingChunkError(this.#job.source + key)
    return data
  }

  /** Yields the running multipart uploads that `deletesOthers` aborts. */
  async *#otherUploads(): AsyncGenerator<{ readonly path: string; readonly id: string }> {
    if (!this.#job.deletesOthers || this.#job.from !== '') return
    for await (const { id, mark, isLeased } of scanMarks(this.#store)) {
      if (!mark.isOpen || !isLeased || mark.multipart === undefined) continue
      const saved = await this.#job.backup.get(this.#savedKey(markKey(id)))
      if (saved === undefined) yield { path: mark.multipart.path, id }
    }
  }

  /** Yields the multipart uploads that were running, unless they have expired or become a file. */
  async *#savedUploads(): AsyncGenerator<SavedUpload> {
    const { backup, from } = this.#job
    const { chunks, strong } = this.#store
    if (from !== '') return
    for await (const { key, value } of backup.puts(this.#savedKey(MARKS))) {
      const id = idOfKey(new TextDecoder().decode(key))
      if (!equalBytes(key, this.#savedKey(markKey(id)))) continue
      const mark = parseRecord<Mark>(value)
      if (!mark?.isOpen || mark.multipart === undefined) continue
      const { path } = mark.multipart
      const lease = await backup.get(this.#savedKey(leaseKey(id)))
      const ttl = Math.floor((lease?.expiresAt ?? 0) - clusterTimeNow(this.#job.kv))
      const file = parseRecord(await chunks.get(fileKey(path), strong))
      if (ttl > 0 && file?.uploadId !== id) yield { id, path, mark, ttl }
    }
  }

  async #reportUpload({ id, path }: SavedUpload): Promise<void> {
    const { onChange } = this.#job
    if (onChange !== undefined && !(await this.#store.records.has(markKey(id), this.#store.strong)))
      onChange({ action: 'create', kind: 'upload', name: path })
  }

  /**
   * Adds what the cluster lacks of a multipart upload that was running. An upload that the cluster
   * knows to have ended stays ended, and a part that it has is not replaced.
   */
  async #restoreUpload({ id, path, mark, ttl }: SavedUpload): Promise<void> {
    const { records, call } = this.#store
    await records.txn(
      { if: [{ key: markKey(id), exists: false }], ops: markOps(id, mark, ttl) },
      call
    )
    if (!(await isRunning(this.#store, id))) return
    const name = `the unfinished upload of ${JSON.stringify(path)}`
    for await (const saved of this.#job.backup.puts(this.#savedKey(partPrefix(id)))) {
      const part = parseRecord<PartRecord>(saved.value)
      if (part !== undefined) await this.#restorePart(id, part, `part ${part.number} of ${name}`)
    }
  }

  async #restorePart(id: string, part: PartRecord, name: string): Promise<void> {
    const key = partKey(id, part.number)
    if (await this.#store.records.has(key, this.#store.strong)) return
    await this.#copy(name, part, async (tx, extents) => {
      const [mark, current] = await Promise.all([readLiveMark(tx, id), tx.getEntry(key)])
      // The client has ended the upload or sent this part meanwhile.
      if (mark === undefined || current !== undefined) throw new UnknownUploadError()
      tx.put(key, { ...part, extents })
    }).catch(ignoreEndedUpload)
  }

  #savedKey(key: string): Uint8Array {
    return utf8(this.#job.source + key)
  }

  #storeAt(prefix: string): Store {
    return new Store(this.#job.kv.namespace<unknown>(''), new StoreState(prefix), this.#job.call)
  }
}

const withoutIds = (record: FileRecord): string =>
  JSON.stringify({ ...record, extents: record.extents.map(([, size]) => size) })

function ignoreEndedUpload(error: unknown): void {
  if (!(error instanceof UnknownUploadError)) throw error
}
