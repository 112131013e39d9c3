import fs from 'node:fs'
import path from 'node:path'
import { ByteReader } from '../../../../base/protocol/bytes.ts'
import { KEY_SUFFIX_BYTES, type ReadFile, type TableFile, TableIndex } from './file-formats.ts'
import { fileName } from './file-names.ts'
import { fixed32At } from './little-endian.ts'

export interface LoadedTable {
  readonly index: TableIndex
  readonly read: ReadFile
}

/** Reads a whole table into memory. Throws Malformed or an error of the file system. */
export function loadTable(directory: string, { number, bytes }: TableFile): LoadedTable {
  const { buffer, byteOffset, length } = fs.readFileSync(
    path.join(directory, fileName(number, 'ldb'))
  )
  const file = new Uint8Array(buffer, byteOffset, length)
  const read: ReadFile = (start, end) => file.subarray(start, end)
  return { index: new TableIndex(bytes, read), read }
}

/**
 * Steps through the entries of data blocks, without allocating memory for each.
 *
 * Layout of a block: entries · offsets of restart points u32 · their count u32.
 * Entry: bytes shared with the previous key, other key bytes, value length varints · the other key
 * bytes · value.
 */
export class BlockReader {
  #reader = new ByteReader(new Uint8Array(0))
  #block: Uint8Array = new Uint8Array(0)
  #key = new Uint8Array(256)
  #keyBytes = 0
  #valueBytes = 0

  /** Moves before the first entry of `contents`, an uncompressed block. */
  reset(contents: Uint8Array): this {
    const restarts = fixed32At(contents, contents.length - 4)
    this.#block = contents.subarray(0, -4 * (restarts + 1))
    this.#reader = new ByteReader(this.#block)
    return this
  }

  /** Returns false at the end of the block. */
  next(): boolean {
    const reader = this.#reader
    if (reader.remaining === 0) return false
    const shared = reader.varint()
    const keyBytes = shared + reader.varint()
    this.#valueBytes = reader.varint()
    const shift = reader.offset - shared
    reader.skip(keyBytes - shared + this.#valueBytes)
    if (keyBytes > this.#key.length) {
      const larger = new Uint8Array(2 * keyBytes)
      larger.set(this.#key)
      this.#key = larger
    }
    for (let i = shared; i < keyBytes; i++) this.#key[i] = this.#block[shift + i] as number
    this.#keyBytes = keyBytes
    return true
  }

  /** The key with its suffix. It is overwritten by `next`. */
  get key(): Uint8Array {
    return this.#key.subarray(0, this.#keyBytes)
  }

  get value(): Uint8Array {
    const end = this.#reader.offset
    return this.#block.subarray(end - this.#valueBytes, end)
  }

  /** Compares the keys of two readers, without their suffixes. */
  compare(other: BlockReader): number {
    const length = Math.min(this.#keyBytes, other.#keyBytes) - KEY_SUFFIX_BYTES
    for (let i = 0; i < length; i++) {
      const difference = (this.#key[i] as number) - (other.#key[i] as number)
      if (difference !== 0) return difference
    }
    return this.#keyBytes - other.#keyBytes
  }
}
