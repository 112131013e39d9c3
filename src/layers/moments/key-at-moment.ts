import type { Cut } from '../../base/protocol/backup/query.ts'
import type { Stamp } from '../../base/protocol/history/stamp.ts'
import { groupOfPartition } from '../../base/protocol/ids.ts'
import { partitionOf } from '../../base/protocol/keys/partitioning.ts'
import type { ReadRecord } from '../../base/protocol/reads/read.ts'
import type { KeyMesh } from '../../client/api/api.ts'
import type { Entry, Key } from '../../client/api/key-api.ts'
import { internalsOf } from '../../client/calls/internals.ts'
import { runOperation } from '../../client/calls/promises.ts'
import { clusterMapOf } from '../../client/keys/scan.ts'
import type { CallContext } from '../../client/operations/call-context.ts'
import { findMoment } from '../../client/operations/moments/history-range.ts'
import type { At } from '../../client/operations/moments/moment-cursor.ts'
import { MomentReader } from '../../client/operations/moments/moment-reader.ts'
import { withCuts } from './open-cuts.ts'

interface RecordQuery {
  readonly stamp: Stamp
  readonly timeoutMs: number
  readonly signal?: AbortSignal | undefined
}

/**
 * Reads one key as a snapshot of the moment `at` would. Only the partition of the key opens the
 * moment and rewinds its history. Rejects with KeyMeshError or the reason of the signal.
 */
export async function readKeyAt<V>(
  kv: KeyMesh<V>,
  key: Key,
  { at, signal }: { readonly at: At; readonly signal?: AbortSignal }
): Promise<Entry<V> | undefined> {
  const { context, namespace, timeoutMs } = internalsOf(kv, 'readKeyAt()')
  const map = clusterMapOf(context)
  const fullKey = namespace.fullKey(key)
  const groups = [groupOfPartition(partitionOf(fullKey, map.settings.partitions))]
  const { stamp } = await runOperation(findMoment(context, { map, timeoutMs, groups, at }), signal)
  const record = await readRecordAt(context, fullKey, { stamp, timeoutMs, signal })
  return namespace.decoderFor(key).entry<V>(record)
}

/** Rejects with `compacted` if the history lacks the stamp, or is off. */
export function readRecordAt(
  context: CallContext,
  key: Uint8Array,
  { stamp, timeoutMs, signal }: RecordQuery
): Promise<ReadRecord | undefined> {
  const { partitions } = clusterMapOf(context).settings
  const groups = [groupOfPartition(partitionOf(key, partitions))]
  return withCuts(context, signal, async (open) => {
    const moment = await open({
      partitions,
      groups,
      prefix: key,
      timeoutMs,
      stamp,
      isSnapshot: true
    })
    // The reader looks a cut up by its partition, and uses only that of the key.
    const cuts = new Array<Cut>(partitions).fill(moment.cuts[0] as Cut)
    const reader = new MomentReader(context, { ...moment, cuts }, { timeoutMs, knownUpTo: [] })
    const { entries } = await runOperation(reader.getMany([key], timeoutMs), signal)
    return entries[0]
  })
}
