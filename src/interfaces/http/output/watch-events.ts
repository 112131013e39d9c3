import { Buffer } from 'node:buffer'
import type { Cancel } from '../../../base/platform/clock.ts'
import { realTimers } from '../../../base/platform/system.ts'
import { type Corrected, dateOfStamp } from '../../../base/protocol/history/dates.ts'
import type { WatchedChange } from '../../../base/protocol/reads/watch.ts'
import type { OpenWatch, WatchItem } from '../../../client/operations/watches/open-watch.ts'
import type { Source } from '../../backend/backend.ts'
import { changeJson, typeOfChange } from '../change-json.ts'
import type { Encoding } from '../url-keys.ts'

/** The data of a longer event is not copied for each watch. */
const COPIED_CHARACTERS_MAX = 16 * 1024

/** The `data` field of each change, so that it is encoded once for all watches. */
const encodedChanges = {
  text: new WeakMap<WatchedChange, string | LargeData>(),
  base64url: new WeakMap<WatchedChange, string | LargeData>()
} as const

/**
 * The data of a large event. It is kept only while some watch is writing it, because only then does
 * it count against the output budget, and it can be six times as large as the value.
 */
export class LargeData {
  readonly bytes: Buffer
  readonly #forget: () => void
  #users = 0

  constructor(text: string, forget: () => void) {
    this.bytes = Buffer.from(text)
    this.#forget = forget
  }

  /** Keeps the data until the turn after the returned function is called. */
  use(): Cancel {
    this.#users++
    return () =>
      realTimers.nextTurn(() => {
        if (--this.#users === 0) this.#forget()
      })
  }
}

/** An event or a part of it. Its `data` follows its `head`. */
export type EventPart = readonly [head: string, data: string | LargeData]

export interface EventFormat {
  readonly encoding: Encoding
  /** The latest cluster map, which gives changes their dates. */
  map(): Corrected | undefined
}

/** `onTaken` gets each change that is taken from `watch`, and undefined if none is left. */
export function watchEvents(
  watch: OpenWatch,
  format: EventFormat,
  onTaken: (change: WatchedChange | undefined) => void
): Source<EventPart> {
  return {
    start: () => watch.start(),
    take: () => {
      const item = watch.take()
      if (item === undefined || item.type === 'change') onTaken(item?.change)
      return item && formatEvent(item, format)
    },
    get failure() {
      return watch.failure
    },
    close: () => watch.close()
  }
}

/** The `data` of the result is the same for all watches. */
function formatEvent(item: WatchItem, format: EventFormat): EventPart {
  const { cursor } = item
  if (item.type === 'progress')
    return [`event: progress\nid: ${cursor}\n`, `data: {"staleness":${item.staleness}}\n\n`]
  // An EventSource ignores an event without data.
  if (item.type !== 'change') return [`event: ${item.type}\nid: ${cursor}\n`, 'data: {}\n\n']
  const { change } = item
  const encoded = encodedChanges[format.encoding ?? 'text']
  const data = encoded.getOrInsertComputed(change, () => {
    const text = `data: ${JSON.stringify(fieldsOf(change, format))}\n\n`
    return dataOf(text, () => encoded.delete(change))
  })
  return [`event: ${typeOfChange(change)}\nid: ${cursor}\n`, data]
}

/** `forget` is called when nobody writes the large data any more. */
export function dataOf(text: string, forget = (): void => {}): string | LargeData {
  return text.length > COPIED_CHARACTERS_MAX ? new LargeData(text, forget) : text
}

export function fieldsOf(change: WatchedChange, { encoding, map }: EventFormat): object {
  const { key, value, revision, expired, stamp, previous, previousLost } = change
  const time = stamp ? dateOfStamp(map(), stamp) : undefined
  const printed = { key, value, revision, expired, time, previous, previousLost }
  return changeJson(printed, encoding !== undefined)
}
