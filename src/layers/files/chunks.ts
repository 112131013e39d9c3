import { createHash, type Hash } from 'node:crypto'
import { CHUNK_BYTES, HASH_BYTES } from './layout.ts'

export const createMd5 = (): Hash => createHash('md5')

export const dataOf = (chunk: Uint8Array): Uint8Array => chunk.subarray(HASH_BYTES)

/**
 * The hash includes the key, so a chunk that belongs to another file or position fails the check.
 */
const hashOf = (key: string, chunk: Uint8Array): Buffer =>
  createHash('sha256').update(`${key}\n`).update(dataOf(chunk)).digest()

export function setHash(key: string, chunk: Uint8Array): void {
  chunk.set(hashOf(key, chunk))
}

export function isIntact(key: string, chunk: Uint8Array): boolean {
  return hashOf(key, chunk).equals(chunk.subarray(0, HASH_BYTES))
}

/** Copies `source` into chunks, whose hashes are not set yet. The source may reuse its buffers. */
export async function* splitIntoChunks(
  source: AsyncIterable<Uint8Array>,
  beforeChunk: () => Promise<void>
): AsyncGenerator<Uint8Array> {
  let chunk: Uint8Array | undefined
  let length = HASH_BYTES
  for await (let rest of source) {
    while (rest.length > 0) {
      if (chunk === undefined) await beforeChunk()
      chunk ??= Buffer.allocUnsafe(HASH_BYTES + CHUNK_BYTES)
      const piece = rest.subarray(0, chunk.length - length)
      chunk.set(piece, length)
      length += piece.length
      rest = rest.subarray(piece.length)
      if (length < chunk.length) break
      yield chunk
      chunk = undefined
      length = HASH_BYTES
    }
  }
  if (chunk !== undefined) yield chunk.subarray(0, length)
}
