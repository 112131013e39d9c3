import { PAGE_BYTES } from '../../../base/platform/state-store.ts'
import { Slab } from '../../../base/protocol/encoding/slab.ts'
import type { GroupId } from '../../../base/protocol/ids.ts'
import { decodeRecord } from '../../../base/protocol/keys/record.ts'
import type { MergedScanRequest } from '../../../base/protocol/reads/merged-scan.ts'
import { keyAfter, type ScanEntry, type ScanRequest } from '../../../base/protocol/reads/scan.ts'
import { resultUnlessDamaged } from '../../state/rows/damage.ts'
import { userKeyOf } from '../../state/rows/row-keys.ts'
import type { RangePage } from '../../storage/cache/range-read.ts'
import type { FirstKeys } from '../../storage/index/first-keys.ts'
import type { Replica } from '../replica.ts'
import {
  entryOf,
  readTimeOf,
  readTimeWithoutTtl,
  type ScanReader,
  visibilityOf
} from './visibility.ts'

/**
 * A page with `separate` groups may wait for other nodes, and admission lets hundreds of them wait
 * at once. So it is only as large as the page of one group.
 */
const WAITING_PAGE_BYTES = 256 * 1024

/** One page after another reads its records into the same block, which leaves no garbage. */
const recordSlab = new Slab()

/** What several groups have at the beginning of a span, at one moment. */
export interface IndexedPage {
  /** In the order of the scan, and without those of the `separate` groups. */
  readonly entries: readonly ScanEntry[]
  readonly next: Uint8Array | undefined
  /** The part of the scan that ends at `next`. */
  readonly covered: ScanRequest
  /**
   * The groups that need a page of their own, because a transaction or an expiry may have to be
   * resolved first. Each comes with its rows, unless some are in quarantine.
   */
  readonly separate: ReadonlyMap<GroupId, RangePage | undefined>
  /** The size of the rows of all groups. */
  readonly bytes: number
  /** Lets the next page overwrite the rows and the values of the entries. Call at most once. */
  readonly release: () => void
}

interface PageQuery extends Pick<MergedScanRequest, 'scan'> {
  readonly reader: ScanReader
  /** The page ends with the row that exceeds this. */
  readonly bytesMax: number
}

interface StoredRows {
  readonly rows: { readonly group: GroupId; readonly row: RangePage['entries'][number] }[]
  readonly entries: ScanEntry[]
  readonly entryGroups: GroupId[]
  /** The groups that have an expiring key among `rows`. */
  readonly expiring: Set<GroupId>
  bound: Uint8Array | undefined
  bytes: number
}

/**
 * Reads the records of `keys` until they fill a page. Returns undefined if one is damaged.
 * `replicas` are the readable ones of the groups.
 */
export function readIndexedPage(
  keys: FirstKeys,
  replicas: readonly Replica[],
  { scan, reader }: Omit<PageQuery, 'bytesMax'>
): IndexedPage | undefined {
  const bytesMax = Math.min(PAGE_BYTES, scan.bytesMax * replicas.length)
  const page = readPage(keys, replicas, { scan, reader, bytesMax })
  if (page === undefined || page.separate.size === 0) return page
  if (Math.min(page.bytes, bytesMax) <= WAITING_PAGE_BYTES) return page
  return readPage(keys, replicas, { scan, reader, bytesMax: WAITING_PAGE_BYTES })
}

function readPage(
  keys: FirstKeys,
  replicas: readonly Replica[],
  query: PageQuery
): IndexedPage | undefined {
  const { scan } = query
  const { bound } = keys
  const expiring = new Set<GroupId>()
  const stored: StoredRows = { rows: [], entries: [], entryGroups: [], expiring, bound, bytes: 0 }
  const release = resultUnlessDamaged(() =>
    recordSlab.borrow(() => readRows(keys, replicas, query, stored))
  )
  if (release === undefined) return undefined
  const next = stored.bound && userKeyOf(stored.bound)
  const covered = scan.reverse
    ? { ...scan, start: next ?? scan.start }
    : { ...scan, end: next ?? scan.end }
  const separate = new Map<GroupId, RangePage | undefined>()
  for (const replica of replicas) {
    const { group } = replica
    if (replica.state.quarantine !== undefined) separate.set(group, undefined)
    else if (expiring.has(group) || hasHolds(replica, covered)) {
      const entries = stored.rows.filter((one) => one.group === group).map(({ row }) => row)
      separate.set(group, { entries, next: undefined })
    }
  }
  const entries = stored.entries.filter((_, i) => !separate.has(stored.entryGroups[i] as GroupId))
  return { entries, next, covered, separate, bytes: stored.bytes, release }
}

export function hasHolds({ state: { transactions } }: Replica, span: ScanRequest): boolean {
  return transactions.holdsAny && transactions.heldIn(span).length > 0
}

function readRows(
  keys: FirstKeys,
  replicas: readonly Replica[],
  { scan, reader, bytesMax }: PageQuery,
  stored: StoredRows
): void {
  const byGroup: Replica[] = []
  for (const replica of replicas) byGroup[replica.group] = replica
  for (const used of keys.rows) {
    const { group, key: rowKey } = used
    if (stored.entries.length === scan.entriesMax || stored.bytes > bytesMax) {
      stored.bound = scan.reverse ? keyAfter(rowKey) : rowKey
      return
    }
    const replica = byGroup[group]
    const view = replica?.state.quarantine === undefined ? replica?.tryRead() : undefined
    const row = view?.row(used, recordSlab)
    if (replica === undefined || view === undefined || row === undefined) continue
    stored.rows.push({ group, row: [rowKey, row] })
    stored.bytes += row.length
    const key = userKeyOf(rowKey)
    const record = decodeRecord(row)
    const time =
      record.expiresAt === undefined
        ? readTimeWithoutTtl(replica, scan)
        : readTimeOf(replica, view, scan, reader)
    const visibility = visibilityOf(key, record, time)
    if (visibility === 'expiring') stored.expiring.add(group)
    if (visibility !== 'shown') continue
    stored.entries.push(entryOf(key, record, scan, time.now))
    stored.entryGroups.push(group)
  }
}
