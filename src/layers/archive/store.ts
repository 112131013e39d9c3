import { DiskFault } from '../../base/platform/disk.ts'
import { concatBytes } from '../../base/protocol/bytes.ts'
import { KeyMeshError } from '../../base/protocol/errors.ts'
import { type ByteSource, InvalidBackup } from '../backup-files/file-reader.ts'

export type Produce = (write: (bytes: Uint8Array) => Promise<void>) => Promise<unknown>

/** Tells a failure of the store from one of the cluster, which may have the same code. */
export class StoreError extends KeyMeshError {}

export const isStoreFailure = (error: unknown): error is Error =>
  error instanceof StoreError || error instanceof DiskFault

/**
 * The directory or bucket that has an archive. A path is `FOLDER/NAME`. Files never change, and
 * each call sees the effects of all that ended before it. Methods reject with StoreError or
 * DiskFault.
 */
export interface ArchiveStore {
  /** For messages. */
  readonly location: string
  /** The file appears complete and durable, or not at all. Returns false if the path is taken. */
  create(path: string, produce: Produce): Promise<boolean>
  /**
   * Returns fewer than `length` bytes only at the end of the file, and undefined if it is absent.
   */
  read(path: string, offset: number, length: number): Promise<Uint8Array | undefined>
  /** Yields the names in any order; with `after`, only those that sort after it. */
  list(folder: string, after?: string): AsyncIterable<string>
  /** The file may be absent. */
  delete(path: string): Promise<void>
}

const READ_BYTES = 2 * 1024 * 1024
const READS_AHEAD_MAX = 16

/**
 * A small file takes one request. The further a file is read, the more requests run ahead. Returns
 * undefined if the file is absent.
 */
export async function openSource(
  store: Pick<ArchiveStore, 'location' | 'read'>,
  path: string,
  readBytes = READ_BYTES
): Promise<ByteSource | undefined> {
  const name = `${store.location}/${path}`
  const first = await store.read(path, 0, readBytes)
  if (first === undefined) return undefined
  const window = new Map<number, Promise<Uint8Array | undefined>>()
  const chunkAt = (index: number): Promise<Uint8Array | undefined> | undefined => {
    const end = index + Math.min(index, READS_AHEAD_MAX)
    for (const i of window.keys()) if (i < index || i >= end) window.delete(i)
    for (let i = index; i < end; i++) {
      const reading = window.get(i) ?? store.read(path, i * readBytes, readBytes)
      // A rejection counts only if the reader gets that far.
      reading.catch(() => {})
      window.set(i, reading)
    }
    return window.get(index)
  }
  const read = async (offset: number, length: number): Promise<Uint8Array> => {
    const start = offset - (offset % readBytes)
    const bytes = start === 0 ? first : await chunkAt(start / readBytes)
    if (bytes === undefined) throw new InvalidBackup(`${name} was deleted while it was being read`)
    const part = bytes.subarray(offset - start, offset - start + length)
    if (part.length === length || bytes.length < readBytes) return part
    return concatBytes([part, await read(offset + part.length, length - part.length)])
  }
  return { name, read }
}
