import { errorOf, failure } from '../../base/protocol/errors.ts'
import type { Stamp } from '../../base/protocol/history/stamp.ts'
import { spanOfPrefix } from '../../base/protocol/reads/scan.ts'
import type { WatchedChange } from '../../base/protocol/reads/watch.ts'
import { groupsOf } from '../../client/calls/arguments.ts'
import { ChangeMerger, type MergeSpec } from '../../client/operations/changes/change-merger.ts'
import type { WatchContext } from '../../client/operations/watches/watch-context.ts'
import type { Batches } from './merge.ts'

export interface ChangesQuery
  extends Pick<MergeSpec, 'since' | 'previous' | 'details' | 'keysOnly' | 'project' | 'timeoutMs'> {
  readonly upTo: Stamp
  readonly prefix: Uint8Array
  readonly partitions: number
  readonly signal?: AbortSignal | undefined
}

/**
 * Yields the changes above `since` and up to `upTo`, in the order of their stamps. No stamp is
 * divided between batches. Unlike a feed, it fails if a partition is silent for `timeoutMs`.
 */
export async function* changesBetween(
  context: WatchContext,
  query: ChangesQuery
): Batches<WatchedChange> {
  const { since, upTo, prefix, partitions, timeoutMs, signal } = query
  if (upTo <= since) return
  const span = spanOfPrefix(prefix)
  const groups = groupsOf({ span, prefix }, partitions)
  let wake = (): void => {}
  const onEvent = (): void => wake()
  const merger = new ChangeMerger(context, { ...query, span, groups }, onEvent)
  /** Resolves with false after `timeoutMs` without an event. */
  const nextEvent = (): Promise<boolean> =>
    new Promise((resolve) => {
      const stop = context.timers.after(timeoutMs, () => resolve(false))
      wake = () => {
        stop()
        resolve(true)
      }
    })
  signal?.addEventListener('abort', onEvent)
  try {
    merger.start()
    for (let advancedAt = context.clock.monotonic(); merger.stamp < upTo;) {
      signal?.throwIfAborted()
      const changes = merger.take()
      if (changes.length > 0) {
        yield changes
        advancedAt = context.clock.monotonic()
      } else if (merger.failure !== undefined) throw errorOf(merger.failure)
      else {
        const isSilent = !(await nextEvent())
        const waitedMs = Math.min(merger.staleness, context.clock.monotonic() - advancedAt)
        if (isSilent || waitedMs > timeoutMs) throw stalled(merger.waitingFor)
      }
    }
  } finally {
    signal?.removeEventListener('abort', onEvent)
    merger.close()
  }
}

function stalled([partition]: readonly number[]): Error {
  const subject = partition === undefined ? 'a partition' : `partition ${partition}`
  const message = `${subject} does not deliver its history; check "keymesh status", then retry`
  return errorOf(failure('unavailable', message))
}
