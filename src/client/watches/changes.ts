import { invalid } from '../../base/protocol/errors.ts'
import { type Corrected, dateOf, dateOfStamp } from '../../base/protocol/history/dates.ts'
import type { WatchedChange } from '../../base/protocol/reads/watch.ts'
import type { ChangeBatch, ChangesOptions, KeyMetadata } from '../api/changes-api.ts'
import { checkFlag, checkNames, checkSignal } from '../calls/arguments.ts'
import type { ClientInternals } from '../calls/internals.ts'
import { type ChangeFeed, type FeedItem, openFeed } from '../operations/changes/change-feed.ts'
import { checkMoment } from '../operations/moments/moment-cursor.ts'
import { NO_CURSOR } from '../operations/watches/open-watch.ts'
import { decodeEvent, resolveTarget, TARGET_OPTIONS, WatchIterator } from './watch.ts'

const OPTIONS = [...TARGET_OPTIONS, 'from', 'until', 'initial', 'signal']

export function iterateChanges<V, T extends V>(
  { context, namespace, timeoutMs, watches, checkOpen }: ClientInternals<V>,
  options: ChangesOptions
): AsyncIterableIterator<ChangeBatch<T>> {
  checkOpen()
  checkNames(options, OPTIONS)
  const { from, until, initial, signal, ...target } = options
  // A cursor that was never stored must not skip changes unnoticed.
  if ('from' in options && !from && !initial)
    throw invalid('from is empty; omit it to start now, or add "initial: true" to load the keys')
  // The cursor of a snapshot without history must not silently stand for an endless feed.
  if ('until' in options && until === undefined)
    throw invalid('until is undefined; omit it to follow the changes without an end')
  if (until !== undefined && (!from || initial))
    throw invalid('until needs from, and cannot be combined with initial')
  const spec = {
    ...resolveTarget(namespace, target),
    from: from === NO_CURSOR ? undefined : checkMoment(from, 'from'),
    until: checkMoment(until, 'until'),
    initial: checkFlag(initial, 'initial'),
    details: true,
    timeoutMs
  }
  const decode = ({ stamp, changes, ...item }: FeedItem): ChangeBatch<T> => ({
    ...item,
    time: dateOfStamp(context.map, stamp),
    events: changes.map((change) =>
      Object.assign(
        decodeEvent<V, T>(namespace, change, context.map),
        metadataOf(change, context.map)
      )
    )
  })
  const open = (onReadable: () => void): ChangeFeed => openFeed(context, spec, onReadable)
  return new WatchIterator(open, { decode, signal: checkSignal(signal), watches })
}

export function metadataOf({ attributes, details }: WatchedChange, map?: Corrected): KeyMetadata {
  const { isCounter, contentEncoding } = attributes ?? {}
  return {
    ...(details?.expiresAt !== undefined && { expiresAt: dateOf(map, details.expiresAt) }),
    ...(details?.isLeased && !details.endsLease && { leased: true }),
    ...(isCounter && { counter: true }),
    ...(contentEncoding && { contentEncoding })
  }
}
