import { concatBytes } from '../../../src/base/protocol/bytes.ts'
import { BackupReader, type ByteSource } from '../../../src/layers/backup-files/file-reader.ts'
import type { Batches } from '../../../src/layers/moments/merge.ts'

/** Returns the bytes that `produce` writes. */
export async function capture(
  produce: (write: (bytes: Uint8Array) => Promise<void>) => Promise<unknown>
): Promise<Uint8Array> {
  const parts: Uint8Array[] = []
  await produce((bytes) => Promise.resolve(void parts.push(bytes)))
  return concatBytes(parts)
}

export function sourceOf(file: Uint8Array): ByteSource {
  const read = (at: number, length: number) => Promise.resolve(file.subarray(at, at + length))
  return { name: 'FILE', read }
}

export const readerOf = (file: Uint8Array): Promise<BackupReader> =>
  BackupReader.open(sourceOf(file))

export async function collect<T>(batches: Batches<T>): Promise<T[]> {
  const items: T[] = []
  for await (const batch of batches) items.push(...batch)
  return items
}

export async function* inBatches<T>(items: readonly T[], size = 2): Batches<T> {
  for (let at = 0; at < items.length; at += size)
    yield await Promise.resolve(items.slice(at, at + size))
}
