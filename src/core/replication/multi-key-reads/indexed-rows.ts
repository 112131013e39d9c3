import { PAGE_BYTES } from '../../../base/platform/state-store.ts'
import type { GroupId } from '../../../base/protocol/ids.ts'
import { keyAfter, type ScanRequest } from '../../../base/protocol/scan.ts'
import { runUnlessDamaged } from '../../state/damage.ts'
import { hasExpired } from '../../state/keys.ts'
import type { RangePage } from '../../storage/cache/range-read.ts'
import type { FirstKeys } from '../../storage/index/first-keys.ts'
import type { Replica } from '../replica.ts'

type Row = RangePage['entries'][number]

/** The rows that several groups have before `bound`, at one moment. */
export interface IndexedRows {
  readonly bound: Uint8Array | undefined
  /** Undefined if the group must be read by itself, because it has rows in quarantine. */
  of(group: GroupId): RangePage | undefined
}

const NO_ROWS: RangePage = { entries: [], next: undefined }

/**
 * Reads the records of `keys` until they fill a page of `scan`. Returns undefined if one is
 * damaged. `replicas` are the readable ones of the groups.
 */
export function readIndexedRows(
  keys: FirstKeys,
  replicas: ReadonlyMap<GroupId, Replica>,
  { entriesMax, reverse }: ScanRequest
): IndexedRows | undefined {
  const isPlain = (group: GroupId): boolean => replicas.get(group)?.state.quarantine === undefined
  const pages = new Map<GroupId, { entries: Row[]; next: undefined }>()
  let { bound } = keys
  const isIntact = runUnlessDamaged(() => {
    let [count, bytes] = [0, 0]
    for (const used of keys.rows) {
      const { group, key } = used
      if (count === entriesMax || bytes >= PAGE_BYTES) {
        bound = reverse ? keyAfter(key) : key
        return
      }
      const view = isPlain(group) ? replicas.get(group)?.tryRead() : undefined
      const row = view?.row(used)
      if (view === undefined || row === undefined) continue
      const page = pages.get(group)
      if (page === undefined) pages.set(group, { entries: [[key, row]], next: undefined })
      else page.entries.push([key, row])
      if (!hasExpired(row, view.time)) count++
      bytes += row.length
    }
  })
  if (!isIntact) return undefined
  return { bound, of: (group) => (isPlain(group) ? (pages.get(group) ?? NO_ROWS) : undefined) }
}
