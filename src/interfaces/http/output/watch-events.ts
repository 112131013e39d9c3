import { Buffer } from 'node:buffer'
import type { Cancel } from '../../../base/platform/clock.ts'
import { realTimers } from '../../../base/platform/system.ts'
import type { WatchedChange } from '../../../base/protocol/watch.ts'
import type { OpenWatchItem } from '../../../client/operations/watches/initial-watcher.ts'
import { jsonBytes } from '../json-bytes.ts'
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

/** Returns a server-sent event in two parts. The second is the same for all watches. */
export function formatEvent(item: OpenWatchItem, encoding: Encoding): [string, string | LargeData] {
  const { cursor } = item
  if (item.type === 'progress')
    return [`event: progress\nid: ${cursor}\n`, `data: {"staleness":${item.staleness}}\n\n`]
  // An EventSource ignores an event without data.
  if (item.type !== 'change') return [`event: ${item.type}\nid: ${cursor}\n`, 'data: {}\n\n']
  const { change } = item
  const encoded = encodedChanges[encoding ?? 'text']
  let data = encoded.get(change)
  if (data === undefined) {
    const text = encodeChange(change, encoding)
    const isLarge = text.length > COPIED_CHARACTERS_MAX
    data = isLarge ? new LargeData(text, () => encoded.delete(change)) : text
    encoded.set(change, data)
  }
  return [`event: ${change.value === undefined ? 'delete' : 'put'}\nid: ${cursor}\n`, data]
}

function encodeChange(change: WatchedChange, encoding: Encoding): string {
  const { key, value, revision, expired } = change
  const name = encoding === undefined ? jsonBytes(key) : Buffer.from(key).toString('base64url')
  const data =
    value === undefined
      ? { key: name, revision, ...(expired ? { expired } : {}) }
      : { key: name, value: jsonBytes(value), revision }
  return `data: ${JSON.stringify(data)}\n\n`
}
