import type { GroupId } from '../../../base/protocol/ids.ts'
import type { WatchedChange } from '../../../base/protocol/reads/watch.ts'
import { nameOfKey } from '../transactions/transaction-steps.ts'
import { type LoadSpec, RangeLoader } from './range-loader.ts'
import { type Items, type ResumingWatch, until } from './resuming-watch.ts'
import { sharedOf, type WatchContext } from './watch-context.ts'
import type { Watcher } from './watcher.ts'

/** The scan waits for the watch once the keys that may be ahead of it take this much memory. */
const AHEAD_BYTES_MAX = 1024 * 1024
const AHEAD_ENTRY_BYTES = 96

/**
 * Reads the keys of a watch that has started, and merges them with its changes so that no key goes
 * back in time. Scans and changes take turns, so memory does not grow with the range, and a long
 * load does not let the watch fall behind its history. In the end, the consumer has each group as
 * of the watcher's position.
 *
 * Invariant: a page is requested only when all fetched changes have been taken, and no more are
 * taken before its entries. A page thus includes every earlier change.
 */
export function* loadWatch(
  context: WatchContext,
  spec: LoadSpec,
  watcher: Watcher,
  watch: ResumingWatch
): Items<WatchedChange> {
  const loader = new RangeLoader(context, spec, watch)
  // The revisions that the scan has shown since the watch last caught up. Any of them may be ahead,
  // because a transaction gets its revision when it prepares, and its position only later.
  const ahead = new Map<string, number>()
  let aheadBytes = 0
  /** The entries that have not been taken, in reverse order. */
  let entries: WatchedChange[] = []
  const onPage = (_: GroupId, page: readonly WatchedChange[]): void => {
    for (const { key, revision } of page) {
      ahead.set(nameOfKey(key), revision)
      aheadBytes += key.length + AHEAD_ENTRY_BYTES
    }
    entries = page.toReversed().concat(entries)
  }
  /** Skips a change if the scan has shown it or a later one, or will. */
  const takeNews = (): WatchedChange | undefined => {
    for (let change = watcher.take(); change !== undefined; change = watcher.take()) {
      if (loader.isUnread(change.key)) continue
      if (change.revision > (ahead.get(nameOfKey(change.key)) ?? 0)) return change
    }
    return undefined
  }
  const query = { groups: watcher.startedAt.scope.groups, timeoutMs: spec.timeoutMs }
  const readEnds = () => sharedOf(context).positions.read(query)
  do {
    while (loader.unread.size > 0 && aheadBytes < AHEAD_BYTES_MAX) {
      yield* until(() => true, takeNews)
      yield* watch.wait(loader.scan(onPage), () => entries.pop())
    }
    const ends = yield* watch.wait(loader.retry(readEnds), takeNews)
    yield* until(() => hasReached(watcher, ends.byGroup), takeNews)
    ahead.clear()
    aheadBytes = 0
  } while (loader.unread.size > 0)
}

function hasReached({ positions }: Watcher, ends: ReadonlyMap<GroupId, number>): boolean {
  return [...ends].every(([group, end]) => (positions.get(group) ?? 0) >= end)
}
