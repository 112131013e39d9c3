import { assert } from '../../../base/platform/assert.ts'
import { DiskFault } from '../../../base/platform/disk.ts'
import type { KeysQuery } from '../../../base/platform/state-store.ts'
import type { Slab } from '../../../base/protocol/encoding/slab.ts'
import type { GroupId } from '../../../base/protocol/ids.ts'
import type { KeyRecord } from '../../../base/protocol/keys/record.ts'
import { sectionOfKey } from '../../../base/protocol/redis/databases.ts'
import type { PageSet } from '../../../base/protocol/redis/pages.ts'
import type { Index } from '../../raft/types.ts'
import type { LogState } from '../../state/log-state.ts'
import { resultUnlessDamaged, StateDamaged } from '../../state/rows/damage.ts'
import { DATA_PREFIX, dataLookup, userKeyOf } from '../../state/rows/row-keys.ts'
import type { UsedRow } from '../../state/rows/rows.ts'
import type { StateMachine } from '../../state/state-machine.ts'
import type { Intent } from '../../state/two-phase-commit/intents.ts'
import type { KeyList } from '../../storage/cache/key-list.ts'
import type { RangeOptions, RangePage } from '../../storage/cache/range-read.ts'
import type { WriteBackCache } from '../../storage/write-back-cache.ts'
import type { GroupClock } from '../time/group-clock.ts'
import { type ExpiryHolds, heldExpiryOf } from './expiry-holds.ts'
import { type Lost, lossInSpan, lossOfAnyKey, lossOfKey } from './lost-rows.ts'
import { EXPIRY } from './obstacles.ts'

/** Why the stored record of a key may not be its value. */
export type ReadObstacle =
  | typeof EXPIRY
  /** The value is in quarantine. Waiting does not help, so the read is rejected. */
  | Lost
  /** The value is `old` unless the intent's transaction has committed. */
  | { readonly type: 'intent'; readonly intent: Intent; readonly old: KeyRecord | undefined }

export const isObstacle = (read: KeyRecord | undefined | ReadObstacle): read is ReadObstacle =>
  read !== undefined && 'type' in read

/**
 * The rows of a partition as they are stored, possibly with only a part of a large write. That is
 * enough for an `eventual` get, a hint or an estimate. Synchronous reads throw StateDamaged.
 */
export interface PeekView {
  readonly applied: Index
  /** The watch position up to which every change is applied. */
  readonly position: number
  /** The stored record, unless it has expired by `time`, which defaults to the last entry's. */
  peek(key: Uint8Array, time?: number): KeyRecord | undefined
  /**
   * For a hint: like `peek`, but the value is incomplete, and a row in quarantine does not throw.
   */
  peekHead(key: Uint8Array, time?: number): KeyRecord | undefined
  /** The size of the stored record, or 0. It reads no large value. */
  storedBytes(key: Uint8Array): number
  /** Ask before an answer relies on `peek`, which may miss a key whose name is damaged. */
  lossOf(key: Uint8Array): Lost | undefined
  /** The time of a write to `key` that may have committed, but that `peek` may not show. */
  pendingSince(key: Uint8Array): number | undefined
  /**
   * Reads a page of rows as of this call. `done` gets undefined if the replica is damaged or
   * removed meanwhile, or if the page needs a row that is `lost`. It is not called if the node
   * stops.
   */
  range(options: RangeOptions, done: OnRange): void
}

/**
 * The keys of a partition at one moment. A view is valid until the next entry is applied, so code
 * that continues later must ask the replica again.
 */
export interface ReadView extends PeekView {
  /** The committed time by which keys have expired. It stands still while expiry is paused. */
  readonly time: number
  /** Like `time`, but by the clock, so a later leader may not agree. */
  readonly clockTime: number
  /**
   * The record may have expired by the clock. Commit the time before reporting that. See
   * `Request.holder` for `holder`.
   */
  get(key: Uint8Array, holder?: number): KeyRecord | undefined | ReadObstacle
  /** An index since which an absent key has not existed. It is `applied` unless the key is watched. */
  absentSince(key: Uint8Array): Index
  /** One page of a large Redis value. */
  page(pageSet: PageSet, number: number): Uint8Array | undefined
  /** The stored row of a key that the key index lists. Ask only if no row is in quarantine. */
  row(row: UsedRow, slab: Slab): Uint8Array | undefined
  /** A synchronous `range`. Returns undefined unless the keys of the page are cached. */
  cachedRange(options: RangeOptions): RangePage | undefined
  /** Like `range`, without the values. Ask only if no row is in quarantine. */
  listKeys(query: KeysQuery, done: (list: KeyList | undefined) => void): void
}

type OnRange = (page: RangePage | undefined, lost?: Lost) => void

export type Reader = (view: ReadView) => void

export interface ViewDeps {
  readonly cache: Pick<
    WriteBackCache,
    'table' | 'readRange' | 'readCachedRange' | 'listKeys' | 'isCold' | 'hasInMemory' | 'prefetch'
  >
  readonly isStopped: boolean
  /** Takes a damaged replica out of service, and stops the node for any other fault. */
  onFault(fault: Error): void
}

interface ViewedReplica {
  readonly group: GroupId
  readonly log: { readonly states: Pick<LogState, 'recentWrites'> }
  readonly state: StateMachine
  readonly clock: GroupClock
  readonly damage: string | undefined
  readonly expiryPause: { readonly since: number | undefined }
  readonly expiryHolds: ExpiryHolds
}

/** A replica has one of these for all its reads, so that a get allocates no view. */
export class PartitionView implements ReadView {
  readonly #replica: ViewedReplica
  readonly #deps: ViewDeps

  constructor(replica: ViewedReplica, deps: ViewDeps) {
    this.#replica = replica
    this.#deps = deps
  }

  /** Whether the keys match one moment, which is not so in the middle of a chunked write. */
  get isConsistent(): boolean {
    return this.#replica.state.chunks.pending === undefined
  }

  get position(): number {
    const { chunks, counter } = this.#replica.state
    return chunks.pending === undefined ? counter : chunks.pending.number - 1
  }

  get applied(): Index {
    return this.#replica.state.applied.index
  }

  get time(): number {
    const { state, expiryPause } = this.#replica
    return Math.min(state.time, expiryPause.since ?? Infinity)
  }

  get clockTime(): number {
    return this.#replica.expiryPause.since ?? this.#replica.clock.peek()
  }

  peek(key: Uint8Array, time = this.#replica.state.time): KeyRecord | undefined {
    return this.#replica.state.transactions.read(key, time)
  }

  peekHead(key: Uint8Array, time = this.#replica.state.time): KeyRecord | undefined {
    const { transactions, quarantine } = this.#replica.state
    if (quarantine === undefined) return transactions.read(key, time, 'head')
    return resultUnlessDamaged(() => transactions.read(key, time, 'head'))
  }

  storedBytes(key: Uint8Array): number {
    const table = this.#deps.cache.table(this.#replica.group)
    return resultUnlessDamaged(() => table.lengthOf?.(dataLookup(key))) ?? 0
  }

  lossOf(key: Uint8Array): Lost | undefined {
    return lossOfKey(this.#replica.state, this, key)
  }

  pendingSince(key: Uint8Array): number | undefined {
    const { transactions, chunks } = this.#replica.state
    return transactions.intentOn(key)?.part.time ?? chunks.pending?.time
  }

  get(key: Uint8Array, holder?: number): KeyRecord | undefined | ReadObstacle {
    assert(this.isConsistent, 'a view was kept until a chunked write began')
    const lost = this.lossOf(key)
    if (lost !== undefined) return lost
    if (this.#hasExpiredInPause(key)) return EXPIRY
    const record = this.peek(key) ?? this.#heldRecord(key, holder)
    if (isObstacle(record)) return record
    const intent = this.#replica.state.transactions.intentOn(key)
    return intent === undefined ? record : { type: 'intent', intent, old: record }
  }

  absentSince(key: Uint8Array): Index {
    return this.#replica.log.states.recentWrites?.absentSince(key) ?? this.applied
  }

  page(pageSet: PageSet, number: number): Uint8Array | undefined {
    return this.#replica.state.pages.read(pageSet, number)
  }

  range(options: RangeOptions, done: OnRange): void {
    const deps = this.#deps
    if (deps.isStopped) return
    const [{ state }, { gte, lt }] = [this.#replica, options.range]
    if (gte[0] === DATA_PREFIX[0] && lossOfAnyKey(state)) {
      const end = lt[0] === DATA_PREFIX[0] ? userKeyOf(lt) : undefined
      return done(undefined, lossInSpan(state, { start: userKeyOf(gte), end }))
    }
    deps.cache.readRange(this.#replica.group, options, (fault, page) => {
      if (fault !== undefined) deps.onFault(fault)
      // A removed replica counts as damaged. Its state may have been dropped during the read.
      const isIntact = fault === undefined && this.#replica.damage === undefined
      if (!deps.isStopped) done(isIntact ? page : undefined, fault && this.#lossAt(fault))
    })
  }

  listKeys(query: KeysQuery, done: (list: KeyList | undefined) => void): void {
    const deps = this.#deps
    if (deps.isStopped) return
    deps.cache.listKeys(this.#replica.group, query, (result) => {
      if (result instanceof DiskFault) deps.onFault(result)
      if (deps.isStopped) return
      done(result instanceof DiskFault || this.#replica.damage !== undefined ? undefined : result)
    })
  }

  row({ group, key, part }: UsedRow, slab: Slab): Uint8Array | undefined {
    return this.#deps.cache.table(group).get(key, part, slab)
  }

  cachedRange(options: RangeOptions): RangePage | undefined {
    if (this.#replica.state.quarantine !== undefined) return undefined
    return this.#deps.cache.readCachedRange(this.#replica.group, options)
  }

  /** For a key that counts as absent, unless its expiry waits for a pessimistic lock. */
  #heldRecord(key: Uint8Array, holder: number | undefined): KeyRecord | typeof EXPIRY | undefined {
    const holds = this.#replica.expiryHolds.all
    const expiresAt = holds.length === 0 ? undefined : this.peekHead(key, 0)?.expiresAt
    const held = expiresAt === undefined ? undefined : heldExpiryOf(holds, key, expiresAt, holder)
    return held === 'show' ? this.peek(key, 0) : held && EXPIRY
  }

  #lossAt(fault: Error): Lost | undefined {
    const row = fault instanceof StateDamaged ? fault.place.row : undefined
    const isKey = row !== undefined && row[0] === DATA_PREFIX[0]
    return isKey && this.#replica.damage === undefined ? this.lossOf(userKeyOf(row)) : undefined
  }

  /**
   * Whether the key's TTL has ended while expiry is paused. That matters only for a Redis key,
   * because the write that has paused expiry cannot renew any other.
   */
  #hasExpiredInPause(key: Uint8Array): boolean {
    const { expiryPause, clock } = this.#replica
    if (expiryPause.since === undefined || sectionOfKey(key) === undefined) return false
    return (this.peek(key, expiryPause.since)?.expiresAt ?? Infinity) <= clock.peek()
  }
}
