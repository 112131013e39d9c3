import { EMPTY_POLICY, POLICY } from '../../base/protocol/access/policy.ts'
import type { BackupRecord } from '../../base/protocol/backup/records.ts'
import { equalBytes } from '../../base/protocol/bytes.ts'
import type { ClusterMap } from '../../base/protocol/cluster/map.ts'
import { invalid } from '../../base/protocol/errors.ts'
import { type Corrected, clockOffsetOf } from '../../base/protocol/history/dates.ts'
import type { ClusterId } from '../../base/protocol/ids.ts'
import type { CallContext } from '../../client/operations/call-context.ts'
import type { CutOptions } from '../../client/operations/moments/cut.ts'
import { type MomentEntry, MomentReader } from '../../client/operations/moments/moment-reader.ts'
import { mapConcurrently } from '../files/window.ts'
import { pagesOf } from '../moments/contents.ts'
import { type Batches, itemsOf, mapBatches, mergeByKey } from '../moments/merge.ts'
import { withCuts, withExpiredKeys } from '../moments/open-cuts.ts'
import { isCopied } from '../moments/record-kinds.ts'
import { batchesOf, deletionsOf } from '../moments/scan-batches.ts'
import { openWholeMoment, type WholeMoment } from '../moments/whole-moment.ts'
import {
  type ArchiveLink,
  type BackupHeader,
  type RecordCounts,
  type RevisedRecord,
  writeBackupFile
} from './file-format.ts'
import { type BackupReader, readChain } from './file-reader.ts'
import type { Scope } from './scope.ts'
import { entriesOfScope, type UnreadChunk } from './scope-entries.ts'

export interface BackupOptions extends CutOptions {
  readonly cluster: ClusterId
  /** Gives the backup its date. */
  readonly map?: Corrected
  /** Saves only this part of the store at `prefix`. */
  readonly scope?: Scope | undefined
  /**
   * The earlier backups that an incremental backup builds on. Their cluster, prefix and scope must
   * match.
   */
  readonly base?: { readonly chain: readonly BackupReader[]; readonly path: string } | undefined
  readonly users?: Uint8Array | undefined
  /** Makes it a full backup of an archive. */
  readonly link?: ArchiveLink
  readonly signal?: AbortSignal | undefined
  /** Reports how many keys were read. `total` is an upper bound, or 0 if it is unknown. */
  readonly onProgress?: (keys: number, total: number) => void
}

export interface BackupSummary {
  readonly header: BackupHeader
  readonly counts: RecordCounts
}

/** A `known` key is in the earlier backups. An `unread` one is a chunk that may be in them. */
type CurrentRecord = RevisedRecord | { type: 'known' | 'unread'; readonly key: Uint8Array }

const CHUNKS_IN_FLIGHT_MAX = 4

const REVISIONS_WENT_BACK =
  "the earlier backup has higher revisions than the cluster, so the cluster's data " +
  'directories must have been replaced by older copies. Make a full backup'

/** The users of a backup: the cluster's policy. Only `--with-users` saves an empty one. */
export const usersIn = ({ policy }: ClusterMap, withUsers: boolean): Uint8Array | undefined =>
  policy ?? (withUsers ? POLICY.encode(EMPTY_POLICY) : undefined)

/** Stands for users that a caller with a token could not read. No cluster has this policy. */
export const UNKNOWN_USERS: Uint8Array = POLICY.encode({ ...EMPTY_POLICY, isEnabled: true })

export const hasUsers = (saved: Uint8Array | undefined): boolean =>
  saved !== undefined && !equalBytes(saved, UNKNOWN_USERS)

/**
 * Writes a point-in-time backup. `keys` counts the selected keys, changed or not. Rejects with
 * KeyMeshError, `signal.reason` or `write`'s error.
 */
export async function createBackup(
  context: CallContext,
  options: BackupOptions,
  write: (bytes: Uint8Array) => Promise<void>
): Promise<BackupSummary & { readonly keys: number }> {
  const { cluster, prefix, scope, base, users, link, timeoutMs, signal, onProgress } = options
  return await withCuts(context, signal, async (open) => {
    const moment = await openWholeMoment({ context, timeoutMs, signal }, open, options)
    const { id, cuts } = moment
    const earlier = base?.chain.at(-1)?.header
    const knownUpTo = earlier?.settledUpTo ?? []
    if (cuts.some(({ position }, i) => position <= (knownUpTo[i] ?? 0))) {
      throw invalid(REVISIONS_WENT_BACK)
    }
    const clockOffsetMs = clockOffsetOf(options.map)
    const header = {
      id,
      cluster,
      time: dateOf(moment, clockOffsetMs),
      ...(clockOffsetMs !== 0 && { clockOffsetMs }),
      counter: Math.max(...cuts.map(({ position }) => position)),
      prefix,
      ...(scope && { scope }),
      ...(link && { link }),
      base: base && earlier && { id: earlier.id, path: base.path },
      settledUpTo: cuts.map(({ settledUpTo }) => settledUpTo)
    }
    const total = scope ? 0 : cuts.reduce((sum, { keys }) => sum + keys, 0)
    const reader = new MomentReader(context, link ? withExpiredKeys(moment) : moment, {
      timeoutMs,
      knownUpTo
    })
    const whole = new MomentReader(context, moment, { timeoutMs, knownUpTo: [] })
    const entries = scope
      ? entriesOfScope({ changes: reader, whole, prefix, signal }, scope)
      : mapBatches(batchesOf(reader.keys(), signal), (all) => all.filter(isCopied))
    let keys = 0
    const current = currentRecords(reader, entries, signal, (count) => {
      keys = count
      onProgress?.(keys, total)
    })
    const all = base ? mergeByKey(current, deletionsOfChain(base.chain), markAsKnown) : current
    const records = withChunks(all, whole, signal)
    const counts = await writeBackupFile({ header, users, records }, write)
    return { header, counts, keys }
  })
}

/** The data of a standby is as old as what it has copied. */
function dateOf({ cuts, cursor }: WholeMoment, clockOffsetMs: number): number {
  const date = Math.max(...cuts.map(({ time }) => time)) + clockOffsetMs
  return Math.max(0, cursor?.stamp ? Math.min(date, cursor.time) : date)
}

/**
 * Yields a deletion for every key in the earlier backups. Merging with the current keys leaves only
 * those for keys that are gone. So the cluster needs no tombstones, and any time may pass between
 * two backups.
 */
function deletionsOfChain(chain: readonly BackupReader[]): Batches<BackupRecord> {
  return deletionsOf(mapBatches(readChain(chain), (all) => all.filter((one) => one.type === 'put')))
}

async function* currentRecords(
  reader: MomentReader,
  batches: Batches<MomentEntry | UnreadChunk>,
  signal: AbortSignal | undefined,
  onProgress: (keys: number) => void
): Batches<CurrentRecord> {
  let keys = 0
  for await (const entries of batches) {
    const records: CurrentRecord[] = []
    for (const entry of entries) {
      if (!('value' in entry)) {
        records.push({ type: 'unread', key: entry.key })
        continue
      }
      const { key, value, expiresAt, attributes, isKnown, revision } = entry
      if (attributes?.pageSet) {
        yield records.splice(0)
        yield* pagesOf(reader, entry, signal)
      }
      if (isKnown) records.push({ type: 'known', key })
      else records.push({ type: 'put', key, value, expiresAt, attributes, revision })
    }
    yield records
    keys += entries.length
    onProgress(keys)
  }
}

/**
 * The revision of a chunk does not show whether an earlier backup of a folder has it: its file may
 * still have been uploading then. A chunk never changes, so its key is enough.
 */
function markAsKnown(record: CurrentRecord): void {
  if (record.type === 'unread') record.type = 'known'
}

/** Reads the `unread` chunks, and leaves out the `known` keys. */
async function* withChunks(
  batches: Batches<CurrentRecord>,
  reader: MomentReader,
  signal: AbortSignal | undefined
): Batches<BackupRecord> {
  const read = async (record: CurrentRecord): Promise<readonly BackupRecord[]> => {
    if (record.type !== 'unread') return [record as BackupRecord]
    for await (const { key, value } of itemsOf(batchesOf(reader.key(record.key), signal))) {
      return [{ type: 'put', key, value }]
    }
    return []
  }
  for await (const batch of batches) {
    const records = batch.filter(({ type }) => type !== 'known')
    if (records.every(({ type }) => type !== 'unread')) yield records as BackupRecord[]
    else yield* mapConcurrently(records, CHUNKS_IN_FLIGHT_MAX, read)
  }
}
