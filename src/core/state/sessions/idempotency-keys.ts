import { assert } from '../../../base/platform/assert.ts'
import { probe } from '../../../base/platform/code-probe.ts'
import { ByteReader, ByteWriter, equalBytes, Malformed } from '../../../base/protocol/bytes.ts'
import {
  DIGEST_BYTES,
  type IdempotentRequest,
  type IdempotentTransaction
} from '../../../base/protocol/idempotency.ts'
import {
  type KeyResult,
  type NotRunReason,
  RESULT,
  STORED_RESULT,
  type StoredTransactionResult
} from '../../../base/protocol/result.ts'
import { stateSlab } from '../../../base/protocol/slab.ts'
import { hashItem, type MultisetHash } from '../rows/multiset-hash.ts'
import {
  IDEMPOTENCY_PREFIX,
  IDEMPOTENCY_QUEUE_KEY,
  idempotencyRowKey,
  queueSlotKey
} from '../rows/row-keys.ts'
import type { Table } from '../rows/rows.ts'

/** All replicas must use the same limits; see StateLimits. */
export interface IdempotencyLimits {
  /** At this limit, new keys are refused until an old one expires. */
  readonly idempotencyKeysMax: number
  /** How long a key is stored after the deadline (`notAfter`) of its latest request. */
  readonly retentionMs: number
  /**
   * How far a request's deadline (`notAfter`) may be ahead of the group's clock. This bounds how
   * long an idempotency key is stored.
   */
  readonly aheadMsMax: number
  /** The limit on the total size of stored transaction responses. */
  readonly idempotencyBytesMax: number
}

/**
 * `retentionMs` is ten minutes for retries plus one minute for clock skew between nodes. Storing
 * the idempotency key of a single-key write takes at most 380 bytes.
 */
export const IDEMPOTENCY_LIMITS: IdempotencyLimits = {
  idempotencyKeysMax: 50_000,
  retentionMs: 11 * 60_000,
  aheadMsMax: 5 * 60_000,
  idempotencyBytesMax: 64 * 1024 * 1024
}

interface IdempotencyRecord {
  readonly digest: Uint8Array
  /** The last group time at which the record is valid. */
  readonly until: number
  /** Undefined if the key is claimed but the request has not run in this partition. */
  readonly result: KeyResult | StoredTransactionResult | undefined
  /** Set only while a transaction is pending. */
  readonly responseData?: Uint8Array
}

/** An entry in the eviction queue. */
interface Slot {
  /** The record's expiry time when it was queued. A retry may have extended the record since. */
  readonly due: number
  readonly key: Uint8Array
}

/**
 * The most expired keys to evict before each log entry, and before each request that may add a key.
 */
const EVICTIONS_PER_ENTRY = 8
const EVICTIONS_PER_REQUEST = 2
const RECORD_VERSION = 1
/** The version byte of a record whose transaction is pending. */
const PENDING_VERSION = 2
/** Only the bytes of a record beyond this size count towards `idempotencyBytesMax`. */
const RECORD_BASE_BYTES = 256
const DONE: KeyResult = { type: 'done' }

export type IdempotencyId = Pick<IdempotentRequest, 'key' | 'digest'>

const NO_BYTES = new Uint8Array(0)

/** The eviction queue consists of the slots in [first, next). */
interface QueueBounds {
  readonly first: number
  readonly next: number
  /** The sum, over all records, of their bytes beyond RECORD_BASE_BYTES. */
  readonly bytes: number
}

export const NO_BOUNDS: QueueBounds = { first: 0, next: 0, bytes: 0 }

/**
 * Stores the request digest and result of each idempotency key, as replicated state. A request
 * first claims its key in the key's own partition, so that no different request can use the key
 * elsewhere. It then runs and stores its result in one command, so a crash cannot separate the two.
 *
 * A request runs only if its key has no result, and only until notAfter. The result is then stored
 * until notAfter + retentionMs. A second run would need a still later notAfter, that is, a request
 * made more than retentionMs after the first. A delayed duplicate therefore never runs.
 *
 * Invariant: each record has one queue slot, and the slots are numbered first to next - 1.
 */
export class IdempotencyKeys {
  readonly #table: Table
  readonly #hash: MultisetHash
  readonly #limits: IdempotencyLimits
  #first = 0
  #next = 0
  #bytes = 0
  /** The expiry time at the head of the queue, cached so that `evict` rarely reads the table. */
  #due = Number.POSITIVE_INFINITY

  /** `hash` is the state hash, and must already cover the rows in `table`. */
  constructor(table: Table, hash: MultisetHash, limits: IdempotencyLimits) {
    this.#table = table
    this.#hash = hash
    this.#limits = limits
    const bounds = table.get(IDEMPOTENCY_QUEUE_KEY)
    if (bounds === undefined) return
    const { first, next, bytes } = decodeBounds(bounds)
    this.#first = first
    this.#next = next
    this.#bytes = bytes
    this.#due = this.#firstDue()
  }

  /** Includes expired keys that have not been evicted yet. */
  get count(): number {
    return this.#next - this.#first
  }

  /** What counts towards `idempotencyBytesMax`. */
  get bytes(): number {
    return this.#bytes
  }

  has(key: Uint8Array, time: number): boolean {
    return this.#find(key, time) !== undefined
  }

  hasExpired(time: number): boolean {
    return time > this.#due
  }

  /** Evicts up to `max` expired keys. Called before the commands of every entry. */
  evict(time: number, max = EVICTIONS_PER_ENTRY): void {
    if (time <= this.#due) return
    for (let left = max; left > 0 && time > this.#due; left--) this.#evictFirst(time)
    this.#writeBounds()
  }

  /**
   * Reserves the idempotency key for `request`. If the same request has already committed, returns
   * the stored result.
   */
  claim(request: IdempotentRequest, time: number): KeyResult | StoredTransactionResult {
    this.evict(time, EVICTIONS_PER_REQUEST)
    const known = this.#find(request.key, time)
    if (known === undefined) {
      const why = this.#rejectionReason(request, time)
      if (why !== undefined) return { type: 'not-run', why }
      this.#store(request, undefined)
      return DONE
    }
    if (!equalBytes(known.digest, request.digest)) {
      probe('state: an idempotency key is claimed by another request')
      return { type: 'not-run', why: 'reused' }
    }
    if (this.#isEarly(request, time)) return { type: 'not-run', why: 'early' }
    // Extend the claim to cover this retry, which can run in another partition until its
    // `notAfter`.
    this.#extend(request, known)
    if (known.result?.type !== 'known') return DONE
    probe('state: a retried transaction gets its stored result')
    return known.result
  }

  /**
   * Claims the idempotency key. Returns undefined if the transaction may run now, otherwise the
   * result to reply with. The caller must check for a pending attempt with the same key.
   */
  claimForTransaction(
    { idempotency: request, responseData }: IdempotentTransaction,
    time: number
  ): KeyResult | StoredTransactionResult | undefined {
    const claimed = this.claim(request, time)
    if (claimed.type !== 'done') return claimed
    if (time > request.notAfter) return { type: 'not-run', why: 'late' }
    if (this.#bytes + responseData.length <= this.#limits.idempotencyBytesMax) return undefined
    return { type: 'not-run', why: 'full' }
  }

  /** Marks the transaction as pending. `claimForTransaction` must have just allowed it. */
  begin({ idempotency: request, responseData }: IdempotentTransaction): void {
    this.#update(request, (known) => ({ ...known, responseData }))
  }

  /** Stores the result of a committed transaction, unless its key has been evicted meanwhile. */
  commit(
    name: IdempotencyId,
    outcome: Omit<StoredTransactionResult, 'type' | 'responseData'>
  ): void {
    this.#update(name, ({ responseData, ...known }) => {
      return {
        ...known,
        result: { type: 'known', ...outcome, responseData: responseData ?? NO_BYTES }
      }
    })
  }

  /** Clears the key's pending state. The key stays claimed, and a retry may run. */
  abort(name: IdempotencyId): void {
    this.#update(name, ({ responseData: _, ...known }) => known)
  }

  /** Returns the stored result of `request`, or calls `run` and stores its result. */
  runOnce(
    request: IdempotentRequest,
    time: number,
    run: () => KeyResult
  ): KeyResult | StoredTransactionResult {
    this.evict(time, EVICTIONS_PER_REQUEST)
    const known = this.#find(request.key, time)
    if (known !== undefined && !equalBytes(known.digest, request.digest)) {
      probe('state: an idempotency key is used by another request')
      return { type: 'not-run', why: 'reused' }
    }
    if (known?.result !== undefined) {
      probe('state: a retried write gets its stored result')
      if (!this.#isEarly(request, time)) this.#extend(request, known)
      return known.result
    }
    const why = this.#rejectionReason(request, time)
    if (why !== undefined) return { type: 'not-run', why }
    const result = run()
    this.#store(request, result, known?.until)
    return result
  }

  #find(key: Uint8Array, time: number): IdempotencyRecord | undefined {
    const stored = this.#table.get(idempotencyRowKey(key))
    const record = stored === undefined ? undefined : decodeIdempotencyRecord(stored)
    return record === undefined || time > record.until ? undefined : record
  }

  /**
   * Returns the reason to reject a request that has not run yet, or undefined if it may run now.
   */
  #rejectionReason(request: IdempotentRequest, time: number): NotRunReason | undefined {
    if (time > request.notAfter) return 'late'
    if (this.#isEarly(request, time)) return 'early'
    if (this.count < this.#limits.idempotencyKeysMax) return undefined
    return this.#table.get(idempotencyRowKey(request.key)) === undefined ? 'full' : undefined
  }

  #isEarly({ notAfter }: IdempotentRequest, time: number): boolean {
    return notAfter - time > this.#limits.aheadMsMax
  }

  #until({ notAfter }: IdempotentRequest): number {
    return Math.min(notAfter + this.#limits.retentionMs, Number.MAX_SAFE_INTEGER)
  }

  /** Writes the key's record, and adds the key to the eviction queue unless it is there already. */
  #store(request: IdempotentRequest, result: KeyResult | undefined, minUntil = 0): void {
    const rowKey = idempotencyRowKey(request.key)
    const before = this.#table.get(rowKey)
    const until = Math.max(this.#until(request), minUntil)
    this.#set(rowKey, before, encodeIdempotencyRecord({ digest: request.digest, until, result }))
    if (before !== undefined) return
    this.#append({ due: until, key: request.key })
    this.#writeBounds()
  }

  /** Extends the record's lifetime after a retry, because the caller may retry again. */
  #extend(request: IdempotentRequest, known: IdempotencyRecord): void {
    const until = this.#until(request)
    if (until <= known.until) return
    const rowKey = idempotencyRowKey(request.key)
    this.#set(rowKey, this.#table.get(rowKey), encodeIdempotencyRecord({ ...known, until }))
  }

  /** Updates the record of this request if it still exists, even if it has expired. */
  #update(
    { key, digest }: IdempotencyId,
    change: (known: IdempotencyRecord) => IdempotencyRecord
  ): void {
    const rowKey = idempotencyRowKey(key)
    const before = this.#table.get(rowKey)
    const known = before === undefined ? undefined : decodeIdempotencyRecord(before)
    if (known === undefined || !equalBytes(known.digest, digest)) return
    this.#set(rowKey, before, encodeIdempotencyRecord(change(known)))
  }

  /**
   * Deletes the idempotency key at the head of the eviction queue. If a retry has extended its
   * lifetime and it is still valid, the key moves to the back of the queue instead.
   */
  #evictFirst(time: number): void {
    const slotKey = queueSlotKey(this.#first)
    const slot = this.#mustGet(slotKey)
    const { key } = decodeSlot(slot)
    const rowKey = idempotencyRowKey(key)
    const stored = this.#mustGet(rowKey)
    const { until } = decodeIdempotencyRecord(stored)
    this.#set(slotKey, slot, undefined)
    this.#first++
    if (time > until) this.#set(rowKey, stored, undefined)
    else this.#append({ due: until, key })
    this.#due = this.#firstDue()
  }

  #append(slot: Slot): void {
    if (this.count === 0) this.#due = slot.due
    this.#set(queueSlotKey(this.#next), undefined, encodeSlot(slot))
    this.#next++
  }

  #firstDue(): number {
    if (this.count === 0) return Number.POSITIVE_INFINITY
    return decodeSlot(this.#mustGet(queueSlotKey(this.#first))).due
  }

  #mustGet(rowKey: Uint8Array): Uint8Array {
    const stored = this.#table.get(rowKey)
    assert(stored !== undefined, 'a slot or record of an idempotency key is missing')
    return stored
  }

  #writeBounds(): void {
    const writer = new ByteWriter(24).varint(this.#first).varint(this.#next)
    if (this.#bytes > 0) writer.varint(this.#bytes)
    const bounds = stateSlab.copy(writer.finish())
    this.#set(IDEMPOTENCY_QUEUE_KEY, this.#table.get(IDEMPOTENCY_QUEUE_KEY), bounds)
  }

  #set(rowKey: Uint8Array, before: Uint8Array | undefined, after: Uint8Array | undefined): void {
    if (before !== undefined) this.#hash.remove(hashItem(rowKey, before, 0))
    if (after !== undefined) this.#hash.add(hashItem(rowKey, after, 0))
    this.#table.set(rowKey, after)
    const growth =
      rowKey[0] === IDEMPOTENCY_PREFIX[0] ? excessBytes(after) - excessBytes(before) : 0
    if (growth === 0) return
    this.#bytes += growth
    this.#writeBounds()
  }
}

function excessBytes(record: Uint8Array | undefined): number {
  return Math.max(0, (record?.length ?? 0) - RECORD_BASE_BYTES)
}

/** Layout: `first`, `next` and `bytes` as varints; `bytes` is omitted if 0. Throws Malformed. */
export function decodeBounds(encoded: Uint8Array): QueueBounds {
  const reader = new ByteReader(encoded)
  const queue = { first: reader.varint(), next: reader.varint() }
  const bounds = { ...queue, bytes: reader.remaining > 0 ? reader.varint() : 0 }
  reader.end()
  if (bounds.next < bounds.first) throw new Malformed('the eviction queue ends before it begins')
  return bounds
}

/**
 * Layout: version u8 · digest 32 bytes · until varint · the result, if any. A pending transaction
 * has its responseData instead of a result.
 */
function encodeIdempotencyRecord({
  digest,
  until,
  result,
  responseData
}: IdempotencyRecord): Uint8Array {
  const version = responseData === undefined ? RECORD_VERSION : PENDING_VERSION
  const writer = new ByteWriter(64 + (responseData?.length ?? 0))
    .u8(version)
    .raw(digest)
    .varint(until)
  if (responseData !== undefined) writer.raw(responseData)
  else if (result !== undefined) RESULT.write(writer, result)
  return stateSlab.copy(writer.finish())
}

export function decodeIdempotencyRecord(bytes: Uint8Array): IdempotencyRecord {
  const reader = new ByteReader(bytes)
  const version = reader.u8()
  const isPending = version === PENDING_VERSION
  if (version !== RECORD_VERSION && !isPending) {
    throw new Malformed(`unknown idempotency record version ${version}`)
  }
  const digest = reader.raw(DIGEST_BYTES)
  const until = reader.varint()
  if (isPending) {
    return { digest, until, result: undefined, responseData: reader.raw(reader.remaining) }
  }
  const result = reader.remaining > 0 ? STORED_RESULT.read(reader) : undefined
  reader.end()
  return { digest, until, result }
}

/** Layout: due varint · idempotency key to the end. */
function encodeSlot({ due, key }: Slot): Uint8Array {
  return stateSlab.copy(new ByteWriter(16 + key.length).varint(due).raw(key).finish())
}

export function decodeSlot(bytes: Uint8Array): Slot {
  const reader = new ByteReader(bytes)
  const due = reader.varint()
  return { due, key: reader.raw(reader.remaining) }
}
