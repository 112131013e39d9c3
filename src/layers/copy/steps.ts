import { spanOfPrefix } from '../../base/protocol/scan.ts'
import type { Stamp } from '../../base/protocol/stamp.ts'
import type { WatchedChange } from '../../base/protocol/watch.ts'
import { groupsOf } from '../../client/arguments.ts'
import { ChangeFeed, type FeedSpec } from '../../client/operations/changes/change-feed.ts'
import { formatMomentCursor } from '../../client/operations/moments/moment-cursor.ts'
import type { Endpoint } from './endpoint.ts'
import { fitsStep, type Update } from './updates.ts'

/** All changes after the previous step and up to `stamp`, in an order that every reader gets. */
export interface Step {
  readonly stamp: Stamp
  readonly updates: readonly Update[]
  /** The partitions that hold up the feed. */
  readonly waitingFor: readonly number[]
}

/**
 * Reads the feed, and joins the batches that arrived while the consumer was busy. No write can get
 * a stamp up to that of a step that has been yielded, and there is at least one step.
 */
export async function* stepsOf(source: Endpoint, since: Stamp, upTo?: Stamp): AsyncGenerator<Step> {
  const { context, prefix, signal } = source
  let wake = (): void => {}
  const onEvent = (): void => wake()
  const feed = new ChangeFeed(context, specOf(source, since, upTo), onEvent)
  signal.addEventListener('abort', onEvent)
  try {
    feed.start()
    for (let step: Step | undefined; ; ) {
      signal.throwIfAborted()
      const item = feed.take()
      if (item !== undefined) {
        const updates = item.changes.map((change) => updateOf(change, prefix))
        const joined: Update[] = [...(step?.updates ?? []), ...updates]
        const fits = fitsStep(joined)
        if (step !== undefined && !fits) yield step
        const waitingFor = item.type === 'progress' ? item.waitingFor : []
        step = { stamp: item.stamp, updates: fits ? joined : updates, waitingFor }
      } else if (step !== undefined) {
        yield step
        step = undefined
      } else if (feed.failure !== undefined) throw source.errorOf(feed.failure)
      else if (feed.isComplete) return
      else {
        await new Promise<void>((resolve) => {
          wake = resolve
        })
      }
    }
  } finally {
    signal.removeEventListener('abort', onEvent)
    feed.close()
  }
}

function specOf({ prefix, map, timeoutMs }: Endpoint, since: Stamp, upTo?: Stamp): FeedSpec {
  const span = spanOfPrefix(prefix)
  return {
    span,
    groupsOf: (partitions) => groupsOf({ span, prefix }, partitions),
    from: formatMomentCursor(map, since),
    until: upTo === undefined ? undefined : formatMomentCursor(map, upTo),
    previous: false,
    details: true,
    timeoutMs
  }
}

function updateOf(change: WatchedChange, prefix: Uint8Array): Update {
  const { value, attributes, details } = change
  const key = change.key.subarray(prefix.length)
  // Nothing in the target would end a lease while the source is unreachable.
  if (details?.isLeased && !details.endsLease) return { key }
  return { key, value, attributes, expiresAt: details?.expiresAt }
}
