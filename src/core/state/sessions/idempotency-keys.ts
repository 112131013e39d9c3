import { assert } from '../../../base/platform/assert.ts'
import { probe } from '../../../base/platform/code-probe.ts'
import { equalBytes, Malformed, NO_BYTES } from '../../../base/protocol/bytes.ts'
import {
  DIGEST_BYTES,
  type IdempotentRequest,
  type IdempotentTransaction
} from '../../../base/protocol/commands/idempotency.ts'
import {
  type KeyResult,
  type NotRunReason,
  RESULT,
  type Result,
  type StoredTransactionResult
} from '../../../base/protocol/commands/result.ts'
import {
  constant,
  raw,
  rest,
  type ValueOf,
  varint
} from '../../../base/protocol/encoding/layout.ts'
import { stateSlab } from '../../../base/protocol/encoding/slab.ts'
import { orElse, struct, trailing } from '../../../base/protocol/encoding/struct.ts'
import { versioned } from '../../../base/protocol/encoding/union.ts'
import type { GroupId } from '../../../base/protocol/ids.ts'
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

const RECORD_HEAD = {
  digest: raw(DIGEST_BYTES),
  /** The last group time at which the record is valid. */
  until: varint
}
const SETTLED_RECORD = struct(RECORD_HEAD, {
  /** Undefined if the key is claimed but the request has not run in this partition. */
  result: orElse(trailing(RESULT), undefined)
})
/** A record has `responseData` only while its transaction is pending. */
type IdempotencyRecord = ValueOf<typeof SETTLED_RECORD> & { readonly responseData?: Uint8Array }
export const IDEMPOTENCY_RECORD = versioned<IdempotencyRecord>(
  {
    1: SETTLED_RECORD,
    2: struct(RECORD_HEAD, { result: constant(undefined), responseData: rest })
  },
  ({ responseData }) => (responseData === undefined ? 1 : 2),
  (version) => `unknown idempotency record version ${version}`
)

/** An entry in the eviction queue. */
type Slot = ValueOf<typeof QUEUE_SLOT>
export const QUEUE_SLOT = struct({
  /** The record's expiry time when it was queued. A retry may have extended the record since. */
  due: varint,
  key: rest
})

/**
 * The most expired keys to evict before each log entry, and before each request that may add a key.
 */
const EVICTIONS_PER_ENTRY = 8
const EVICTIONS_PER_REQUEST = 2
/** Only the bytes of a record beyond this size count towards `idempotencyBytesMax`. */
const RECORD_BASE_BYTES = 256
const DONE: KeyResult = { type: 'done' }
/** Makes the sender claim the key, and so learn its anchor. */
const WRONG_ANCHOR = { type: 'aborted', why: 'ended' } as const

type ClaimAnswer = Extract<Result, { type: 'known' | 'anchored' }>

export type IdempotencyId = Pick<IdempotentRequest, 'key' | 'digest'>

/** The eviction queue consists of the slots in [first, next). */
type QueueBounds = ValueOf<typeof QUEUE_BOUNDS>
const QUEUE_BOUNDS = struct({
  first: varint,
  next: varint,
  /** The sum, over all records, of their bytes beyond RECORD_BASE_BYTES. */
  bytes: orElse(trailing(varint), 0)
})

export const NO_BOUNDS: QueueBounds = { first: 0, next: 0, bytes: 0 }

/**
 * Stores the request digest and result of each idempotency key, as replicated state. A request
 * first claims its key in the key's own partition, so that no different request can use the key
 * elsewhere. It then runs and stores its result in one command, so a crash cannot separate the two.
 * A transaction runs in the key's own partition, or only in the anchor that the first claim names.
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

  /** Whether a claim would not let the request run, because the key is used up or anchored. */
  hasAnswer({ key, digest }: IdempotencyId, time: number): boolean {
    const known = this.#find(key, time)
    return known !== undefined && (answersClaim(known.result) || !equalBytes(known.digest, digest))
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
   * Reserves the idempotency key for `request`. If the same request has already committed or has an
   * anchor, returns that. `anchor` counts only if the key is new.
   */
  claim(request: IdempotentRequest, time: number, anchor?: GroupId): KeyResult | ClaimAnswer {
    this.evict(time, EVICTIONS_PER_REQUEST)
    const known = this.#find(request.key, time)
    if (known === undefined) {
      const why = this.#rejectionReason(request, time)
      if (why !== undefined) return { type: 'not-run', why }
      const result = anchor === undefined ? undefined : ({ type: 'anchored', anchor } as const)
      this.#store(request, result)
      return result ?? DONE
    }
    if (!equalBytes(known.digest, request.digest)) {
      probe('state: an idempotency key is claimed by another request')
      return { type: 'not-run', why: 'reused' }
    }
    if (this.#isEarly(request, time)) return { type: 'not-run', why: 'early' }
    // Extend the claim to cover this retry, which can run in another partition until its
    // `notAfter`.
    this.#extend(request, known)
    if (!answersClaim(known.result)) return DONE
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
  ): KeyResult | StoredTransactionResult | typeof WRONG_ANCHOR | undefined {
    const claimed = this.claim(request, time)
    if (claimed.type === 'anchored') return WRONG_ANCHOR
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

  /**
   * Returns the stored result of `request` if that `stands`. Otherwise calls `run` and stores its
   * result, unless it was blocked.
   */
  runOnce<Outcome extends Result | { readonly by: unknown }>(
    request: IdempotentRequest,
    time: number,
    run: () => Outcome,
    stands: (earlier: Result) => boolean = () => true
  ): Result | Outcome {
    this.evict(time, EVICTIONS_PER_REQUEST)
    const known = this.#find(request.key, time)
    if (known !== undefined && !equalBytes(known.digest, request.digest)) {
      probe('state: an idempotency key is used by another request')
      return { type: 'not-run', why: 'reused' }
    }
    if (known?.result !== undefined && stands(known.result)) {
      probe('state: a retried write gets its stored result')
      if (!this.#isEarly(request, time)) this.#extend(request, known)
      return known.result
    }
    const why = this.#rejectionReason(request, time)
    if (why !== undefined) return { type: 'not-run', why }
    const result = run()
    if (!('by' in result)) this.#store(request, result, known?.until)
    return result
  }

  #find(key: Uint8Array, time: number): IdempotencyRecord | undefined {
    const stored = this.#table.get(idempotencyRowKey(key))
    const record = stored === undefined ? undefined : IDEMPOTENCY_RECORD.decode(stored)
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
  #store(request: IdempotentRequest, result: Result | undefined, minUntil = 0): void {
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
    const known = before === undefined ? undefined : IDEMPOTENCY_RECORD.decode(before)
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
    const { key } = QUEUE_SLOT.decode(slot)
    const rowKey = idempotencyRowKey(key)
    const stored = this.#mustGet(rowKey)
    const { until } = IDEMPOTENCY_RECORD.decode(stored)
    this.#set(slotKey, slot, undefined)
    this.#first++
    if (time > until) this.#set(rowKey, stored, undefined)
    else this.#append({ due: until, key })
    this.#due = this.#firstDue()
  }

  #append(slot: Slot): void {
    if (this.count === 0) this.#due = slot.due
    this.#set(queueSlotKey(this.#next), undefined, stateSlab.copy(QUEUE_SLOT.encode(slot)))
    this.#next++
  }

  #firstDue(): number {
    if (this.count === 0) return Number.POSITIVE_INFINITY
    return QUEUE_SLOT.decode(this.#mustGet(queueSlotKey(this.#first))).due
  }

  #mustGet(rowKey: Uint8Array): Uint8Array {
    const stored = this.#table.get(rowKey)
    assert(stored !== undefined, 'a slot or record of an idempotency key is missing')
    return stored
  }

  #writeBounds(): void {
    const queue = { first: this.#first, next: this.#next, bytes: this.#bytes }
    const bounds = stateSlab.copy(QUEUE_BOUNDS.encode(queue))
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

const answersClaim = (result?: Result): result is ClaimAnswer =>
  result?.type === 'known' || result?.type === 'anchored'

function excessBytes(record: Uint8Array | undefined): number {
  return Math.max(0, (record?.length ?? 0) - RECORD_BASE_BYTES)
}

/** Throws Malformed. */
export function decodeBounds(encoded: Uint8Array): QueueBounds {
  const bounds = QUEUE_BOUNDS.decode(encoded)
  if (bounds.next < bounds.first) throw new Malformed('the eviction queue ends before it begins')
  return bounds
}

const encodeIdempotencyRecord = (record: IdempotencyRecord): Uint8Array =>
  stateSlab.copy(IDEMPOTENCY_RECORD.encode(record))
