import type { Cut } from '../../base/protocol/backup/query.ts'
import type { Stamp } from '../../base/protocol/history/stamp.ts'
import type { ReadRecord } from '../../base/protocol/reads/read.ts'
import type { KeyMesh } from '../../client/api/api.ts'
import type { Entry, Key } from '../../client/api/key-api.ts'
import { internalsOf } from '../../client/calls/internals.ts'
import { runOperation } from '../../client/calls/promises.ts'
import type { At } from '../../client/operations/moments/moment-cursor.ts'
import { MomentReader } from '../../client/operations/moments/moment-reader.ts'
import { groupOf } from '../../client/routing/calls/transaction-plan.ts'
import { type Cluster, cutOfAll, momentOf, partitionsOf } from './cluster.ts'
import { withCuts } from './open-cuts.ts'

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
  const cluster = { context, timeoutMs, signal }
  const fullKey = namespace.fullKey(key)
  const { stamp } = await momentOf(cluster, at, [groupOf(fullKey, partitionsOf(cluster))])
  const record = await readRecordAt(cluster, fullKey, stamp)
  return namespace.decoderFor(key).entry<V>(record)
}

/** Rejects with `compacted` if the history lacks the stamp, or is off. */
export function readRecordAt(
  cluster: Cluster,
  key: Uint8Array,
  stamp: Stamp
): Promise<ReadRecord | undefined> {
  const { context, timeoutMs, signal } = cluster
  const partitions = partitionsOf(cluster)
  const groups = [groupOf(key, partitions)]
  return withCuts(context, signal, async (open) => {
    const options = { ...cutOfAll(cluster, stamp), groups, prefix: key, isSnapshot: true }
    const moment = await open(options)
    // The reader looks a cut up by its partition, and uses only that of the key.
    const cuts = new Array<Cut>(partitions).fill(moment.cuts[0] as Cut)
    const reader = new MomentReader(context, { ...moment, cuts }, { timeoutMs, knownUpTo: [] })
    const { entries } = await runOperation(reader.getMany([key], timeoutMs), signal)
    return entries[0]
  })
}
