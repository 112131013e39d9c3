import type { Cut } from '../../base/protocol/backup/query.ts'
import type { Content } from '../../base/protocol/backup/records.ts'
import type { PageChange } from '../../base/protocol/redis/pages.ts'
import type { Stamp } from '../../base/protocol/stamp.ts'
import {
  CURSOR_KEY,
  decodeCursor,
  isCursorKey,
  type StandbyCursor
} from '../../base/protocol/standby.ts'
import { ClusterCut, type CutOutcome } from '../../client/operations/moments/cut.ts'
import { type EntriesOutcome, MomentReader } from '../../client/operations/moments/moment-reader.ts'
import { toPromise } from '../../client/promises.ts'
import { groupOf } from '../../client/routing/transaction-plan.ts'
import { type Batches, mapBatches } from '../backup/merge.ts'
import { pagesOf } from '../backup/moments/moment-source.ts'
import { withCuts } from '../backup/open-cuts.ts'
import { batchesOf } from '../backup/scan-batches.ts'
import { shiftedContent } from '../backup/shifted-source.ts'
import { ALL_KEYS, type Cluster, mapOf, partitionsOf, recordedPresentOf } from './cluster.ts'
import { type StepWrite, withPages } from './steps.ts'

export interface StoredKey extends Content {
  readonly key: Uint8Array
  readonly revision: number
}

export type ShiftHead = (head: Uint8Array, byMs: number) => Uint8Array

/** What is copied of a cluster at one moment. */
export interface MomentData {
  /** No key has a higher revision. */
  readonly counter: number
  /** About how many keys there are. */
  readonly total: number
  /** In key order. Includes expired keys, because a renewal may follow, which brings no pages. */
  keys(): Batches<StoredKey>
  pages(owner: StoredKey): Batches<PageChange>
}

export interface ClusterData extends MomentData {
  /** Set if the cluster was a standby. */
  readonly cursor: StandbyCursor | undefined
}

/** Without a stamp, it reads the present. */
export async function withData<T>(
  cluster: Cluster,
  at: Stamp | undefined,
  work: (data: ClusterData) => Promise<T>
): Promise<T> {
  const { context, timeoutMs, signal } = cluster
  const stamp = at ?? (await recordedPresentOf(cluster))
  return await withCuts(context, signal, async (open) => {
    const moment = await open({
      partitions: partitionsOf(cluster),
      prefix: ALL_KEYS,
      timeoutMs,
      stamp
    })
    const cuts = moment.cuts.map((cut) => ({ ...cut, time: 0 }))
    const reader = new MomentReader(context, { ...moment, cuts }, { timeoutMs, knownUpTo: [] })
    const { entries } = await toPromise<EntriesOutcome>(signal, (done) =>
      reader.getMany([CURSOR_KEY], timeoutMs, done)
    )
    return await work({
      cursor: decodeCursor(entries[0]?.value, mapOf(cluster).clusterId),
      counter: Math.max(...cuts.map(({ position }) => position)),
      total: cuts.reduce((sum, { keys }) => sum + keys, entries[0] ? -1 : 0),
      keys: () =>
        mapBatches(batchesOf(reader.keys(), signal), (all) =>
          all.filter(({ key }) => !isCursorKey(key))
        ),
      pages: (owner) => pageChanges(reader, owner, signal)
    })
  })
}

/** Yields the writes with all the pages that their collections had at `stamp`. */
export async function* withAllPages(
  cluster: Cluster,
  stamp: Stamp,
  writes: readonly StepWrite[]
): Batches<StepWrite> {
  const { context, timeoutMs, signal } = cluster
  const partitions = partitionsOf(cluster)
  const groups = [...new Set(writes.map(({ key }) => groupOf(key, partitions)))]
  const cut = new ClusterCut(context, {
    partitions,
    groups,
    prefix: ALL_KEYS,
    timeoutMs,
    stamp,
    isSnapshot: true
  })
  try {
    const { moment } = await toPromise<CutOutcome>(signal, (done) => cut.take(done))
    // A reader wants a cut for each partition, but pages depend on none.
    const cuts = Array.from({ length: partitions }, () => moment.cuts[0] as Cut)
    const reader = new MomentReader(context, { ...moment, cuts }, { timeoutMs, knownUpTo: [] })
    for (const write of writes)
      yield* withPages(write, pageChanges(reader, { ...write.content, key: write.key }, signal))
  } finally {
    await new Promise<void>((resolve) => cut.release(resolve))
  }
}

const pageChanges = (...query: Parameters<typeof pagesOf>): Batches<PageChange> =>
  mapBatches(pagesOf(...query), (pages) => pages.map(({ page, value }) => ({ page, bytes: value })))

/** Converts expiry times from the cluster time of the source to that of the standby. */
export function shifted<T extends Content>(
  content: T,
  byMs: number,
  shiftHead: ShiftHead | undefined
): T {
  return byMs === 0 ? content : shiftedContent(content, byMs, shiftHead ?? ((head) => head))
}

export function shiftedData(
  data: MomentData,
  byMs: number,
  shiftHead: ShiftHead | undefined
): MomentData {
  const shift = (all: readonly StoredKey[]) => all.map((one) => shifted(one, byMs, shiftHead))
  return { ...data, keys: () => mapBatches(data.keys(), shift) }
}
