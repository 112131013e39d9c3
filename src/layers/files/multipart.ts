import { failure, KeyMeshError } from '../../base/protocol/errors.ts'
import type { Tx } from '../../client/api/api.ts'
import { type NewContent, replaceFile, type Target } from './changes.ts'
import { createMd5 } from './chunks.ts'
import { collectIfDue } from './collector.ts'
import {
  type Attributes,
  type FileRecord,
  fileKey,
  leaseKey,
  type Mark,
  type Multipart,
  markKey,
  type PartRecord,
  partKey,
  partPrefix
} from './layout.ts'
import { markOps, putMark, readLiveMark, releaseExtents } from './marks.ts'
import type { Store } from './store.ts'
import { upload } from './upload.ts'

/** The limit keeps the file's record, which lists all parts, within one value. */
export const PARTS_MAX = 10_000
/** An upload that receives no part for this long expires, and its parts are deleted. */
const IDLE_MS_MAX = 7 * 86_400_000
/**
 * A new part postpones the upload's expiry at most this often. If every part did so, the
 * transactions of concurrent parts would conflict.
 */
const RENEWAL_MS = 3_600_000
const LEASE_MS = IDLE_MS_MAX + RENEWAL_MS
/** An id begins with the start time, because S3 lists uploads by time but pages them by id. */
const ID_TIME_DIGITS = 12

type UploadOptions = Partial<Pick<Multipart, 'checksum' | 'started'>>

/** Chooses the parts of the file, in order, and computes the file's checksums. */
export type PartSelector = (
  stored: ReadonlyMap<number, PartRecord>,
  multipart: Multipart
) => { readonly parts: readonly PartRecord[] } & Pick<FileRecord, 'checksums' | 'partChecksums'>

/**
 * Throws unless a repeated call asks for the file that the first one made. The numbers of its parts
 * are known until the upload is collected.
 */
export type RepeatCheck = (file: FileRecord, numbers: readonly number[] | undefined) => void

export class UnknownUploadError extends KeyMeshError {
  constructor() {
    super(failure('not_found', 'the upload does not exist; it may have been completed or aborted'))
  }
}

export function etagOfParts(parts: readonly Pick<PartRecord, 'etag'>[]): string {
  const md5 = createMd5()
  for (const { etag } of parts) md5.update(etag, 'hex')
  return `${md5.digest('hex')}-${parts.length}`
}

/** A file that is uploaded in parts, in any order and through any process. */
export class MultipartUpload {
  readonly id: string
  readonly #store: Store
  readonly #path: string

  static async create(
    store: Store,
    path: string,
    attributes: Attributes,
    { checksum, started = store.records.runtime.now() }: UploadOptions = {}
  ) {
    const { records, call } = store
    await store.claim()
    collectIfDue(store)
    const time = Math.floor(started).toString(16).padStart(ID_TIME_DIGITS, '0')
    const id = time + store.newId().slice(ID_TIME_DIGITS)
    const multipart = { path, attributes, checksum, started, usedParts: [] }
    await records.batch(markOps(id, { isOpen: true, extents: [], multipart }, LEASE_MS), call)
    return new MultipartUpload(store, path, id)
  }

  constructor(store: Store, path: string, id: string) {
    this.id = id
    this.#store = store
    this.#path = path
  }

  /** Rejects with UnknownUploadError unless the upload is open. */
  async checkOpen(): Promise<Multipart> {
    return this.#checkMark(
      await this.#store.records.get<Mark>(markKey(this.id), this.#store.strong)
    )
  }

  async writePart(number: number, open: (multipart: Multipart) => NewContent): Promise<PartRecord> {
    const { source, checksums } = open(await this.checkOpen())
    return await upload(this.#store, source, 0, async (tx, content) => {
      const key = partKey(this.id, number)
      const [previous, lease] = await Promise.all([
        tx.get<PartRecord>(key),
        tx.getEntry(leaseKey(this.id)),
        this.#read(tx)
      ])
      const modified = this.#store.records.runtime.now()
      const part = { ...content, number, modified, checksums: checksums?.() }
      tx.put(key, part)
      releaseExtents(this.#store, tx, previous?.extents)
      if ((lease?.expiresIn ?? 0) < IDLE_MS_MAX) tx.put(leaseKey(this.id), null, { ttl: LEASE_MS })
      return part
    })
  }

  async *parts(after = 0): AsyncGenerator<PartRecord> {
    const { records, strong } = this.#store
    const range = { prefix: partPrefix(this.id), start: partKey(this.id, after + 1) }
    for await (const { value } of records.scan<PartRecord>({ ...range, ...strong })) yield value
  }

  /** Makes a file of the parts that `select` returns. A repeated call returns the same file. */
  complete(
    select: PartSelector,
    condition?: Target['condition'],
    checkRepeat?: RepeatCheck
  ): Promise<FileRecord> {
    const { records, call } = this.#store
    return records.transaction(async (tx) => {
      const current = await tx.get<FileRecord>(fileKey(this.#path))
      if (current?.uploadId === this.id) {
        checkRepeat?.(current, (await tx.get<Mark>(markKey(this.id)))?.multipart?.usedParts)
        return current
      }
      const multipart = await this.#read(tx)
      const stored = new Map<number, PartRecord>()
      // Scan within the transaction, so that it retries if a part is replaced meanwhile. Otherwise
      // the file would refer to the old part's chunks, which get deleted.
      for await (const { value } of tx.scan<PartRecord>({ prefix: partPrefix(this.id) })) {
        stored.set(value.number, value)
      }
      const { parts, checksums, partChecksums } = select(stored, multipart)
      const record = {
        ...multipart.attributes,
        size: parts.reduce((sum, { size }) => sum + size, 0),
        etag: etagOfParts(parts),
        extents: parts.flatMap(({ extents }) => extents),
        modified: records.runtime.now(),
        checksums,
        partChecksums,
        uploadId: this.id
      }
      await replaceFile(this.#store, tx, { path: this.#path, condition }, record)
      this.#close(tx, { ...multipart, usedParts: parts.map(({ number }) => number) })
      return record
    }, call)
  }

  abort(): Promise<void> {
    const { records, call } = this.#store
    const options = { ...call, allowLowDisk: true }
    return records.transaction(async (tx) => this.#close(tx, await this.#read(tx)), options)
  }

  /**
   * Closes the upload. The collector deletes its parts later, because they may be too many for one
   * transaction.
   */
  #close(tx: Tx, multipart: Multipart): void {
    putMark(tx, this.id, { isOpen: false, extents: [], multipart }, this.#store.state.graceMs)
  }

  async #read(tx: Tx): Promise<Multipart> {
    return this.#checkMark(await readLiveMark(tx, this.id))
  }

  #checkMark(mark: Mark | undefined): Multipart {
    if (mark?.isOpen && mark.multipart?.path === this.#path) return mark.multipart
    throw new UnknownUploadError()
  }
}
