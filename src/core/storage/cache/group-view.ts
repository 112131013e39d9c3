import type { DiskFault } from '../../../base/platform/disk.ts'
import type { KeyRange, PageEntry, StateStore } from '../../../base/platform/state-store.ts'
import { compareBytes } from '../../../base/protocol/bytes.ts'
import { prefixRange, rangeAfter, stateKey, subKeyOf } from '../layout/store-keys.ts'

export type StateEntry = readonly [key: Uint8Array, value: Uint8Array]

/** In the rows of several groups, this entry ends those of one group. No row has an empty key. */
export const NEXT_GROUP: StateEntry = [new Uint8Array(0), new Uint8Array(0)]

/** The durable state of groups at one moment. Later flushes are not visible. */
export interface GroupView {
  /**
   * Reads up to `limit` entries (about 1 MiB) after the key `after`, which must not decrease from
   * call to call. An empty page is the end. May fail with ViewExpired.
   */
  page(
    after: Uint8Array | undefined,
    limit: number,
    done: (fault: DiskFault | undefined, entries: readonly PageEntry[]) => void
  ): void
  /** Must be called. Idempotent. */
  release(): void
}

export const withSubKey = ([key, value]: PageEntry): StateEntry => [subKeyOf(key), value]

const keepingVerified = (entry: PageEntry): PageEntry =>
  entry[2] === undefined ? withSubKey(entry) : [subKeyOf(entry[0]), entry[1], entry[2]]

/** `prefixes` are those of the groups' generations, in ascending order. */
export function openGroupView(store: StateStore, prefixes: readonly Uint8Array[]): GroupView {
  const ranges = prefixes.map(prefixRange)
  const { lt } = ranges.at(-1) as KeyRange
  const view = store.view({ gte: (ranges[0] as KeyRange).gte, lt })
  let at = 0
  return {
    page: (after, limit, done) => {
      const own = ranges[at] as KeyRange
      const range = { gte: own.gte, lt }
      const rest = after?.length ? rangeAfter(range, stateKey(own.gte, after)) : range
      view.page(rest, limit, (fault, found) => {
        const isLast = at === ranges.length - 1
        const entries = isLast ? found : found.filter(([key]) => compareBytes(key, own.lt) < 0)
        const hasEnded = !isLast && (entries.length < found.length || found.length === 0)
        if (hasEnded) at++
        done(fault, [...entries.map(keepingVerified), ...(hasEnded && !fault ? [NEXT_GROUP] : [])])
      })
    },
    release: () => view.release()
  }
}
