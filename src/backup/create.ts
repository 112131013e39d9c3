import { toPromise } from '../client/promises.ts'
import type { BackupRecord } from '../protocol/backup/records.ts'
import { ByteReader } from '../protocol/bytes.ts'
import { invalid } from '../protocol/errors.ts'
import type { ClusterId } from '../protocol/ids.ts'
import { type BackupContext, ClusterCut, type CutOptions, type CutOutcome } from './cut.ts'
import { type BackupHeader, type RecordCounts, writeBackupFile } from './file-format.ts'
import { type BackupReader, readChain } from './file-reader.ts'
import { type Batches, mapBatches, mergeByKey } from './merge.ts'
import { type MomentEntry, MomentReader } from './moment-reader.ts'
import { batchesOf, deletionsOf } from './scan-batches.ts'

export interface BackupOptions extends CutOptions {
  readonly cluster: ClusterId
  /**
   * The earlier backups that an incremental backup builds on. Their cluster and prefix must match.
   */
  readonly base?: { readonly chain: readonly BackupReader[]; readonly path: string } | undefined
  readonly users?: Uint8Array | undefined
  readonly signal?: AbortSignal
  /** Reports how many keys were read. `total` is an upper bound, or 0 if it is unknown. */
  readonly onProgress?: (keys: number, total: number) => void
}

export interface BackupSummary {
  readonly header: BackupHeader
  readonly counts: RecordCounts
}

type CurrentRecord = BackupRecord | { readonly type: 'known'; readonly key: Uint8Array }

const REVISIONS_WENT_BACK =
  "the earlier backup has higher revisions than the cluster, so the cluster's data " +
  'directories must have been replaced by older copies. Make a full backup'

/** Writes a point-in-time backup. Rejects with KeyMeshError, `signal.reason` or `write`'s error. */
export async function createBackup(
  context: BackupContext,
  options: BackupOptions,
  write: (bytes: Uint8Array) => Promise<void>
): Promise<BackupSummary> {
  const { cluster, prefix, base, users, timeoutMs, signal, onProgress } = options
  const cut = new ClusterCut(context, options)
  try {
    const { moment } = await toPromise<CutOutcome>(signal, (done) => cut.take(done))
    const { id, cuts } = moment
    const earlier = base?.chain.at(-1)?.header
    const knownUpTo = earlier?.settledUpTo ?? []
    if (cuts.some(({ position }, i) => position <= (knownUpTo[i] ?? 0))) {
      throw invalid(REVISIONS_WENT_BACK)
    }
    const header = {
      id,
      cluster,
      time: Math.max(...cuts.map(({ time }) => time)),
      counter: Math.max(...cuts.map(({ position }) => position)),
      prefix,
      base: base && earlier && { id: earlier.id, path: base.path },
      settledUpTo: cuts.map(({ settledUpTo }) => settledUpTo)
    }
    const total = cuts.reduce((sum, { keys }) => sum + keys, 0)
    const reader = new MomentReader(context, moment, { timeoutMs, knownUpTo })
    const current = currentRecords(reader, signal, (keys) => onProgress?.(keys, total))
    const all = base ? mergeByKey(current, deletionsOfChain(base.chain)) : current
    const records = mapBatches(all, (batch) => batch.filter((one) => one.type !== 'known'))
    return { header, counts: await writeBackupFile({ header, users, records }, write) }
  } finally {
    await new Promise<void>((resolve) => cut.release(resolve))
  }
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
  signal: AbortSignal | undefined,
  onProgress: (keys: number) => void
): Batches<CurrentRecord> {
  const batches: Batches<MomentEntry> = batchesOf(reader.keys(), signal)
  let keys = 0
  for await (const entries of batches) {
    const records: CurrentRecord[] = []
    for (const { key, value, expiresAt, attributes, isKnown } of entries) {
      const pageSet = attributes?.pageSet
      if (pageSet) {
        yield records.splice(0)
        yield* mapBatches(batchesOf(reader.pages(key, pageSet), signal), (pages) =>
          pages.map((page) => pageRecord(key, pageSet, page))
        )
      }
      if (isKnown) records.push({ type: 'known', key })
      else records.push({ type: 'put', key, value, expiresAt, attributes })
    }
    yield records
    keys += entries.length
    onProgress(keys)
  }
}

function pageRecord(key: Uint8Array, pageSet: string, entry: MomentEntry): BackupRecord {
  const reader = new ByteReader(entry.key)
  const page = reader.u32() * 2 ** 32 + reader.u32()
  return { type: 'page', key, pageSet, page, value: entry.value }
}
