import { concatBytes } from '../../base/protocol/bytes.ts'
import { type ByteSource, InvalidBackup } from '../backup/file-reader.ts'

export type Produce = (write: (bytes: Uint8Array) => Promise<void>) => Promise<unknown>

/**
 * The directory or bucket that has an archive. A path is `FOLDER/NAME`. Files never change, and
 * each call sees the effects of all that ended before it.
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

/** Reads ahead, so that a small file takes one request. Returns undefined if the file is absent. */
export async function openSource(
  store: ArchiveStore,
  path: string,
  readBytes = READ_BYTES
): Promise<ByteSource | undefined> {
  const name = `${store.location}/${path}`
  const first = await store.read(path, 0, readBytes)
  if (first === undefined) return undefined
  let window = { start: 0, bytes: first }
  const read = async (offset: number, length: number): Promise<Uint8Array> => {
    const start = offset - (offset % readBytes)
    const bytes = start === window.start ? window.bytes : await store.read(path, start, readBytes)
    if (bytes === undefined) throw new InvalidBackup(`${name} was deleted while it was being read`)
    window = { start, bytes }
    const part = bytes.subarray(offset - start, offset - start + length)
    if (part.length === length || bytes.length < readBytes) return part
    return concatBytes([part, await read(offset + part.length, length - part.length)])
  }
  return { name, read }
}
