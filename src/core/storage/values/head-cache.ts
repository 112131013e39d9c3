import { free } from '../../../base/platform/large-buffers.ts'
import { VALUE_HEAD_BYTES } from '../../../base/platform/state-store.ts'
import { putU32, u32At } from '../../../base/protocol/bytes.ts'
import { transientSlab } from '../../../base/protocol/encoding/slab.ts'
import { HAS_EXPIRY, HASH_BYTES, headerLength } from '../../../base/protocol/keys/record.ts'
import type { Location } from '../layout/reference.ts'
import { hashKey } from '../structures/key-table.ts'

/*
 * A put or a delete needs only the head of the old record: its hash, its revisions and its expiry.
 * For a record in a value file, every replica would read the disk for those 20 bytes. This cache
 * keeps them with the whole key, so a hit is exact and needs no read. It must see every durable
 * write of a user key, and may forget any entry.
 *
 * Entries lie one after another in the bucket that their key's hash selects, the oldest first:
 *
 *   entry length u8 | key length u8 | a byte of the hash | record length u32 | key | head
 *
 * A zero length ends the bucket. The buckets are divided into shards, which change their size one
 * at a time.
 */
const KEY_LENGTH_AT = 1
const TAG_AT = 2
const RECORD_LENGTH_AT = 3
const KEY_AT = 7
const ENTRY_BYTES_MAX = 255
const BUCKET_BYTES = 1024
const SHARD_BITS = 6
const SHARDS = 2 ** SHARD_BITS
/** A shard grows when it is this full. Until then, 2 % of its entries find their bucket full. */
const FILL_MAX = 3 / 4
const GROWTH = 5 / 4

/** The verified first bytes of a value that was not read. */
export interface ValueHead {
  readonly head: Uint8Array
  readonly length: number
  /** Where the value is, if the head was read from its reference. */
  readonly location?: Location
}

interface Shard {
  buckets: Uint8Array
  usedBytes: number
}

export class HeadCache {
  readonly #hashSeed: number
  readonly #bytesMax: () => number
  #shards: (Shard | undefined)[] = []

  /** `bytesMax` may change. A shard that is too large then shrinks at its next write. */
  constructor(hashSeed: number, bytesMax: () => number) {
    this.#hashSeed = hashSeed
    this.#bytesMax = bytesMax
  }

  get bytes(): number {
    return this.#shards.reduce((sum, shard) => sum + (shard?.buckets.length ?? 0), 0)
  }

  /** The head is a view of a shared block. Beyond the record's fields, it may have zeros. */
  find(key: Uint8Array): ValueHead | undefined {
    const hash = hashKey(key, this.#hashSeed)
    const buckets = this.#shards[hash & (SHARDS - 1)]?.buckets
    const at = buckets === undefined ? -1 : positionOf(buckets, key, hash)
    if (buckets === undefined || at < 0) return undefined
    const head = transientSlab.allocate(VALUE_HEAD_BYTES)
    const from = at + KEY_AT + key.length
    const end = at + (buckets[at] as number)
    for (let i = 0; i < VALUE_HEAD_BYTES; i++)
      head[i] = from + i < end ? (buckets[from + i] as number) : 0
    return { head, length: u32At(buckets, at + RECORD_LENGTH_AT) }
  }

  /** `head` has at least the first VALUE_HEAD_BYTES of a record with `length` bytes. */
  set(key: Uint8Array, head: Uint8Array, length: number): void {
    const hash = hashKey(key, this.#hashSeed)
    this.#remove(key, hash)
    const headBytes = neededBytes(head)
    const bytes = KEY_AT + key.length + headBytes
    const isKept = headBytes <= VALUE_HEAD_BYTES && bytes <= ENTRY_BYTES_MAX
    const shard = isKept ? this.#fittedShard(hash & (SHARDS - 1)) : undefined
    if (shard === undefined) return
    const { buckets } = shard
    const at = append(shard, hash, bytes)
    buckets[at] = bytes
    buckets[at + KEY_LENGTH_AT] = key.length
    buckets[at + TAG_AT] = tagOf(hash)
    putU32(buckets, at + RECORD_LENGTH_AT, length)
    buckets.set(key, at + KEY_AT)
    for (let i = 0; i < headBytes; i++) buckets[at + KEY_AT + key.length + i] = head[i] as number
  }

  delete(key: Uint8Array): void {
    if (this.#shards.length > 0) this.#remove(key, hashKey(key, this.#hashSeed))
  }

  clear(): void {
    for (const shard of this.#shards) if (shard !== undefined) free(shard.buckets)
    this.#shards = []
  }

  #remove(key: Uint8Array, hash: number): void {
    const shard = this.#shards[hash & (SHARDS - 1)]
    const at = shard === undefined ? -1 : positionOf(shard.buckets, key, hash)
    if (shard !== undefined && at >= 0) removeAt(shard, at)
  }

  /** Resizes the shard, if its entries or the limit call for that. Undefined without memory. */
  #fittedShard(index: number): Shard | undefined {
    const old = this.#shards[index]
    const count = (old?.buckets.length ?? 0) / BUCKET_BYTES
    const countMax = Math.floor(this.#bytesMax() / SHARDS / BUCKET_BYTES)
    const isFull = (old?.usedBytes ?? 0) >= FILL_MAX * count * BUCKET_BYTES
    const larger = Math.ceil(GROWTH * count) || 1
    if (count <= countMax && !(isFull && larger <= countMax)) return old
    // A shrinking shard leaves a margin, so that a falling limit does not resize it at each write.
    const next = count > countMax ? Math.floor(countMax / GROWTH) : larger
    const shard =
      next > 0 ? { buckets: new Uint8Array(next * BUCKET_BYTES), usedBytes: 0 } : undefined
    if (old !== undefined && shard !== undefined) this.#copy(old.buckets, shard)
    if (old !== undefined) free(old.buckets)
    this.#shards[index] = shard
    return shard
  }

  #copy(from: Uint8Array, shard: Shard): void {
    for (let bucket = 0; bucket < from.length; bucket += BUCKET_BYTES) {
      for (let at = bucket; from[at] !== 0; at += from[at] as number) {
        const key = from.subarray(at + KEY_AT, at + KEY_AT + (from[at + KEY_LENGTH_AT] as number))
        const entry = from.subarray(at, at + (from[at] as number))
        shard.buckets.set(entry, append(shard, hashKey(key, this.#hashSeed), entry.length))
      }
    }
  }
}

/** The start of a value shows whether a renewal can keep it in its file (kept-values.ts). */
function neededBytes(head: Uint8Array): number {
  const bytes = headerLength(head)
  return (head[HASH_BYTES] as number) & HAS_EXPIRY ? Math.max(bytes, VALUE_HEAD_BYTES) : bytes
}

const tagOf = (hash: number): number => (hash >>> 22) & 0xff

const bucketOf = (buckets: Uint8Array, hash: number): number =>
  BUCKET_BYTES * ((hash >>> SHARD_BITS) % (buckets.length / BUCKET_BYTES))

function positionOf(buckets: Uint8Array, key: Uint8Array, hash: number): number {
  const tag = tagOf(hash)
  for (let at = bucketOf(buckets, hash); buckets[at] !== 0; at += buckets[at] as number) {
    if (buckets[at + TAG_AT] !== tag || buckets[at + KEY_LENGTH_AT] !== key.length) continue
    let i = 0
    while (i < key.length && buckets[at + KEY_AT + i] === key[i]) i++
    if (i === key.length) return at
  }
  return -1
}

function endOf(buckets: Uint8Array, from: number): number {
  let at = from
  while (buckets[at] !== 0) at += buckets[at] as number
  return at
}

function removeAt(shard: Shard, at: number): void {
  const bytes = shard.buckets[at] as number
  shard.buckets.copyWithin(at, at + bytes, endOf(shard.buckets, at) + 1)
  shard.usedBytes -= bytes
}

/** Returns the position for a new entry, which the caller must fill. Evicts the oldest for it. */
function append(shard: Shard, hash: number, bytes: number): number {
  const bucket = bucketOf(shard.buckets, hash)
  let end = endOf(shard.buckets, bucket)
  while (end + bytes >= bucket + BUCKET_BYTES) {
    end -= shard.buckets[bucket] as number
    removeAt(shard, bucket)
  }
  shard.buckets[end + bytes] = 0
  shard.usedBytes += bytes
  return end
}
