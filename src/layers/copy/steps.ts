import { type Failure, failure } from '../../base/protocol/errors.ts'
import type { Stamp } from '../../base/protocol/history/stamp.ts'
import { type GroupId, groupOfPartition } from '../../base/protocol/ids.ts'
import { partitionOf } from '../../base/protocol/keys/partitioning.ts'
import { spanOfPrefix } from '../../base/protocol/reads/scan.ts'
import type { WatchedChange } from '../../base/protocol/reads/watch.ts'
import {
  type ChangeFeed,
  type FeedItem,
  type FeedSpec,
  openFeed
} from '../../client/operations/changes/change-feed.ts'
import { formatMomentCursor } from '../../client/operations/moments/moment-cursor.ts'
import { isCopied } from '../moments/record-kinds.ts'
import type { Seen } from './cursor.ts'
import type { Endpoint } from './endpoint.ts'
import { fitsStep, type Update } from './updates.ts'

/** All changes after the previous step and up to `stamp`, in an order that every reader gets. */
export interface Step {
  readonly stamp: Stamp
  readonly updates: readonly Update[]
  /** The partitions that hold up the feed. */
  readonly waitingFor: readonly number[]
  readonly lastChange: Seen['change']
}

interface StepQuery {
  readonly since: Stamp
  readonly upTo?: Stamp | undefined
  readonly groups?: readonly GroupId[]
  /** Turns each delete and expiry into a put of the last value. */
  readonly keepsDropped?: boolean
  /** Returns a stamp that the steps reach even if nothing changes. */
  readonly hurriesTo?: () => Stamp
  /** A poll has failed or lost its link, and is repeated. */
  readonly onInterrupted?: () => void
}

const LOST_POSITION = failure('unavailable', 'the feed has lost its position')

/**
 * Reads the feed, and joins the batches that arrived while the consumer was busy. No write can get
 * a stamp up to that of a step that has been yielded, and there is at least one step.
 */
export async function* stepsOf(source: Endpoint, query: StepQuery): AsyncGenerator<Step> {
  const { context, prefix, signal } = source
  let lastChange: Step['lastChange']
  let wake = (): void => {}
  const onEvent = (): void => wake()
  const feed = openFeed(context, specOf(source, query), onEvent)
  signal.addEventListener('abort', onEvent)
  try {
    feed.start()
    for (let step: Step | undefined; ;) {
      signal.throwIfAborted()
      if (query.hurriesTo) feed.reaches(query.hurriesTo())
      const item = feed.take()
      if (item !== undefined) {
        const updates = item.changes.map((change) => updateOf(change, prefix))
        const joined: Update[] = [...(step?.updates ?? []), ...updates]
        const fits = fitsStep(joined)
        if (step !== undefined && !fits) yield step
        const waitingFor = item.type === 'progress' ? item.waitingFor : []
        lastChange = placeOf(source, item) ?? lastChange
        step = { stamp: item.stamp, updates: fits ? joined : updates, waitingFor, lastChange }
      } else if (step !== undefined) {
        yield step
        step = undefined
      } else if (feed.failure !== undefined) throw source.errorOf(failureOf(feed, feed.failure))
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

/** If the source refuses a feed that it has served, a new attempt finds the cause. */
const failureOf = ({ hasStarted }: ChangeFeed, failed: Failure): Failure =>
  hasStarted && failed.code === 'invalid_argument' ? LOST_POSITION : failed

function placeOf({ map }: Endpoint, { changes, stamp }: FeedItem): Step['lastChange'] {
  const last = changes.at(-1)
  return last && { stamp, group: groupOfPartition(partitionOf(last.key, map.settings.partitions)) }
}

function specOf({ prefix, map, groups, timeoutMs }: Endpoint, query: StepQuery): FeedSpec {
  const { since, upTo } = query
  return {
    span: spanOfPrefix(prefix),
    groupsOf: () => query.groups ?? groups,
    from: formatMomentCursor(map, since),
    until: upTo === undefined ? undefined : formatMomentCursor(map, upTo),
    previous: query.keepsDropped ?? false,
    details: true,
    timeoutMs,
    sendPoll: (poll, send, done) =>
      send({ ...poll, onRepeated: query.onInterrupted }, (outcome) => {
        if (!outcome.ok) query.onInterrupted?.()
        done(outcome)
      })
  }
}

function updateOf(change: WatchedChange, prefix: Uint8Array): Update {
  const { value, attributes, details, previous } = change
  const key = change.key.subarray(prefix.length)
  const isLeased = details?.isLeased && !details.endsLease
  if (!isCopied({ key: change.key, isLeased })) return { key }
  if (value === undefined && previous && !details?.isLeased)
    return { key, value: previous.value, attributes: previous.attributes }
  return { key, value, attributes, expiresAt: details?.expiresAt }
}
