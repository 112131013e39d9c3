import { type ClusterMap, decodeClusterMap } from '../../base/protocol/cluster/map.ts'
import type { KeyResult } from '../../base/protocol/commands/result.ts'
import { errorOf, failure } from '../../base/protocol/errors.ts'
import { clockOffsetOf } from '../../base/protocol/history/dates.ts'
import type { Stamp } from '../../base/protocol/history/stamp.ts'
import { type ClusterId, type GroupId, groupOfPartition } from '../../base/protocol/ids.ts'
import { SCAN_BYTES_MAX, SCAN_ENTRIES_MAX } from '../../base/protocol/limits.ts'
import type { KeySpan, ScanRequest } from '../../base/protocol/reads/scan.ts'
import { runCall, runOperation } from '../../client/calls/promises.ts'
import { runtimeOf } from '../../client/calls/runtime.ts'
import { clusterMapOf } from '../../client/keys/scan.ts'
import type { CallContext } from '../../client/operations/call-context.ts'
import { allGroups } from '../../client/operations/moments/call-all.ts'
import type { CutOptions } from '../../client/operations/moments/cut.ts'
import { fetchRange, findMoment } from '../../client/operations/moments/history-range.ts'
import type { At } from '../../client/operations/moments/moment-cursor.ts'
import type { CallKind, CallOf, RequestOptions } from '../../client/routing/calls/types.ts'
import type { Batches } from './merge.ts'

/** A tool's connection. Functions reject with KeyMeshError or the reason of the signal. */
export interface Cluster<Context = CallContext> {
  readonly context: Context
  /** The timeout of each request. */
  readonly timeoutMs: number
  readonly signal?: AbortSignal | undefined
}

export type Caller = Cluster<Pick<CallContext, 'call'>>

/** What a standby needs to know of its source. */
export interface SourceInfo {
  readonly id: ClusterId
  readonly partitions: number
  readonly clockOffsetMs?: number | undefined
}

/** Partition 0, which has the cursor. It is sealed first and unsealed last. */
export const FIRST_GROUP = groupOfPartition(0)
export const ALL_KEYS: Uint8Array = new Uint8Array(0)

export const mapOf = ({ context }: Cluster): ClusterMap => clusterMapOf(context)

/** The cluster map with its policy. */
export async function fullMapOf(cluster: Cluster): Promise<ClusterMap> {
  return decodeClusterMap((await call<'policy'>(cluster, { kind: 'policy' })).body)
}

export const partitionsOf = (cluster: Cluster): number => mapOf(cluster).settings.partitions

/** The options for a moment of all keys. */
export function cutOfAll(cluster: Cluster, stamp?: Stamp): CutOptions {
  const { timeoutMs } = cluster
  return { partitions: partitionsOf(cluster), prefix: ALL_KEYS, timeoutMs, stamp }
}

export function infoOf(cluster: Cluster): SourceInfo {
  const map = mapOf(cluster)
  return {
    id: map.clusterId,
    partitions: map.settings.partitions,
    clockOffsetMs: clockOffsetOf(map)
  }
}

export const refusal = (cause: string): Error =>
  errorOf(failure('conflict', `${cause}. Nothing was changed`))

export function call<Kind extends CallKind>(
  { context, timeoutMs, signal }: Caller,
  operation: CallOf<Kind>,
  options?: Partial<RequestOptions>
) {
  return runCall<Kind>(context, operation, { timeoutMs, queues: true, ...options }, signal)
}

export async function mutate(
  cluster: Caller,
  mutation: Omit<CallOf<'mutate'>, 'kind'>,
  options?: Partial<RequestOptions>
): Promise<KeyResult> {
  return (await call<'mutate'>(cluster, { kind: 'mutate', ...mutation }, options)).result
}

export async function readRecord(cluster: Caller, key: Uint8Array) {
  return (await call<'get'>(cluster, { kind: 'get', key, consistency: 'strong' })).record
}

export const inAllGroups = <T>(
  cluster: Cluster,
  run: (group: GroupId) => Promise<T>
): Promise<T[]> => Promise.all(allGroups(partitionsOf(cluster)).map(run))

export const sleep = ({ context, signal }: Cluster, ms: number): Promise<void> =>
  runtimeOf(context).sleep(ms, signal && { signal })

/** The cluster time and the date by the clocks of the nodes, in Unix ms. */
export async function clocksOf(cluster: Caller): Promise<Record<'time' | 'date', number>> {
  const query = { kind: 'history-range', group: FIRST_GROUP } as const
  const { range } = await call<'history-range'>(cluster, query)
  const { time, unrecordedOffsetMs = clockOffsetOf(range) } = range
  return { time, date: time + unrecordedOffsetMs }
}

/** Rejects unless the history has the moment. By default, that has all acknowledged writes. */
export function momentOf(cluster: Cluster, at?: At, groups?: readonly GroupId[]) {
  const query = { map: mapOf(cluster), timeoutMs: cluster.timeoutMs, at, ...(groups && { groups }) }
  return runOperation(findMoment(cluster.context, query), cluster.signal)
}

export const presentOf = async (cluster: Cluster): Promise<Stamp> => (await momentOf(cluster)).stamp

/** Like `presentOf`, but returns undefined if a partition has no history. */
export async function recordedPresentOf(cluster: Cluster): Promise<Stamp | undefined> {
  const { context, timeoutMs, signal } = cluster
  const query = { map: mapOf(cluster), timeoutMs }
  const { range } = await runOperation(fetchRange(context, query), signal)
  return range.oldest <= range.now ? range.now : undefined
}

/** Every later write gets a higher stamp. */
export async function closeUpTo(cluster: Cluster, stamp: Stamp): Promise<void> {
  const query = { type: 'close', stamp, id: '0'.repeat(32), prefix: ALL_KEYS } as const
  await inAllGroups(cluster, (group) => call<'backup'>(cluster, { kind: 'backup', group, query }))
}

/** The stored keys of a group, including expired ones, after all committed transactions. */
export async function* storedKeys(
  cluster: Cluster,
  group: GroupId,
  span: KeySpan,
  entriesMax = SCAN_ENTRIES_MAX
): Batches<Uint8Array> {
  // A raw scan ignores intents, and this request waits for those that have committed.
  await call<'position'>(cluster, { kind: 'position', group })
  const shape = { reverse: false, keysOnly: true, isRaw: true, bytesMax: SCAN_BYTES_MAX }
  for (let start: Uint8Array | undefined = span.start; start !== undefined;) {
    const scan: ScanRequest = { ...shape, start, end: span.end, entriesMax }
    const read = { kind: 'scan', group, scan, consistency: 'strong' } as const
    const { page } = await call<'scan'>(cluster, read)
    yield page.entries.map(({ key }) => key)
    start = page.next
  }
}
