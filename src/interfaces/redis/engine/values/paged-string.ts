import type { ByteString } from '../../../../client/redis/reply.ts'
import type { PagedValue } from './paged-value.ts'
import { Tree } from './tree.ts'

const CHUNK_BYTES = 8192

const LENGTH = 0

export type Chunk = readonly [offset: number, bytes: ByteString]

/**
 * A long string, stored as chunks that start at multiples of the chunk size. Bytes that no chunk
 * covers are zero, so setting a distant bit of a bitmap writes a single chunk.
 */
export class PagedString {
  readonly #value: PagedValue
  readonly #chunks: Tree<Chunk>

  constructor(value: PagedValue) {
    this.#value = value
    this.#chunks = new Tree(value, 0, 1)
  }

  get length(): number {
    return (this.#value.attribute(LENGTH) ?? 0) as number
  }

  /** Iterates over the stored parts of a range. */
  *chunks(start: number, end: number): Generator<Chunk> {
    const first = this.#chunks.lowerBound([start - (start % CHUNK_BYTES)])
    for (const [offset, bytes] of this.#chunks.from(first)) {
      if (offset >= end) return
      const from = Math.max(start, offset)
      yield [from, bytes.slice(from - offset, end - offset)]
      if (offset + CHUNK_BYTES >= end) return
    }
  }

  slice(start: number, end: number): ByteString {
    this.#value.charge(end - start)
    let text = ''
    for (const [offset, bytes] of this.chunks(start, end)) {
      text = text.padEnd(offset - start, '\0') + bytes
    }
    return text.padEnd(Math.min(end, this.length) - start, '\0')
  }

  write(start: number, text: ByteString): void {
    const end = start + text.length
    for (let at = start; at < end;) {
      const offset = at - (at % CHUNK_BYTES)
      const part = text.slice(at - start, offset + CHUNK_BYTES - start)
      const old = this.#chunks.get([offset])?.[1] ?? ''
      this.#chunks.put([offset, overwrite(old, at - offset, part)])
      at += part.length
    }
    if (end > this.length) this.#value.setAttribute(LENGTH, end)
  }
}

/** Returns `text` with `part` at `offset`. A gap before it is filled with zero bytes. */
export function overwrite(text: ByteString, offset: number, part: ByteString): ByteString {
  return text.slice(0, offset).padEnd(offset, '\0') + part + text.slice(offset + part.length)
}
