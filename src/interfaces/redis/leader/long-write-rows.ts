import { probe } from '../../../base/platform/code-probe.ts'
import type { DataOperation } from '../../../base/protocol/keys/operation.ts'
import type { KeyChange } from '../../../base/protocol/keys/record.ts'
import { toByteString, toBytes } from '../../../client/redis/byte-string.ts'
import type { Outcome, WatchedKey } from '../../../client/redis/call.ts'
import type { KeyLayout } from '../../../client/redis/key-layout.ts'
import type { ByteString } from '../../../client/redis/reply.ts'
import type { ReadView } from '../../../core/replication/partition/read-view.ts'
import type { Replica } from '../../../core/replication/replica.ts'
import type { ExpiryPause } from '../../../core/replication/writes/expiry-pause.ts'
import { changedKey } from '../../../core/state/keys/keys.ts'
import { CHUNK } from '../../../core/state/redis/chunks.ts'
import { Interruption } from '../evaluation/context.ts'
import type { FetchedKey } from '../evaluation/fetched-rows.ts'
import type { AsyncRows, LongResult } from '../long-calls/long-call.ts'
import type { CallPrefetcher } from './call-prefetcher.ts'
import { LocalRows } from './local-rows.ts'

const ANSWER_BYTES_TARGET = 2 * 1024 * 1024

/**
 * Supplies a long write with the rows of its leader, over many turns. Other Redis writes wait
 * meanwhile, but those of other interfaces go on, so it notes whether they change one of its keys.
 */
export class LongWriteRows implements AsyncRows {
  readonly time: number
  readonly applied: number
  readonly #replica: Replica
  readonly #layout: KeyLayout
  readonly #pause: ExpiryPause
  /** It is kept over many entries, but is used only while `hasChanged` is false. */
  readonly #view: ReadView
  readonly #rows: LocalRows
  readonly #prefetcher: CallPrefetcher
  readonly #term: number
  readonly #flushes: number
  /** The page set of each key that has been loaded. */
  readonly #loaded = new Map<ByteString, string>()
  #firstExpiryAt = Number.POSITIVE_INFINITY
  #hasChanged = false

  constructor(replica: Replica, view: ReadView, layout: KeyLayout, prefetcher: CallPrefetcher) {
    this.#prefetcher = prefetcher
    this.#pause = replica.expiryPause
    this.#view = view
    this.#replica = replica
    this.#layout = layout
    this.#rows = new LocalRows(replica, view, false)
    this.#term = replica.term
    this.#flushes = replica.state.databases.flushCount
    this.time = this.#rows.time
    this.applied = this.#rows.applied
  }

  /** Changes are reported only while the replica leads. */
  get hasChanged(): boolean {
    const { isLeader, term, state } = this.#replica
    const wasFlushed = state.databases.flushCount !== this.#flushes
    this.#hasChanged ||= this.#replica.tryRead() === undefined
    if ((this.#pause.since ?? state.time) >= this.#firstExpiryAt) return true
    return this.#hasChanged || wasFlushed || !isLeader || term !== this.#term
  }

  onChange(change: KeyChange): void {
    // A sweep that was already under way may delete a key that the write has yet to load.
    this.#hasChanged ||=
      (change.expired && this.#pause.since !== undefined) ||
      this.#loaded.has(toByteString(changedKey(change)))
  }

  /**
   * Whether the applied state would pass the checks of a batch that lists all loaded keys. Like
   * those checks, and unlike `obstacleOf`, it ignores pessimistic locks: they are granted even
   * while the write postpones their commits, so they could make every attempt fail.
   */
  isCurrent({ writes, chunked }: LongResult['changes']): boolean {
    const { transactions } = this.#replica.state
    if (this.hasChanged) return false
    if (!transactions.holdsAny) return true
    for (const { holds } of transactions.parts()) {
      if (holds.some((hold) => hold.type === 'write' && this.#loaded.has(toByteString(hold.key))))
        return false
    }
    const isFree = ({ key }: DataOperation): boolean => transactions.blockerOf(key) === undefined
    return (
      chunked?.chunks.every((one) => CHUNK.decode(one).writes.every(isFree)) ?? writes.every(isFree)
    )
  }

  /** A transaction that creates a key and deletes it again reports no change. */
  wasCreated({ database, key, applied }: WatchedKey): boolean {
    return this.#view.absentSince(toBytes(this.#layout.storedKey(database, key))) > applied
  }

  loadKeys(...[storedKeys, done]: Parameters<AsyncRows['loadKeys']>): void {
    this.#prefetcher.forRows(this.#replica, storedKeys, [], () => done(this.#keys(storedKeys)))
  }

  loadPages(...[storedKey, numbers, done]: Parameters<AsyncRows['loadPages']>): void {
    const load = (): void => done(this.#pages(storedKey, numbers))
    this.#prefetcher.forRows(this.#replica, [storedKey], numbers, load)
  }

  #keys(storedKeys: readonly ByteString[]): (FetchedKey | Outcome)[] | undefined {
    if (this.hasChanged) return undefined
    const keys: (FetchedKey | Outcome)[] = []
    let bytes = 0
    for (const storedKey of storedKeys) {
      if (bytes >= ANSWER_BYTES_TARGET) break
      const key = this.#load(storedKey)
      keys.push(key)
      if ('head' in key) bytes += key.head?.bytes.length ?? 0
    }
    return this.hasChanged ? undefined : keys
  }

  #pages(storedKey: ByteString, numbers: readonly number[]) {
    if (this.hasChanged) {
      probe('redis: a key of a long write changes')
      return undefined
    }
    const pageSet = this.#loaded.get(storedKey) ?? ''
    const pages: (Uint8Array | undefined)[] = []
    let bytes = 0
    for (const number of numbers) {
      if (bytes >= ANSWER_BYTES_TARGET) break
      const page = this.#view.page(pageSet, number)
      pages.push(page)
      bytes += page?.length ?? 0
    }
    return pages
  }

  #load(storedKey: ByteString): FetchedKey | Outcome {
    try {
      const committed = this.#rows.loadWhole(storedKey, this.#layout.groupOfStored(storedKey))
      const { revision, head, pageSet } = committed
      this.#loaded.set(storedKey, pageSet)
      this.#firstExpiryAt = Math.min(this.#firstExpiryAt, head?.expiresAtMs ?? Infinity)
      const absentSince = revision === 0 ? this.#view.absentSince(committed.key) : 0
      return { revision, head, pageSet, absentSince }
    } catch (error) {
      if (!(error instanceof Interruption)) throw error
      return error.reason as Outcome
    }
  }
}
