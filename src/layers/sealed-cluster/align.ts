import { definedFields } from '../../base/protocol/backup/records.ts'
import type { Loaded, SourceMoment } from '../../base/protocol/backup/standby.ts'
import { transientSlab } from '../../base/protocol/encoding/slab.ts'
import { spanOfPrefix } from '../../base/protocol/reads/scan.ts'
import { NO_PAGES } from '../../base/protocol/redis/pages.ts'
import { allGroups } from '../../client/operations/moments/call-all.ts'
import type { RevisedRecord } from '../backup-files/file-format.ts'
import { ALL_KEYS, type Cluster, partitionsOf, storedKeys } from '../moments/cluster.ts'
import { shiftedContent } from '../moments/contents.ts'
import { type Batches, mapBatches } from '../moments/merge.ts'
import type { HashRange, MomentData, StoredKey } from '../moments/moment-data.ts'
import { isCopied } from '../moments/record-kinds.ts'
import { highestCounter } from '../moments/seals.ts'
import {
  deletionOf,
  piecesOf,
  STEP_SIZE,
  type StepWrite,
  stepSizeOf,
  withPages
} from '../moments/steps.ts'
import { type ComparedKey, compare, SCANNED_PARTITIONS_MAX } from './comparison.ts'
import type { WriteOptions } from './copied-writes.ts'
import { withOwnData } from './held-moment.ts'
import { isAlwaysRewritten, RevisionScale, RewrittenTags } from './revision-order.ts'
import { counterAbove, type Standby } from './standby.ts'

export interface Progress {
  readonly phase: 'comparing' | 'copying'
  /** The source's keys that the phase has read, and about how many there are. */
  readonly keys: number
  readonly total: number
}

export type OnProgress = ((progress: Progress) => void) | undefined

/**
 * Makes the standby equal to `wanted`, whose expiry times must be in its cluster time, by writing
 * what differs. Its own moment is opened after its cursor was read, so any other write since fails
 * the next one of these.
 */
export async function align(
  standby: Standby,
  moment: SourceMoment,
  wanted: MomentData,
  onProgress?: OnProgress
): Promise<void> {
  await standby.update({})
  await withOwnData(standby.cluster, undefined, async (present, release) => {
    const stored = wanted.selection ? present.select(wanted.selection) : present
    async function* pass(phase: Progress['phase'], own: MomentData): Batches<ComparedKey> {
      let keys = 0
      for await (const batch of compare(wanted, own)) {
        for (const pair of batch) if (pair.wanted) keys++
        onProgress?.({ phase, keys, total: Math.max(keys, wanted.total) })
        await standby.keepAlive()
        yield batch
      }
    }
    const scale = new RevisionScale(wanted.counter)
    const tags = new RewrittenTags()
    const { mayDiffer, storedCount } =
      !scale.hasGaps && (await hasNoKeys(stored))
        ? { mayDiffer: true, storedCount: 0 }
        : await survey(pass('comparing', stored), scale, tags)
    const own = releasedAfter(storedCount, stored, release)
    // The first copy also raises the counters.
    if (mayDiffer || standby.cursor.stamp === 0) {
      const revisionOf = scale.startingAt(await reserveRevisions(standby, moment, scale))
      await writePieces(standby, differences(pass('copying', own), wanted, tags), revisionOf)
    }
  })
  await standby.complete(moment)
}

/** Like `align`, for a backup, which can only be read in order. It continues an earlier call. */
export async function load(
  standby: Standby,
  moment: SourceMoment & { readonly id: string },
  records: () => Batches<RevisedRecord>
): Promise<void> {
  const scale = new RevisionScale(moment.counter)
  if (scale.hasGaps) {
    for await (const batch of records()) for (const { revision = 0 } of batch) scale.add(revision)
  }
  const id = [moment.id, STEP_SIZE.bytes, STEP_SIZE.writes, standby.writesMax, scale.size].join()
  let { loaded } = standby.cursor
  if (loaded?.id !== id) {
    await writePieces(standby, deletionsOfAll(standby.cluster), undefined)
    loaded = { id, firstRevision: await reserveRevisions(standby, moment, scale), pieces: 0 }
  }
  const revisionOf = scale.startingAt(loaded.firstRevision)
  await writePieces(standby, writesOfRecords(standby, records()), revisionOf, loaded)
  await standby.complete(moment)
}

/** The total leaves out the writes of a transaction that is committed, but not yet resolved. */
async function hasNoKeys(data: MomentData): Promise<boolean> {
  if (data.total > 0) return false
  for await (const batch of data.keys()) if (batch.length > 0) return false
  return true
}

/**
 * Ends the standby's moment once all its `count` keys were compared, because each write also saves
 * a row until then. That waits for the next range, since the pages of a key are read after it.
 */
function releasedAfter(
  count: number,
  data: MomentData,
  release: () => Promise<unknown>
): MomentData {
  let left = count
  async function* keys(range?: HashRange): Batches<StoredKey> {
    if (left === 0) return void (await release())
    for await (const batch of data.keys(range)) {
      left -= batch.length
      yield batch
    }
  }
  return { ...data, keys }
}

async function survey(
  batches: Batches<ComparedKey>,
  scale: RevisionScale,
  tags: RewrittenTags
): Promise<{ readonly mayDiffer: boolean; readonly storedCount: number }> {
  let [mayDiffer, storedCount] = [false, 0]
  for await (const batch of batches) {
    for (const { key, wanted, stored, differs } of batch) {
      const isWritten = differs || isAlwaysRewritten(key)
      mayDiffer ||= isWritten
      if (stored) storedCount++
      if (wanted) scale.add(wanted.revision)
      if (wanted && isWritten) tags.add(wanted)
    }
  }
  return { mayDiffer, storedCount }
}

async function* differences(
  batches: Batches<ComparedKey>,
  source: MomentData,
  tags: RewrittenTags
): Batches<StepWrite> {
  for await (const batch of batches) {
    const writes: StepWrite[] = []
    for (const { key, wanted, differs } of batch) {
      if (wanted && !differs && !tags.includes(wanted)) continue
      // Views of a few differing keys would keep many replies in memory.
      const content = wanted && {
        ...definedFields(wanted),
        value: transientSlab.copy(wanted.value)
      }
      const write = { ...deletionOf(transientSlab.copy(key), wanted?.revision), content }
      if (wanted?.attributes?.pageSet) yield* withPages(write, source.pages(wanted))
      else writes.push(write)
    }
    yield writes
  }
}

/** The writes come in key order, so the counters first skip the revisions that they will get. */
async function reserveRevisions(
  standby: Standby,
  moment: SourceMoment,
  scale: RevisionScale
): Promise<number> {
  await standby.writePiece([])
  const lowest = await counterAbove(standby, moment, scale.size)
  // The expiry of an overwritten key takes the revision below that of the write.
  const first = 2 + Math.max(lowest, await highestCounter(standby.cluster))
  await standby.raiseCounters(first + scale.size)
  return first
}

async function writePieces(
  standby: Standby,
  all: Batches<StepWrite>,
  revisionOf: WriteOptions['revisionOf'],
  loaded?: Loaded
): Promise<void> {
  // A piece of a backup has keys of all partitions, and any other piece those of a few.
  const best = loaded ? STEP_SIZE : stepSizeOf(SCANNED_PARTITIONS_MAX)
  const size = { ...best, writes: Math.min(best.writes, standby.writesMax) }
  async function* alive(): Batches<StepWrite> {
    for await (const batch of all) {
      yield batch
      await standby.keepAlive()
    }
  }
  let pieces = 0
  for await (const { writes } of piecesOf(alive(), size)) {
    if (++pieces > (loaded?.pieces ?? 0))
      await standby.writePiece(writes, revisionOf, loaded && { ...loaded, pieces })
  }
}

async function* deletionsOfAll(cluster: Cluster): Batches<StepWrite> {
  for (const group of allGroups(partitionsOf(cluster))) {
    for await (const keys of storedKeys(cluster, group, spanOfPrefix(ALL_KEYS)))
      yield keys.filter((key) => isCopied({ key })).map((key) => deletionOf(key))
  }
}

/** Pages precede their key, which has an empty value until then. */
function writesOfRecords(standby: Standby, batches: Batches<RevisedRecord>): Batches<StepWrite> {
  const { cursor, options } = standby
  let owner: Uint8Array | undefined
  const writeOf = (record: RevisedRecord): StepWrite => {
    const { key, revision = 0 } = record
    const pagesFrom = owner
    owner = record.type === 'page' ? key : undefined
    if (record.type === 'delete') return deletionOf(key)
    if (record.type === 'put') {
      const content = shiftedContent(record, cursor.shiftMs, options.shiftFieldExpiries)
      return { key, content, revision, pagesFrom, pages: NO_PAGES }
    }
    const content = { value: new Uint8Array(0), attributes: { pageSet: record.pageSet } }
    return {
      key,
      content,
      revision,
      pagesFrom,
      pages: [{ page: record.page, bytes: record.value }]
    }
  }
  return mapBatches(batches, (all) => all.filter(isCopied).map(writeOf))
}
