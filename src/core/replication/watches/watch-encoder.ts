import { encodeWatchResponse, type WatchPage } from '../../../base/protocol/reads/watch.ts'

/** A smaller response costs less to encode than to compare. */
const REUSED_BYTES_MIN = 16 * 1024

interface Encoded {
  readonly pages: readonly WatchPage[]
  readonly body: Uint8Array
  isUsed: boolean
}

/** Encodes a large response once for all the watches that get it one after another. */
export class WatchEncoder {
  #last: Encoded | undefined

  /** The result may be shared, and must not be modified. `bytes` estimates its size. */
  encode(pages: readonly WatchPage[], bytes: number): Uint8Array {
    if (bytes < REUSED_BYTES_MIN) return encodeWatchResponse(pages, bytes)
    const last = this.#last
    const isSame =
      last !== undefined &&
      last.pages.length === pages.length &&
      last.pages.every((page, i) => isSamePage(page, pages[i] as WatchPage))
    const body = isSame ? last.body : encodeWatchResponse(pages, bytes)
    this.#last = { pages, body, isUsed: true }
    return body
  }

  /** Forgets a response that was not used since the previous call. */
  tick(): void {
    if (this.#last?.isUsed) this.#last.isUsed = false
    else this.#last = undefined
  }
}

/** The position and the ordinal identify a change of a group. Queries may differ in its fields. */
function isSamePage(a: WatchPage, b: WatchPage): boolean {
  return (
    a.history === b.history &&
    a.group === b.group &&
    a.verdict === b.verdict &&
    a.upTo === b.upTo &&
    a.applied === b.applied &&
    a.changes.length === b.changes.length &&
    a.changes.every(({ position, ordinal, stamp }, i) => {
      const other = b.changes[i]
      return position === other?.position && ordinal === other.ordinal && stamp === other.stamp
    })
  )
}
