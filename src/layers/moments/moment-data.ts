import type { Cut } from '../../base/protocol/backup/query.ts'
import type { Content } from '../../base/protocol/backup/records.ts'
import { CURSOR_KEY, type StandbyCursor } from '../../base/protocol/backup/standby.ts'
import type { Stamp } from '../../base/protocol/history/stamp.ts'
import { type GroupId, partitionOfGroup } from '../../base/protocol/ids.ts'
import { partitionOf } from '../../base/protocol/keys/partitioning.ts'
import { TIMEOUT_MS_MAX, transferMsMax, VALUE_BYTES_MAX } from '../../base/protocol/limits.ts'
import { spanOfPrefix } from '../../base/protocol/reads/scan.ts'
import type { PageChange } from '../../base/protocol/redis/pages.ts'
import { runOperation, toPromise } from '../../client/calls/promises.ts'
import { allGroups } from '../../client/operations/moments/call-all.ts'
import { ClusterCut, type CutOutcome, type Moment } from '../../client/operations/moments/cut.ts'
import { MomentReader } from '../../client/operations/moments/moment-reader.ts'
import { groupOf } from '../../client/routing/calls/transaction-plan.ts'
import { ALL_KEYS, type Cluster, cutOfAll, partitionsOf, recordedPresentOf } from './cluster.ts'
import { pagesOf, type ShiftHead, shiftedContent } from './contents.ts'
import { type Batches, batched, mapBatches, mergeByKey } from './merge.ts'
import { withCuts, withExpiredKeys } from './open-cuts.ts'
import { authenticCursor } from './read-seal.ts'
import { isCopied } from './record-kinds.ts'
import { batchesOf, WHOLE_SCAN } from './scan-batches.ts'
import { STEP_SIZE, type StepWrite, withPages } from './steps.ts'
import { openWholeMoment } from './whole-moment.ts'

export interface StoredKey extends Content {
  readonly key: Uint8Array
  readonly revision: number
}

export interface SelectedKey {
  readonly key: Uint8Array
  /** At least the size of its value. */
  readonly bytes: number
}

/** All keys of some groups, and single keys of the others, in key order. */
export interface KeySelection {
  readonly groups: readonly GroupId[]
  readonly keys: readonly SelectedKey[]
}

/** The keys that one partition would have in a cluster with that many partitions. */
export interface HashRange {
  readonly partition: number
  readonly partitions: number
}

/** What is copied of a cluster at one moment. */
export interface MomentData {
  /** A HashRange must not have more. */
  readonly partitions: number
  /** Set if only these keys are read. */
  readonly selection?: KeySelection
  /** No key has a higher revision. */
  readonly counter: number
  /** About how many keys there are. */
  readonly total: number
  /** In key order. Includes expired keys, because a renewal may follow, which brings no pages. */
  keys(range?: HashRange): Batches<StoredKey>
  pages(owner: StoredKey): Batches<PageChange>
}

export interface ClusterData extends MomentData {
  /** Set if the cluster was a standby. */
  readonly cursor: StandbyCursor | undefined
  select(selection: KeySelection): MomentData
}

const ALL_HASHES: HashRange = { partition: 0, partitions: 1 }
/** The replies that share a link: four, each with a page of small values and a large one. */
const IN_FLIGHT_BYTES = 5 * VALUE_BYTES_MAX

/** Reads a source, by default its present. Rejects if it was an incomplete standby then. */
export function withData<T>(
  cluster: Cluster,
  at: Stamp | undefined,
  work: (data: MomentData) => Promise<T>
): Promise<T> {
  return withCuts(cluster.context, cluster.signal, async (open) => {
    const stamp = at ?? (await recordedPresentOf(cluster))
    const moment = await openWholeMoment(cluster, open, cutOfAll(cluster, stamp))
    return await work(await dataOf(cluster, moment))
  })
}

/** The moment must stay open while the result is in use. */
export async function dataOf(cluster: Cluster, moment: Moment): Promise<ClusterData> {
  const { cuts } = moment
  const reader = readerOf(cluster, withExpiredKeys(moment))
  const [record] = await entriesOf(cluster, reader, [CURSOR_KEY])
  const partitions = cuts.length
  const keysOf =
    (selection: KeySelection) =>
    (range = ALL_HASHES) =>
      withoutCursor(selectedKeys(cluster, reader, within(range, selection, partitions)))
  const all: MomentData = {
    partitions,
    counter: Math.max(...cuts.map(({ position }) => position)),
    total: cuts.reduce((sum, { keys }) => sum + keys, record ? -1 : 0),
    keys: keysOf({ groups: allGroups(partitions), keys: [] }),
    pages: (owner) => pageChanges(reader, owner, cluster.signal)
  }
  const sizeOf = (group: GroupId): number => (cuts[partitionOfGroup(group)] as Cut).keys
  const select = (selection: KeySelection): MomentData => ({
    ...all,
    selection,
    total: selection.groups.reduce((sum, group) => sum + sizeOf(group), selection.keys.length),
    keys: keysOf(selection)
  })
  return { ...all, select, cursor: await authenticCursor(cluster, record) }
}

/** A read that times out ends the whole comparison, which on a thin link would never succeed. */
function readerOf(cluster: Cluster, moment: Moment): MomentReader {
  const timeoutMs = Math.min(TIMEOUT_MS_MAX, cluster.timeoutMs + transferMsMax(IN_FLIGHT_BYTES))
  return new MomentReader(cluster.context, moment, { timeoutMs, knownUpTo: [] })
}

function within(
  range: HashRange,
  { groups, keys }: KeySelection,
  partitions: number
): KeySelection {
  const width = partitions / range.partitions
  return {
    groups: groups.filter(
      (group) => Math.floor(partitionOfGroup(group) / width) === range.partition
    ),
    keys: keys.filter(({ key }) => partitionOf(key, range.partitions) === range.partition)
  }
}

const withoutCursor = (keys: Batches<StoredKey>): Batches<StoredKey> =>
  mapBatches(keys, (all) => all.filter(isCopied))

function selectedKeys(
  cluster: Cluster,
  reader: MomentReader,
  { groups, keys }: KeySelection
): Batches<StoredKey> {
  async function* single(): Batches<StoredKey> {
    const share = ({ bytes }: SelectedKey): number => 1 / STEP_SIZE.writes + bytes / STEP_SIZE.bytes
    for await (const batch of batched(keys, share))
      yield await entriesOf(
        cluster,
        reader,
        batch.map(({ key }) => key)
      )
  }
  if (groups.length === 0) return single()
  const scan = reader.scan({ ...WHOLE_SCAN, groups, span: spanOfPrefix(ALL_KEYS) })
  return mergeByKey(batchesOf(scan, cluster.signal), single())
}

/** Leaves out the keys that are absent. */
async function entriesOf(
  { timeoutMs, signal }: Cluster,
  reader: MomentReader,
  keys: readonly Uint8Array[]
): Promise<readonly StoredKey[]> {
  const { entries } = await runOperation(reader.getMany(keys, timeoutMs), signal)
  return entries.filter((entry) => entry !== undefined)
}

/** Yields the writes with all the pages that their collections had at `stamp`. */
export async function* withAllPages(
  cluster: Cluster,
  stamp: Stamp,
  writes: readonly StepWrite[]
): Batches<StepWrite> {
  const { context, signal } = cluster
  const partitions = partitionsOf(cluster)
  const groups = [...new Set(writes.map(({ key }) => groupOf(key, partitions)))]
  const cut = new ClusterCut(context, { ...cutOfAll(cluster, stamp), groups, isSnapshot: true })
  try {
    const { moment } = await toPromise<CutOutcome>(signal, (done) => cut.take(done))
    // A reader wants a cut for each partition, but pages depend on none.
    const cuts = Array.from({ length: partitions }, () => moment.cuts[0] as Cut)
    const reader = readerOf(cluster, { ...moment, cuts })
    for (const write of writes)
      yield* withPages(write, pageChanges(reader, { ...write.content, key: write.key }, signal))
  } finally {
    await new Promise<void>((resolve) => cut.release(resolve))
  }
}

const pageChanges = (...query: Parameters<typeof pagesOf>): Batches<PageChange> =>
  mapBatches(pagesOf(...query), (pages) => pages.map(({ page, value }) => ({ page, bytes: value })))

export function shiftedData(
  data: MomentData,
  byMs: number,
  shiftHead: ShiftHead | undefined
): MomentData {
  const shift = (all: readonly StoredKey[]) =>
    all.map((one) => shiftedContent(one, byMs, shiftHead))
  return { ...data, keys: (range) => mapBatches(data.keys(range), shift) }
}
