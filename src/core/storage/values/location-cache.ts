import { free } from '../../../base/platform/large-buffers.ts'
import { u32At } from '../../../base/protocol/bytes.ts'
import type { GroupId } from '../../../base/protocol/ids.ts'
import type { FileNumber, Location } from '../layout/reference.ts'
import { type Generation, generationOfStateKey, isUserKey } from '../layout/store-keys.ts'
import { hashKey } from '../structures/key-table.ts'

/**
 * An entry has three words: the hash of the key, the high bits of the length with the offset, and
 * the file with the low bits of the length.
 */
const WORDS = 3
const BUCKET_ENTRIES = 8
const BUCKET_WORDS = WORDS * BUCKET_ENTRIES
const BUCKET_BYTES = Int32Array.BYTES_PER_ELEMENT * BUCKET_WORDS
/** If tables doubled, the first groups to do so would take the memory that the others need. */
const GROWTH_SHARE = 1 / 8
/** Enough for value files of the default size. */
const OFFSET_BITS = 26
const OFFSET_MAX = 2 ** OFFSET_BITS - 1
const LOW_BITS = 13
const LOW_MASK = 2 ** LOW_BITS - 1
/** Beside the read of a longer value, the lookup of its reference hardly counts. */
const LENGTH_MAX = 2 ** (LOW_BITS + 32 - OFFSET_BITS) - 1
const FILE_MASK = 2 ** (32 - LOW_BITS) - 1
/** No key has this hash. */
const FREE = 0

/** location-file.ts stores this, so other entries or another hash need a new FORMAT. */
export interface GroupLocations {
  readonly generation: Generation
  words: Int32Array
}

export interface LocationCacheOptions {
  readonly bytesMax: number
  readonly hashSeed: number
  readonly lastFile: () => FileNumber
}

/**
 * Remembers where the values of user keys are, in 12 bytes per key. A hit saves a lookup in
 * LevelDB. Writes and lookups fill it.
 *
 * An entry has only a hash of its key. It is the latest location of some key with that hash, as
 * long as `update` gets every write. So a reader must check the hash of the record that it finds.
 */
export class LocationCache {
  readonly hashSeed: number
  readonly #options: LocationCacheOptions
  readonly #groups = new Map<GroupId, GroupLocations>()
  #bytes = 0
  #evictions = 0

  constructor(options: LocationCacheOptions) {
    this.#options = options
    this.hashSeed = options.hashSeed
  }

  get bytes(): number {
    return this.#bytes
  }

  /** The share of its memory that is in use. It exceeds 1 once no table can grow. */
  get fill(): number {
    return (this.#bytes + BUCKET_BYTES) / this.#options.bytesMax
  }

  get tables(): ReadonlyMap<GroupId, GroupLocations> {
    return this.#groups
  }

  find(key: Uint8Array): Location | undefined {
    const words = this.#tableOf(key)?.words
    const at = words === undefined ? -1 : positionOf(words, this.hashOf(key))
    if (words === undefined || at < 0) return undefined
    const withOffset = words[at + 1] as number
    const withFile = words[at + 2] as number
    const last = this.#options.lastFile()
    return {
      file: last - ((last - (withFile >>> LOW_BITS)) & FILE_MASK),
      offset: withOffset & OFFSET_MAX,
      length: ((withOffset >>> OFFSET_BITS) << LOW_BITS) | (withFile & LOW_MASK)
    }
  }

  /** Call with a reference that was read from the group's current generation. */
  onRead(key: Uint8Array, location: Location): void {
    if (isUserKey(key) && this.#tableOf(key) === undefined) this.clear(groupOf(key))
    this.update(key, location)
  }

  /** Call for every durable write. `location` is undefined unless the value is in a file. */
  update(key: Uint8Array, location: Location | undefined): void {
    const isKept = location !== undefined && isCacheable(location)
    const table = this.#tableOf(key) ?? (isKept ? this.#createTable(key) : undefined)
    if (table !== undefined) this.#set(table, this.hashOf(key), location)
  }

  /** Like `update`, for a key of the generation that the group's table has. */
  updateByHash(group: GroupId, hash: number, location: Location | undefined): void {
    const table = this.#groups.get(group)
    if (table !== undefined) this.#set(table, hash, location)
  }

  /** Takes a saved table, if it fits. */
  restore(group: GroupId, table: GroupLocations): void {
    this.clear(group)
    if (this.#bytes + table.words.byteLength > this.#options.bytesMax) return
    this.#bytes += table.words.byteLength
    this.#groups.set(group, table)
  }

  clear(group: GroupId): void {
    this.#bytes -= this.#groups.get(group)?.words.byteLength ?? 0
    this.#groups.delete(group)
  }

  hashOf(key: Uint8Array): number {
    return hashKey(key, this.hashSeed)
  }

  #set(table: GroupLocations, hash: number, location: Location | undefined): void {
    const known = positionOf(table.words, hash)
    if (location === undefined || !isCacheable(location)) {
      if (known >= 0) table.words[known] = FREE
      return
    }
    const at = known >= 0 ? known : this.#makeRoom(table, hash)
    table.words[at] = hash
    table.words[at + 1] = ((location.length >>> LOW_BITS) << OFFSET_BITS) | location.offset
    table.words[at + 2] = (location.file << LOW_BITS) | (location.length & LOW_MASK)
  }

  #tableOf(key: Uint8Array): GroupLocations | undefined {
    if (this.#groups.size === 0 || !isUserKey(key)) return undefined
    const table = this.#groups.get(groupOf(key))
    return table?.generation === generationOfStateKey(key) ? table : undefined
  }

  /** A group has a table for only one generation. */
  #createTable(key: Uint8Array): GroupLocations | undefined {
    if (!isUserKey(key) || this.#groups.has(groupOf(key))) return undefined
    const table = { generation: generationOfStateKey(key), words: new Int32Array(BUCKET_WORDS) }
    this.#bytes += table.words.byteLength
    this.#groups.set(groupOf(key), table)
    return table
  }

  /** Returns a position for a new entry. Enlarges the table, or evicts an entry if it may not. */
  #makeRoom(table: GroupLocations, hash: number): number {
    let at = positionFor(table.words, hash)
    const wanted = Math.ceil((GROWTH_SHARE * table.words.length) / BUCKET_WORDS)
    const added = Math.min(
      wanted,
      Math.floor((this.#options.bytesMax - this.#bytes) / BUCKET_BYTES)
    )
    if (at < 0 && added > 0) {
      this.#bytes += added * BUCKET_BYTES
      table.words = enlarged(table.words, added)
      at = positionFor(table.words, hash)
    }
    if (at >= 0) return at
    return bucketOf(table.words, hash) + WORDS * (this.#evictions++ % BUCKET_ENTRIES)
  }
}

/** A file with an outdated head has an earlier record of the key, whose hash is valid too. */
const isCacheable = ({ length, offset, shift }: Location): boolean =>
  length <= LENGTH_MAX && offset <= OFFSET_MAX && shift === undefined

const groupOf = (key: Uint8Array): GroupId => u32At(key, 1)

// An entry is in the emptier of two buckets. If both are full, another one moves to its
// second bucket, as in cuckoo hashing. That fills a table to over 90 %.

const bucketOf = (words: Int32Array, hash: number): number =>
  BUCKET_WORDS * ((hash & 0x3fff_ffff) % (words.length / BUCKET_WORDS))

const otherBucketOf = (words: Int32Array, hash: number): number =>
  bucketOf(words, Math.imul(hash, 0x9e37_79b1) >>> 2)

function positionOf(words: Int32Array, hash: number): number {
  const at = positionIn(words, bucketOf(words, hash), hash)
  return at >= 0 ? at : positionIn(words, otherBucketOf(words, hash), hash)
}

function positionIn(words: Int32Array, bucket: number, hash: number): number {
  for (let at = bucket; at < bucket + BUCKET_WORDS; at += WORDS) if (words[at] === hash) return at
  return -1
}

/** Buckets fill from the front, so the one with the earlier free entry is usually the emptier. */
function freePosition(words: Int32Array, hash: number): number {
  const first = bucketOf(words, hash)
  const second = otherBucketOf(words, hash)
  for (let at = 0; at < BUCKET_WORDS; at += WORDS) {
    if (words[first + at] === FREE) return first + at
    if (words[second + at] === FREE) return second + at
  }
  return -1
}

/** A position for a new entry, which the caller must overwrite, or -1. */
function positionFor(words: Int32Array, hash: number): number {
  const free = freePosition(words, hash)
  if (free >= 0) return free
  const vacated = vacate(words, bucketOf(words, hash))
  return vacated >= 0 ? vacated : vacate(words, otherBucketOf(words, hash))
}

/** Copies an entry of a full bucket to its other one, and returns where it was, or -1. */
function vacate(words: Int32Array, bucket: number): number {
  for (let at = bucket; at < bucket + BUCKET_WORDS; at += WORDS) {
    const to = freePosition(words, words[at] as number)
    if (to < 0) continue
    words.copyWithin(to, at, at + WORDS)
    return at
  }
  return -1
}

/** Frees `old` at once. All tables grow at about the same time, which would double their memory. */
function enlarged(old: Int32Array, buckets: number): Int32Array {
  const words = new Int32Array(old.length + buckets * BUCKET_WORDS)
  for (let from = 0; from < old.length; from += WORDS) {
    const hash = old[from] as number
    const at = hash === FREE ? -1 : positionFor(words, hash)
    for (let i = 0; at >= 0 && i < WORDS; i++) words[at + i] = old[from + i] as number
  }
  free(new Uint8Array(old.buffer))
  return words
}
