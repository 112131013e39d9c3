import type { Coroutine } from '../../../base/platform/coroutine.ts'
import type { ClusterMap } from '../../../base/protocol/cluster/map.ts'
import type { Stamp } from '../../../base/protocol/history/stamp.ts'
import type { GroupId } from '../../../base/protocol/ids.ts'
import type { WatchedChange } from '../../../base/protocol/reads/watch.ts'
import { fetchRange } from '../moments/history-range.ts'
import { nameOfKey } from '../transactions/transaction-steps.ts'
import { type Items, type LoadHost, until } from '../watches/attempts.ts'
import {
  type LoadSpec,
  RangeLoader,
  ROUND_BYTES,
  type UnreadKeys
} from '../watches/range-loader.ts'
import type { WatchContext } from '../watches/watch-context.ts'
import { BATCH_BYTES_MAX, BATCH_CHANGES_MAX, sizeOf } from './change-buffer.ts'
import type { ChangeMerger } from './change-merger.ts'

type FeedLoadSpec = LoadSpec & { readonly map: ClusterMap }

/** Keys that have been scanned, but not delivered. */
interface Chunk {
  /** The keys below these belong to earlier chunks. */
  readonly start: UnreadKeys
  readonly entries: Map<string, WatchedChange>
  readonly groups: Set<GroupId>
  /** No change that the scan has seen is above this stamp. Infinity until it has been read. */
  end: Stamp
}

/**
 * Delivers the current keys between the changes of a feed, without a snapshot. It scans a chunk of
 * keys, applies the feed to it until the feed has passed the scan, and only then delivers it. So
 * the consumer has one moment of a growing set of keys, and memory does not grow with the range.
 *
 * Changes of keys that have not been scanned are dropped, because a later scan includes them. None
 * may therefore be taken while a page is in flight.
 */
export class FeedLoad {
  bufferedBytes = 0
  readonly #context: WatchContext
  readonly #spec: FeedLoadSpec
  readonly #merger: ChangeMerger
  readonly #host: LoadHost
  readonly #loader: RangeLoader

  constructor(context: WatchContext, spec: FeedLoadSpec, merger: ChangeMerger, host: LoadHost) {
    this.#context = context
    this.#spec = spec
    this.#merger = merger
    this.#host = host
    this.#loader = new RangeLoader(context, spec, host)
  }

  *batches(): Items<WatchedChange[]> {
    while (this.#loader.unread.size > 0) {
      const start = new Map(this.#loader.unread)
      const chunk: Chunk = { start, entries: new Map(), groups: new Set(), end: Infinity }
      while (this.#loader.unread.size > 0 && this.bufferedBytes < ROUND_BYTES)
        yield* this.#host.wait(this.#scan(chunk))
      const takeNews = () => this.#takeNews(chunk)
      yield* this.#host.wait(this.#readEnd(chunk), takeNews)
      yield* until(() => this.#merger.stamp >= chunk.end, takeNews)
      while (chunk.entries.size > 0) yield takeBatch(chunk.entries)
      this.bufferedBytes = 0
    }
  }

  #scan(chunk: Chunk): Coroutine {
    return this.#loader.scan((group, entries) => {
      chunk.groups.add(group)
      for (const entry of entries) {
        chunk.entries.set(nameOfKey(entry.key), entry)
        this.bufferedBytes += sizeOf(entry)
      }
    })
  }

  *#readEnd(chunk: Chunk): Coroutine {
    const query = { ...this.#spec, groups: [...chunk.groups] }
    const { range } = yield* this.#loader.retry(() => fetchRange(this.#context, query))
    chunk.end = range.now
    this.#merger.closeUpTo(range.now)
  }

  /** Applies the feed to the chunk, up to its end. Returns the changes of earlier chunks. */
  #takeNews(chunk: Chunk): WatchedChange[] | undefined {
    while (this.#merger.stamp < chunk.end) {
      const taken = this.#merger.take()
      if (taken.length === 0) break
      const news = taken.filter((change) => !this.#absorb(chunk, change))
      if (news.length > 0) return news
    }
    return undefined
  }

  /** False if the key belongs to an earlier chunk, so that the consumer needs the change. */
  #absorb({ start, entries }: Chunk, change: WatchedChange): boolean {
    if (!this.#loader.isUnread(change.key, start)) return false
    if (this.#loader.isUnread(change.key)) return true
    const { previous: _previous, previousLost: _lost, stamp: _stamp, ...entry } = change
    if (entry.value === undefined) entries.delete(nameOfKey(entry.key))
    else entries.set(nameOfKey(entry.key), entry)
    return true
  }
}

function takeBatch(entries: Chunk['entries']): WatchedChange[] {
  const batch: WatchedChange[] = []
  let bytes = 0
  for (const [name, entry] of entries) {
    bytes += sizeOf(entry)
    if (batch.length === BATCH_CHANGES_MAX || (batch.length > 0 && bytes > BATCH_BYTES_MAX)) break
    batch.push(entry)
    entries.delete(name)
  }
  return batch
}
