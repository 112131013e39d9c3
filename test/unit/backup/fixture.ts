import { BackupReader } from '../../../src/backup/file-reader.ts'
import type { Batches } from '../../../src/backup/merge.ts'
import { concatBytes } from '../../../src/protocol/bytes.ts'

/** Returns the bytes that `produce` writes. */
export async function capture(
  produce: (write: (bytes: Uint8Array) => Promise<void>) => Promise<unknown>
): Promise<Uint8Array> {
  const parts: Uint8Array[] = []
  await produce((bytes) => Promise.resolve(void parts.push(bytes)))
  return concatBytes(parts)
}

export function readerOf(file: Uint8Array): Promise<BackupReader> {
  const read = (at: number, length: number) => Promise.resolve(file.subarray(at, at + length))
  return BackupReader.open({ name: 'FILE', read })
}

export async function collect<T>(batches: Batches<T>): Promise<T[]> {
  const items: T[] = []
  for await (const batch of batches) items.push(...batch)
  return items
}

export async function* inBatches<T>(items: readonly T[], size = 2): Batches<T> {
  for (let at = 0; at < items.length; at += size)
    yield await Promise.resolve(items.slice(at, at + size))
}
