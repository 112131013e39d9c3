import type { Coroutine } from '../../../base/platform/coroutine.ts'
import type { ClusterMap } from '../../../base/protocol/cluster/map.ts'
import type { HistoryRange } from '../../../base/protocol/history/range.ts'
import type { Stamp } from '../../../base/protocol/history/stamp.ts'
import type { GroupId } from '../../../base/protocol/ids.ts'
import type { WatchedChange } from '../../../base/protocol/reads/watch.ts'
import { fetchRange } from '../moments/history-range.ts'
import { nameOfKey } from '../transactions/transaction-steps.ts'
import { type LoadSpec, RangeLoader, ROUND_BYTES } from '../watches/range-loader.ts'
import { type Items, type ResumingWatch, until } from '../watches/resuming-watch.ts'
import type { WatchContext } from '../watches/watch-context.ts'
import { BATCH_BYTES_MAX, BATCH_CHANGES_MAX, sizeOf } from './change-buffer.ts'
import type { ChangeMerger } from './change-merger.ts'

/** Keys that have been scanned, but not delivered. */
interface Chunk {
  /** The keys below these belong to earlier chunks. */
  readonly start: RangeLoader['unread']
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
export function* loadFeed(
  context: WatchContext,
  spec: LoadSpec & { readonly map: ClusterMap },
  merger: ChangeMerger,
  feed: ResumingWatch
): Items<WatchedChange[]> {
  const loader = new RangeLoader(context, spec, feed)
  while (loader.unread.size > 0) {
    const start = new Map(loader.unread)
    const chunk: Chunk = { start, entries: new Map(), groups: new Set(), end: Infinity }
    const onPage = (group: GroupId, entries: readonly WatchedChange[]): void => {
      chunk.groups.add(group)
      for (const entry of entries) {
        chunk.entries.set(nameOfKey(entry.key), entry)
        feed.loadedBytes += sizeOf(entry)
      }
    }
    while (loader.unread.size > 0 && feed.loadedBytes < ROUND_BYTES)
      yield* feed.wait(loader.scan(onPage))
    const readRange = () => fetchRange(context, { ...spec, groups: [...chunk.groups] })
    const takeNews = () => newsOf(merger, loader, chunk)
    yield* feed.wait(endChunk(chunk, merger, loader.retry(readRange)), takeNews)
    yield* until(() => merger.stamp >= chunk.end, takeNews)
    while (chunk.entries.size > 0) yield takeBatch(chunk.entries)
    feed.loadedBytes = 0
  }
}

/** Sets the end at once, because a busy feed has news for ever until then. */
function* endChunk(chunk: Chunk, merger: ChangeMerger, read: Coroutine<{ range: HistoryRange }>) {
  chunk.end = (yield* read).range.now
  merger.closeUpTo(chunk.end)
}

/** Applies the feed to the chunk, up to its end. Returns the next changes of earlier chunks. */
function newsOf(merger: ChangeMerger, loader: RangeLoader, { start, entries, end }: Chunk) {
  const news: WatchedChange[] = []
  while (news.length === 0 && merger.stamp < end) {
    const taken = merger.take()
    if (taken.length === 0) break
    for (const change of taken) {
      if (!loader.isUnread(change.key, start)) news.push(change)
      else if (!loader.isUnread(change.key)) applyChange(entries, change)
    }
  }
  return news.length > 0 ? news : undefined
}

function applyChange(entries: Chunk['entries'], change: WatchedChange): void {
  const { previous: _previous, previousLost: _lost, stamp: _stamp, ...entry } = change
  if (entry.value === undefined) entries.delete(nameOfKey(entry.key))
  else entries.set(nameOfKey(entry.key), entry)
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
