import { BACKUP_LEASE_MS, SNAPSHOT_LEASE_MS } from '../../../base/protocol/backup/operation.ts'
import {
  BACKUP_QUERY,
  BACKUP_REPLY,
  type BackupQuery,
  type BackupReply,
  type RowsQuery,
  type ScanRowsQuery
} from '../../../base/protocol/backup/query.ts'
import { startsWith } from '../../../base/protocol/bytes.ts'
import { MOMENT_DROPPED } from '../../../base/protocol/history/moment.ts'
import { groupName } from '../../../base/protocol/ids.ts'
import { decodeRecord } from '../../../base/protocol/keys/record.ts'
import { coversPages } from '../../state/backup/backups.ts'
import { canRewind } from '../../state/backup/rewind.ts'
import { type OpenBackup, savedKey } from '../../state/backup/rows.ts'
import type { PartitionHistory } from '../../state/history/partition-history.ts'
import { resultUnlessDamaged } from '../../state/rows/damage.ts'
import { dataKey } from '../../state/rows/row-keys.ts'
import type { RangePage } from '../../storage/cache/range-read.ts'
import { type Lost, lossRejection } from '../partition/lost-rows.ts'
import type { ReadView } from '../partition/read-view.ts'
import type { Replica } from '../replica.ts'
import { decodeOrReject, ok, type ReplyContent, type Responder, rejected } from '../replies.ts'
import {
  type EncodedRows,
  encodeRange,
  encodeRowsOfKeys,
  laterRecordTest,
  rangeOf
} from './row-replies.ts'

interface BackupRead {
  readonly replica: Replica
  readonly view: ReadView
  readonly responder: Responder
  /** Set after an attempt that has skipped a value which it needed. */
  readonly readsAllValues?: true
}

type DataQuery = Extract<BackupQuery, { readonly type: 'rows' | 'scan' | 'keys' }>

/**
 * The maximum number of concurrent reads for backups, and again for snapshots. Each uses two
 * threads and up to 2 MiB.
 */
const READS_MAX = 16
const BUSY = rejected('overloaded', 'too many backups or snapshots are reading from this node', {
  waitMs: 50
})
const OUTSIDE = rejected('invalid_argument', 'the requested keys or pages are not in the backup')

/** Serves the `backup` requests for the partitions that this node leads. */
export class BackupReads {
  readonly #reads = { rows: 0, scan: 0 }

  handle(replica: Replica, body: Uint8Array, responder: Responder): void {
    const query = decodeOrReject(body, BACKUP_QUERY.decode, responder)
    if (query === undefined) return
    const serve = (view: ReadView): void => this.#serve({ replica, view, responder }, query)
    // The rows of a rewound backup never change, so even a deposed leader returns the right ones.
    const view = replica.isLeader ? replica.tryRead() : undefined
    if (view && isDataQuery(query) && replica.state.backups.find(query)?.rewoundTo === 0)
      serve(view)
    else replica.read('strong', responder, serve)
  }

  #serve(read: BackupRead, query: BackupQuery): void {
    const { replica, responder } = read
    const { backups, restores, barriers, history, applied, counter } = replica.state
    const send = (body: Uint8Array | undefined): void => responder.respond(ok(applied.index, body))
    const reply = (content: BackupReply): void => send(BACKUP_REPLY.encode(content))
    if (query.type === 'sources') return reply({ type: 'sources', clusters: restores.sources })
    if (query.type === 'seal') return reply({ type: 'seal', counter, ...barriers.seal })
    if (query.type === 'close') {
      if (replica.closedStamp < query.stamp) responder.park?.()
      return replica.closeUpTo(query.stamp, {
        isExpired: (now) => responder.isExpired(now),
        onClosed: () => reply({ type: 'closed' })
      })
    }
    const backup = backups.find(query)
    const lost = backup && isDataQuery(query) ? lossAtCut(read, backup, query) : undefined
    if (backup === undefined) responder.respond(leaseEnded(replica, query))
    else if (canRewind(backup, history))
      reply({ type: 'rewinding', blocks: this.#blocksLeft(backup, history) })
    else if (backup.rewoundTo > 0) responder.respond(rejected('compacted', MOMENT_DROPPED))
    else if (query.type === 'cut') send(backups.cutOf(backup))
    else if (lost?.key && startsWith(lost.key, backup.prefix))
      responder.respond(lossRejection(replica, lost))
    else if (!isWithin(replica, backup, query)) responder.respond(OUTSIDE)
    else if (query.type === 'keys')
      responder.respond(rowsReply(applied.index, encodeRowsOfKeys(backups, backup, query.keys)))
    else if (this.#reads[query.type] >= READS_MAX) responder.respond(BUSY)
    else this.#readRows(read, backup, query)
  }

  #blocksLeft(backup: OpenBackup, history: PartitionHistory): number {
    const oldest =
      resultUnlessDamaged(() => history.blockAfterStamp(backup.stamp ?? 0)) ?? history.firstBlock
    return backup.rewoundTo - oldest
  }

  /**
   * Reads the current rows and the old versions saved for the backup. Both reads see the same
   * moment, so every changed row has a saved version.
   */
  #readRows(read: BackupRead, backup: OpenBackup, query: RowsQuery | ScanRowsQuery): void {
    const { replica, view, responder } = read
    const { applied } = view
    const rows = rangeOf(replica.state.backups, backup, query)
    const { gte, lt, reverse, keysOnly } = rows
    const maySkip = !keysOnly && query.owner === undefined && !read.readsAllValues
    const isSkipped = maySkip ? laterRecordTest(replica.state.backups, backup) : undefined
    const { position } = backup
    const ranges = [
      { gte, lt, isHeadEnough: keysOnly ? () => true : isSkipped },
      { gte: savedKey(position, gte), lt: savedKey(position, lt) }
    ]
    const pages: (RangePage | undefined)[] = []
    let lost: Lost | undefined
    let awaited = ranges.length
    this.#reads[query.type]++
    for (const [i, bounds] of ranges.entries()) {
      // A row's own hash cannot show that another row is missing, and a backup would keep the gap.
      const range = { ...bounds, reverse }
      view.range({ range, limit: query.entriesMax }, (page, loss) => {
        pages[i] = page
        lost ??= loss
        if (--awaited > 0) return
        this.#reads[query.type]--
        const [current, saved] = pages
        if (lost !== undefined) responder.respond(lossRejection(replica, lost))
        else if (current === undefined || saved === undefined)
          responder.respond(replica.notLeader())
        else {
          const encoded = encodeRange(current, saved, { ...rows, isSkipped }, query.bytesMax)
          if (encoded !== undefined) return responder.respond(rowsReply(applied, encoded))
          replica.read('strong', responder, (next) =>
            this.#serve({ ...read, view: next, readsAllValues: true }, query)
          )
        }
      })
    }
  }
}

/** The first key that the query names and that is still stored as it was, but in quarantine. */
function lossAtCut({ replica, view }: BackupRead, backup: OpenBackup, query: DataQuery) {
  const keys = query.type === 'keys' ? query.keys : query.owner ? [query.owner.key] : []
  for (const key of keys) {
    const lost = view.lossOf(key)
    if (lost && !replica.state.backups.hasSaved(backup, dataKey(key))) return lost
  }
  return undefined
}

function rowsReply(applied: number, rows: EncodedRows): ReplyContent {
  if (!('lostKey' in rows)) return ok(applied, rows)
  const name = JSON.stringify(new TextDecoder().decode(rows.lostKey))
  return rejected(
    'unavailable',
    `the value that ${name} had at this moment is lost: it was damaged on disk when it was ` +
      'replaced. Read a later moment, or leave this key out'
  )
}

const isDataQuery = (query: BackupQuery): query is DataQuery =>
  query.type === 'rows' || query.type === 'scan' || query.type === 'keys'

function leaseEnded({ group }: Replica, { type }: BackupQuery): ReplyContent {
  const [name, lease] =
    type === 'scan' || type === 'keys'
      ? ['snapshot', `${SNAPSHOT_LEASE_MS / 1_000} seconds`]
      : ['backup', `${BACKUP_LEASE_MS / 60_000} minutes`]
  const problem =
    type === 'cut'
      ? 'the moment that was being opened, because its lease was not renewed. Try again'
      : `the ${name}, because its lease was not renewed for ${lease}. Start the ${name} again`
  return rejected('unavailable', `${groupName(group)} has dropped ${problem}`)
}

/**
 * Whether the keys that the query names are in the backup. One for the pages of a large value names
 * their `owner` key, which must also own them.
 */
function isWithin({ state }: Replica, backup: OpenBackup, query: DataQuery): boolean {
  if (query.type === 'keys') return query.keys.every((key) => startsWith(key, backup.prefix))
  const { owner } = query
  if (owner === undefined) return true
  if (!startsWith(owner.key, backup.prefix) || !coversPages(backup)) return false
  const { stored, intent } = state.backups.rowAtCut(backup, dataKey(owner.key))
  return [stored, intent?.next].some(
    (row) => row !== undefined && decodeRecord(row).attributes?.pageSet === owner.pageSet
  )
}
