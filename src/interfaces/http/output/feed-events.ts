import { realTimers } from '../../../base/platform/system.ts'
import { type Failure, failure } from '../../../base/protocol/errors.ts'
import { dateOfStamp } from '../../../base/protocol/history/dates.ts'
import { bytesOfChange } from '../../../base/protocol/reads/watch.ts'
import type { FeedItem, FeedSpec } from '../../../client/operations/changes/change-feed.ts'
import { metadataOf } from '../../../client/watches/changes.ts'
import type { OpenFeed, Source } from '../../backend/backend.ts'
import { typeOfChange } from '../change-json.ts'
import { FeedBudget } from './feed-budget.ts'
import type { ResponseOutput } from './response-output.ts'
import { dataOf, type EventFormat, type EventPart, fieldsOf } from './watch-events.ts'

/** A feed needs a block of each partition. It may hold eight times what it reads ahead. */
const READ_AHEAD_BYTES = { perPartition: 16 * 1024, min: 512 * 1024, max: 4 * 1024 * 1024 }
/** A transaction limits its new values, but the previous ones can have a GiB. */
const BUFFERED_MIB_MAX = 64
const TOO_LARGE = failure(
  'too_large',
  `the changes of one commit have over ${BUFFERED_MIB_MAX} MiB; resume with previous=false, or ` +
    'with "keymesh changes"'
)

/** The id of the last event of a feed with `until`. */
export const END_ID = 'end'

interface FeedOptions {
  readonly partitions: number
  readonly format: EventFormat
  readonly output: () => ResponseOutput
  readonly onUpdate: () => void
}

/** Each batch is one event, so a client that is cut off gets all of a transaction or none. */
export function feedEvents(
  { partitions, format, output, onUpdate }: FeedOptions,
  open: (limits: Pick<FeedSpec, 'sendPoll' | 'sendScan' | 'bufferBytes'>) => OpenFeed | undefined
): Source<EventPart> | undefined {
  let parts: Iterator<EventPart, undefined> | undefined
  let batchBytes = 0
  let refusal: Failure | undefined
  const budget = new FeedBudget(output, () => {
    if (refusal === undefined && feed && feed.bufferedBytes > BUFFERED_MIB_MAX * 2 ** 20) {
      refusal = TOO_LARGE
      feed.close()
      // The reply may have arrived within `take`.
      realTimers.nextTurn(onUpdate)
    }
    count()
  })
  const { perPartition, min, max } = READ_AHEAD_BYTES
  const bufferBytes = Math.min(max, Math.max(min, perPartition * partitions))
  const feed = open({ sendPoll: budget.send, sendScan: budget.send, bufferBytes })
  if (feed === undefined) return undefined
  const count = (): void => budget.hold(feed.bufferedBytes + batchBytes)
  const beginEvent = (): EventPart | undefined => {
    if (parts !== undefined) budget.endGrant()
    const item = refusal === undefined ? feed.take() : undefined
    parts = item && partsOf(item, format, feed.isComplete === true)
    batchBytes = item?.changes.reduce((sum, change) => sum + bytesOfChange(change), 0) ?? 0
    count()
    return parts?.next().value
  }
  return {
    start: () => feed.start(),
    take: () => parts?.next().value ?? beginEvent(),
    get failure() {
      return refusal ?? feed.failure
    },
    get isComplete() {
      return feed.isComplete === true
    },
    close: () => {
      feed.close()
      budget.close()
    }
  }
}

/** Encodes one change at a time, because JSON can be six times as large as the values. */
function* partsOf(
  item: FeedItem,
  format: EventFormat,
  isLast: boolean
): Generator<EventPart, undefined> {
  const time = dateOfStamp(format.map(), item.stamp)
  const head = `event: ${item.type}\nid: ${item.cursor}\ndata: {"time":${time}`
  if (item.type === 'progress')
    yield [head, `,"staleness":${item.staleness},"waitingFor":[${item.waitingFor}]}\n\n`]
  else if (item.type !== 'changes') yield [head, '}\n\n']
  else {
    yield [head, ',"events":[']
    for (const [i, change] of item.changes.entries()) {
      const metadata = metadataOf(change, format.map())
      const fields = { type: typeOfChange(change), ...fieldsOf(change, format), ...metadata }
      yield [i === 0 ? '' : ',', dataOf(JSON.stringify(fields))]
    }
    yield [']}', '\n\n']
  }
  if (isLast) yield [`event: end\nid: ${END_ID}\ndata: `, `{"cursor":"${item.cursor}"}\n\n`]
}
