import type { GroupId } from '../../protocol/ids.ts'
import type { Replica } from '../../replication/replica.ts'
import { type KeyRecord, unlessExpired } from '../../state/keys.ts'
import { toBytes } from '../engine/byte-string.ts'
import type { ByteString } from '../engine/reply.ts'
import type { Head } from '../engine/rows.ts'
import { BoundedCache } from '../evaluation/bounded-cache.ts'
import { ELSEWHERE } from '../evaluation/call.ts'
import { interrupt } from '../evaluation/call-runner.ts'
import type { CommittedKey, DraftKey, PageMap, RowSource } from '../evaluation/draft.ts'

/** The decoded pages that the cached rows keep alive take several times as much memory. */
const CACHE_BYTES_MAX = 16 * 1024 * 1024
const ROW_OVERHEAD_BYTES = 256

/**
 * The rows of recently used collections. The engine caches decoded pages by the identity of their
 * bytes, so a hit also saves decoding. An entry is used only while its key has the same revision.
 */
export class CollectionCache {
  readonly #keys = new BoundedCache<CommittedKey>(CACHE_BYTES_MAX)

  get(storedKey: ByteString, revision: number): CommittedKey | undefined {
    const cached = this.#keys.get(storedKey)
    return cached?.revision === revision ? cached : undefined
  }

  add(key: CommittedKey): void {
    this.#keys.set(key.storedKey, key, sizeOf(key.head?.bytes))
  }

  onPageLoaded(bytes: Uint8Array | undefined): void {
    this.#keys.charge(sizeOf(bytes))
  }

  /** Caches the collections that a batch has written with `revision`. */
  onStored(written: readonly DraftKey[], revision: number): void {
    for (const { committed, edit } of written) {
      if (!edit?.head?.isEncoded) continue
      const { head, pageSet, pageOwner } = edit
      const { storedKey, key } = committed
      // Only a young entry passes its pages on. A busy collection would otherwise never lose any.
      const isYoung = pageOwner === committed && this.#keys.isYoung(storedKey, committed)
      const pages: PageMap = (isYoung ? committed.pages : undefined) ?? new Map()
      let added = sizeOf(head.bytes) - (isYoung ? sizeOf(committed.head?.bytes) : 0)
      for (const [page, bytes] of edit.pages ?? []) {
        added += sizeOf(bytes) - sizeOf(pages.get(page))
        if (bytes === undefined) pages.delete(page)
        else pages.set(page, bytes)
      }
      this.#keys.set(storedKey, { storedKey, key, revision, head, pageSet, pages }, added)
    }
  }
}

/** The applied state of a replica, as the source of a draft. */
export class LocalRows implements RowSource {
  readonly time: number
  readonly applied: number
  readonly #replica: Replica
  readonly #cache: CollectionCache
  readonly #isReadOnly: boolean

  constructor(replica: Replica, cache: CollectionCache, isReadOnly: boolean) {
    this.time = replica.clock.now()
    this.applied = replica.state.applied.index
    this.#replica = replica
    this.#cache = cache
    this.#isReadOnly = isReadOnly
  }

  load(storedKey: ByteString, group: GroupId): CommittedKey {
    if (group !== this.#replica.group) interrupt(ELSEWHERE)
    const key = toBytes(storedKey)
    const stored = this.#replica.state.read(key)
    const record = stored && unlessExpired(stored, this.time)
    if (this.#isHeld(key, record !== stored)) interrupt({ type: 'held', storedKey })
    const revision = record?.revision ?? 0
    const pageSet = record?.attributes?.pageSet
    if (record === undefined || pageSet === undefined) {
      const head = record && headOf(record)
      return { storedKey, key, revision, head, pageSet: '', pages: undefined }
    }
    const cached = this.#cache.get(storedKey, revision)
    if (cached !== undefined) return cached
    // Cached rows are copied, because a view would keep a much larger block in memory.
    const head = { ...headOf(record), bytes: Buffer.from(record.value) }
    const committed = { storedKey, key, revision, head, pageSet, pages: undefined }
    this.#cache.add(committed)
    return committed
  }

  loadPage({ pageSet }: CommittedKey, page: number): Uint8Array | undefined {
    const bytes = this.#replica.state.pages.read(pageSet, page)
    this.#cache.onPageLoaded(bytes)
    return bytes && Buffer.from(bytes)
  }

  /**
   * A read must not report an expiry before the log has reached that time, because a later leader
   * with a slower clock would return the key again. A write commits the time with its own entry.
   */
  #isHeld(key: Uint8Array, hasJustExpired: boolean): boolean {
    const { transactions } = this.#replica.state
    if (this.#isReadOnly) return hasJustExpired || transactions.intentOn(key) !== undefined
    return transactions.holdsAny && transactions.blockerOf(key) !== undefined
  }
}

export function headOf({ value, expiresAt, attributes }: KeyRecord): Head {
  return { bytes: value, expiresAtMs: expiresAt, isEncoded: attributes?.pageSet !== undefined }
}

function sizeOf(row: Uint8Array | undefined): number {
  return row === undefined ? 0 : row.length + ROW_OVERHEAD_BYTES
}
