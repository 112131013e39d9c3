import { assert } from '../platform/assert.ts'
import { probe } from '../platform/code-probe.ts'
import { ByteReader, ByteWriter, equalBytes, Malformed } from '../protocol/bytes.ts'
import {
  DIGEST_BYTES,
  type IdempotentRequest,
  type IdempotentTransaction
} from '../protocol/idempotency.ts'
import {
  type KeyResult,
  type NotRunReason,
  readStoredResult,
  type StoredTransactionResult,
  writeResult
} from '../protocol/result.ts'
import { stateSlab } from '../protocol/slab.ts'
import { hashItem, type MultisetHash } from './multiset-hash.ts'
import {
  IDEMPOTENCY_PREFIX,
  IDEMPOTENCY_QUEUE_KEY,
  idempotencyRowKey,
  queueSlotKey
} from './row-keys.ts'
import type { Table } from './rows.ts'

/** Part of what a command means: the same on all replicas of a group, for ever. */
export interface IdempotencyLimits {
  /** Idempotency keys held; one more is refused until the oldest may go. */
  readonly idempotencyKeysMax: number
  /** How long one is held, in group time after the latest `notAfter` it came with. */
  readonly retentionMs: number
  /** What may run for more than this is refused: it would be held for as long. */
  readonly aheadMsMax: number
  /** What answers of transactions may take: no new one is let in where there is more. */
  readonly idempotencyBytesMax: number
}

/**
 * A door gives each request the same time to run (ONCE_LIFE_MS), so what is repeated within ten
 * minutes bears a `notAfter` ten minutes behind that of the first: one minute is left for what the
 * clocks of doors differ by. A record of a change has at most 220 bytes, its slot 160.
 */
export const IDEMPOTENCY_LIMITS: IdempotencyLimits = {
  idempotencyKeysMax: 50_000,
  retentionMs: 11 * 60_000,
  aheadMsMax: 5 * 60_000,
  idempotencyBytesMax: 64 * 1024 * 1024
}

/** What is remembered of a request. */
interface IdempotencyRecord {
  readonly digest: Uint8Array
  /** Group time, ms: it is known up to then, that moment included. */
  readonly until: number
  /** Undefined: its key is taken, and it did not run here. */
  readonly result: KeyResult | StoredTransactionResult | undefined
  /** Of a transaction that is under way: what its answer will show. */
  readonly responseData?: Uint8Array
}

/** A place in the queue of those that will be forgotten. */
interface Slot {
  /** When to look at it; it may have been prolonged since it got its place. */
  readonly due: number
  readonly key: Uint8Array
}

/** Dropped before the commands of one entry, and by each request that may add one. */
const EVICTIONS_PER_ENTRY = 8
const EVICTIONS_PER_REQUEST = 2
const RECORD_VERSION = 1
/** Of a transaction under way. */
const PENDING_VERSION = 2
/** What a record may have for nothing: how many there are bounds that. */
const RECORD_BASE_BYTES = 256
const DONE: KeyResult = { type: 'done' }

/**
 * What was asked for under which idempotency key, and what came of it (decision 0062). All of it is
 * replicated state, kept in the table and in the hash of the group as keys are.
 *
 * Why nothing runs twice. A request runs only where its key is not known, or taken for it and not
 * run, at a time t <= notAfter; it is then known until notAfter + keptMs. Another command for it
 * runs only after that, and only if its own notAfter is later still: then it was made more than
 * keptMs after the first, by the clocks of those who made them. However late a copy comes, it
 * cannot be mistaken for a new request.
 *
 * Invariant: each record has one slot, and slots have the numbers first to next - 1.
 */
export class IdempotencyKeys {
  readonly #table: Table
  readonly #hash: MultisetHash
  readonly #limits: IdempotencyLimits
  #first = 0
  #next = 0
  /** What records have beyond RECORD_BYTES_FREE each. */
  #bytes = 0
  /** The first slot's; most entries need no more than a comparison with it. */
  #due = Number.POSITIVE_INFINITY

  /** Requires: what the table holds is in `hash` already. */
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

  /** Idempotency keys held, those about to be forgotten included. */
  get count(): number {
    return this.#next - this.#first
  }

  /** Drops what may go at `time`, a bounded number. Called before the commands of every entry. */
  evict(time: number, max = EVICTIONS_PER_ENTRY): void {
    if (time <= this.#due) return
    for (let left = max; left > 0 && time > this.#due; left--) this.#evictFirst(time)
    this.#writeBounds()
  }

  /** Takes the key for the request, if nobody has it. A transaction that ran is told at once. */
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
    // What it is claimed for may run elsewhere up to its time: the claim must last as long.
    if (this.#isEarly(request, time)) return { type: 'not-run', why: 'early' }
    this.#extend(request, known)
    if (known.result?.type !== 'known') return DONE
    probe('state: a transaction is asked for again and told')
    return known.result
  }

  /**
   * Takes the key for a transaction; undefined: it may run at this time. Whether another one with
   * this key is under way is not looked at.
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

  /** The transaction runs from now on. Requires: `take` let it, at this time. */
  begin({ idempotency: request, responseData }: IdempotentTransaction): void {
    this.#update(request, (known) => ({ ...known, responseData }))
  }

  /**
   * It is committed, and answered by `said` and what it shows. Nothing is kept if it took so long
   * that its key was forgotten: whoever asks now asks for something new.
   */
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

  /** It is aborted: its key stays taken, and whoever repeats it may run it. */
  abort(name: IdempotencyId): void {
    this.#update(name, ({ responseData: _, ...known }) => known)
  }

  /** The result the request had, or that of `run`, which is then kept. */
  runOnce(
    runOnce: IdempotentRequest,
    time: number,
    run: () => KeyResult
  ): KeyResult | StoredTransactionResult {
    this.evict(time, EVICTIONS_PER_REQUEST)
    const known = this.#find(runOnce.key, time)
    if (known !== undefined && !equalBytes(known.digest, runOnce.digest)) {
      probe('state: an idempotency key is used by another request')
      return { type: 'not-run', why: 'reused' }
    }
    if (known?.result !== undefined) {
      probe('state: a repeat is answered by what the first one did')
      if (!this.#isEarly(runOnce, time)) this.#extend(runOnce, known)
      return known.result
    }
    const why = this.#rejectionReason(runOnce, time)
    if (why !== undefined) return { type: 'not-run', why }
    const result = run()
    this.#store(runOnce, result, known?.until)
    return result
  }

  #find(key: Uint8Array, time: number): IdempotencyRecord | undefined {
    const stored = this.#table.get(idempotencyRowKey(key))
    const record = stored === undefined ? undefined : decodeIdempotencyRecord(stored)
    return record === undefined || time > record.until ? undefined : record
  }

  /** Why what did not run yet may not run now, if so. */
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

  /** A record whose time was over, and still there, is replaced where it stands. */
  #store(request: IdempotentRequest, result: KeyResult | undefined, minUntil = 0): void {
    const rowKey = idempotencyRowKey(request.key)
    const before = this.#table.get(rowKey)
    const until = Math.max(this.#until(request), minUntil)
    this.#set(rowKey, before, encodeIdempotencyRecord({ digest: request.digest, until, result }))
    if (before !== undefined) return
    this.#append({ due: until, key: request.key })
    this.#writeBounds()
  }

  /** Who repeats a request may repeat it again: ten minutes count from the last time. */
  #extend(request: IdempotentRequest, known: IdempotencyRecord): void {
    const until = this.#until(request)
    if (until <= known.until) return
    const rowKey = idempotencyRowKey(request.key)
    this.#set(rowKey, this.#table.get(rowKey), encodeIdempotencyRecord({ ...known, until }))
  }

  /** A record that is there and of this request, its time over or not. */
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

  /** Forgets what the first slot stands for, or gives it a place at the end if it was prolonged. */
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

/** What a request is known by. */
export type IdempotencyId = Pick<IdempotentRequest, 'key' | 'digest'>

const NO_BYTES = new Uint8Array(0)

/** What a record counts for among those that are too large to be bounded by their number. */
export function excessBytes(record: Uint8Array | undefined): number {
  return Math.max(0, (record?.length ?? 0) - RECORD_BASE_BYTES)
}

/** Numbers of the queue's first slot, and of the one behind its last. */
export interface QueueBounds {
  readonly first: number
  readonly next: number
  /** See beyondFree; of all records. */
  readonly bytes: number
}

/** Of a queue that never had a slot. */
export const NO_BOUNDS: QueueBounds = { first: 0, next: 0, bytes: 0 }

/** Layout: first, next varints · bytes varint, unless 0. Throws Malformed. */
export function decodeBounds(encoded: Uint8Array): QueueBounds {
  const reader = new ByteReader(encoded)
  const queue = { first: reader.varint(), next: reader.varint() }
  const bounds = { ...queue, bytes: reader.remaining > 0 ? reader.varint() : 0 }
  reader.end()
  if (bounds.next < bounds.first) throw new Malformed('a queue that ends before it begins')
  return bounds
}

/**
 * Layout: version u8 · digest 32 bytes · until varint · result, if it ran, to the end. Of a
 * transaction under way what it will show, in its place.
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
  else if (result !== undefined) writeResult(writer, result)
  return stateSlab.copy(writer.finish())
}

/** Throws Malformed. */
export function decodeIdempotencyRecord(bytes: Uint8Array): IdempotencyRecord {
  const reader = new ByteReader(bytes)
  const version = reader.u8()
  const isPending = version === PENDING_VERSION
  if (version !== RECORD_VERSION && !isPending) {
    throw new Malformed('unknown version of a remembered request')
  }
  const digest = reader.raw(DIGEST_BYTES)
  const until = reader.varint()
  if (isPending) {
    return { digest, until, result: undefined, responseData: reader.raw(reader.remaining) }
  }
  const result = reader.remaining > 0 ? readStoredResult(reader) : undefined
  reader.end()
  return { digest, until, result }
}

/** Layout: due varint · idempotency key to the end. */
function encodeSlot({ due, key }: Slot): Uint8Array {
  return stateSlab.copy(new ByteWriter(16 + key.length).varint(due).raw(key).finish())
}

/** Throws Malformed. */
export function decodeSlot(bytes: Uint8Array): Slot {
  const reader = new ByteReader(bytes)
  const due = reader.varint()
  return { due, key: reader.raw(reader.remaining) }
}
