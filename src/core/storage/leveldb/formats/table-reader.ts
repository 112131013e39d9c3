import fs from 'node:fs'
import path from 'node:path'
import { ByteReader, equalBytes, Malformed } from '../../../../base/protocol/bytes.ts'
import { readFully } from '../../disk/file-readers.ts'
import {
  FOOTER_BYTES,
  KEY_SUFFIX_BYTES,
  type ReadFile,
  TABLE_MAGIC,
  type TableFile,
  TableIndex
} from './file-formats.ts'
import { fileName } from './file-names.ts'
import { fixed32At } from './little-endian.ts'
import { SNAPPY_RATIO_MAX } from './snappy.ts'

export interface LoadedTable {
  readonly index: TableIndex
  readonly read: ReadFile
}

/**
 * The size of the index of the table `file` in memory, or 0 if it is not compressed. Reads only a
 * few bytes, and checks no checksum. Throws Malformed or an error of the file system.
 */
export function compressedIndexBytes(file: string): number {
  const fd = fs.openSync(file, 'r')
  try {
    const { size } = fs.fstatSync(fd)
    if (size < FOOTER_BYTES) throw new Malformed('the table has no footer')
    const end = readFully(fd, size - FOOTER_BYTES, FOOTER_BYTES)
    if (!equalBytes(end.subarray(-TABLE_MAGIC.length), TABLE_MAGIC))
      throw new Malformed('the footer has a wrong magic number')
    const footer = new ByteReader(end)
    // The first two numbers locate the metaindex.
    const [, , offset = 0, length = 0] = Array.from({ length: 4 }, () => footer.varint())
    if (offset + length >= size) throw new Malformed('the index ends beyond the file')
    const [compression] = readFully(fd, offset + length, 1)
    // Snappy begins with the original length.
    const bytes = compression === 0 ? 0 : new ByteReader(readFully(fd, offset, 8)).varint()
    if (bytes > SNAPPY_RATIO_MAX * length) throw new Malformed('the index has a wrong length')
    return bytes
  } finally {
    fs.closeSync(fd)
  }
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
    this.#keyBytes = 0
    return this
  }

  /** Returns false at the end of the block. Throws Malformed. */
  next(): boolean {
    const reader = this.#reader
    if (reader.remaining === 0) return false
    const shared = reader.varint()
    if (shared > this.#keyBytes)
      throw new Malformed(`a key shares ${shared} bytes with one of ${this.#keyBytes}`)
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

  /** Moves to the next entry of `key`, which has no suffix. Returns false if there is none. */
  seek(key: Uint8Array): boolean {
    while (this.next()) {
      if (this.#keyBytes !== key.length + KEY_SUFFIX_BYTES) continue
      // Neighbours differ at their ends.
      let at = key.length - 1
      while (at >= 0 && this.#key[at] === key[at]) at--
      if (at < 0) return true
    }
    return false
  }

  get isTombstone(): boolean {
    return this.#key[this.#keyBytes - KEY_SUFFIX_BYTES] === 0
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
