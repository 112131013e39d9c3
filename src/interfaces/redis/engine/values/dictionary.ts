import type { ByteString } from '../../../../client/redis/reply.ts'
import type { PagedValue } from './paged-value.ts'
import { Tree } from './tree.ts'

/**
 * Up to this size, Redis keeps insertion order and returns a whole collection in one scan call.
 * Programs rely on both.
 */
export const SMALL_COLLECTION_SIZE_MAX = 128
/** If any element is longer than this, Redis no longer treats the collection as small. */
const SHORT_ELEMENT_BYTES_MAX = 64
const LONG_ELEMENTS_MAX = 16
/** A dictionary with more pages than this is ordered by hash instead of being searched linearly. */
const LINEAR_PAGES_MAX = 8
/** So is a larger one, because ordering writes all entries again, which must fit into one write. */
const LINEAR_BYTES_MAX = 256 * 1024
/** Shorter entries reach the limit of pages long before that of bytes. */
const LARGE_ENTRY_BYTES = 4096

const IS_HASHED = 0

/**
 * `value` is empty for a set member. `hash` is the hash code of `name`, or 0 in a small dictionary.
 */
export type DictionaryEntry = readonly [hash: number, name: ByteString, value: ByteString]

export interface ScanPage<T> {
  /** 0 after the last page. */
  readonly cursor: number
  readonly items: readonly T[]
}

/**
 * The fields of a Redis hash or the members of a set. A small dictionary keeps insertion order. A
 * large one is ordered by the hash codes of the names, so that a hash code can serve as a scan
 * cursor that stays valid across all changes.
 */
export class Dictionary {
  readonly #value: PagedValue
  #tree: Tree<DictionaryEntry>

  constructor(value: PagedValue) {
    this.#value = value
    this.#tree = new Tree(value, 0, this.isHashed ? 2 : 0)
  }

  get isHashed(): boolean {
    return this.#value.attribute(IS_HASHED) === 1
  }

  get size(): number {
    return this.#tree.size
  }

  /** Requires: the position exists. */
  at(position: number): DictionaryEntry {
    return this.#tree.at(position) as DictionaryEntry
  }

  entries(): DictionaryEntry[] {
    return this.#tree.slice()
  }

  *names(): Generator<ByteString> {
    for (const entry of this.#tree.from(0)) yield entry[1]
  }

  get(name: ByteString): ByteString | undefined {
    if (this.isHashed) return this.#tree.get([hashOf(name), name])?.[2]
    const position = this.#tree.indexOf(1, name)
    return position < 0 ? undefined : this.at(position)[2]
  }

  has(name: ByteString): boolean {
    return this.get(name) !== undefined
  }

  /** Returns whether the name is new. */
  set(name: ByteString, value: ByteString): boolean {
    const tree = this.#tree
    if (this.isHashed) return tree.put([hashOf(name), name, value]) === undefined
    const position = tree.indexOf(1, name)
    if (position < 0) tree.insertAt(tree.size, [0, name, value])
    else tree.replaceAt(position, [0, name, value])
    const isLong = Math.max(name.length, value.length) > SHORT_ELEMENT_BYTES_MAX
    const sizeMax = isLong ? LONG_ELEMENTS_MAX : SMALL_COLLECTION_SIZE_MAX
    const isLarge = tree.size > sizeMax || tree.width > LINEAR_PAGES_MAX
    if (isLarge || this.#outgrowsLinear(name.length + value.length)) this.#orderByHash()
    return position < 0
  }

  /** Adds a member to a set, and returns whether it is new. */
  add(name: ByteString): boolean {
    return !this.has(name) && this.set(name, '')
  }

  delete(name: ByteString): boolean {
    if (this.isHashed) return this.#tree.delete([hashOf(name), name]) !== undefined
    const position = this.#tree.indexOf(1, name)
    if (position >= 0) this.#tree.remove(position, position + 1)
    return position >= 0
  }

  /** Returns the names that it removes. Requires: the positions exist, and ascend. */
  removeAt(positions: ArrayLike<number>): ByteString[] {
    return this.#tree.removeAt(positions).map((entry) => entry[1])
  }

  scan(cursor: number, count: number): ScanPage<DictionaryEntry> {
    if (this.isHashed) return scanByHash(this.#tree, cursor, count)
    return { cursor: 0, items: this.entries() }
  }

  /**
   * Whether the entry that was just set takes the dictionary over its limit of bytes. False for one
   * that an earlier release has left far above it, because ordering that one could fail the write.
   */
  #outgrowsLinear(entryBytes: number): boolean {
    if (entryBytes < LARGE_ENTRY_BYTES) return false
    let bytes = 0
    for (const [, name, value] of this.entries()) bytes += name.length + value.length
    return bytes > LINEAR_BYTES_MAX && bytes - entryBytes <= 2 * LINEAR_BYTES_MAX
  }

  #orderByHash(): void {
    const entries = this.#tree.remove(0, Infinity)
    this.#value.setAttribute(IS_HASHED, 1)
    this.#tree = new Tree(this.#value, 0, 2)
    for (const [, name, value] of entries) this.set(name, value)
  }
}

/**
 * Returns the next `count` items, or fewer at the end. Returns more if necessary to keep items with
 * the same hash together.
 */
export function scanByHash<T extends readonly [number, ByteString, ByteString | number]>(
  tree: Tree<T>,
  cursor: number,
  count: number
): ScanPage<T> {
  const items: T[] = []
  for (const item of tree.from(tree.lowerBound([cursor]))) {
    if (items.length >= count && item[0] !== items.at(-1)?.[0]) return { cursor: item[0], items }
    items.push(item)
  }
  return { cursor: 0, items }
}

/** The upper 28 bits of 32-bit FNV-1a. This function is part of the storage format. */
export function hashOf(name: ByteString): number {
  let hash = 0x811c9dc5
  for (let i = 0; i < name.length; i++) hash = Math.imul(hash ^ name.charCodeAt(i), 0x01000193)
  return hash >>> 4
}
