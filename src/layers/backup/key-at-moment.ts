import type { Cut } from '../../base/protocol/backup/query.ts'
import { groupOfPartition } from '../../base/protocol/ids.ts'
import { partitionOf } from '../../base/protocol/partitioning.ts'
import type { KeyMesh } from '../../client/api.ts'
import { internalsOf } from '../../client/internals.ts'
import type { Entry, Key } from '../../client/key-api.ts'
import type { At } from '../../client/operations/moments/moment-cursor.ts'
import { type EntriesOutcome, MomentReader } from '../../client/operations/moments/moment-reader.ts'
import { toPromise } from '../../client/promises.ts'
import { clusterMapOf } from '../../client/scan.ts'
import { findMoment, withCuts } from './open-cuts.ts'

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
  const { partitions } = map.settings
  const prefix = namespace.fullKey(key)
  const groups = [groupOfPartition(partitionOf(prefix, partitions))]
  const { stamp } = await findMoment(context, { map, timeoutMs, groups, at }, signal)
  return await withCuts(context, signal, async (open) => {
    const moment = await open({ partitions, groups, prefix, timeoutMs, stamp, isSnapshot: true })
    // The reader looks a cut up by its partition, and uses only that of the key.
    const cuts = new Array<Cut>(partitions).fill(moment.cuts[0] as Cut)
    const reader = new MomentReader(context, { ...moment, cuts }, { timeoutMs, knownUpTo: [] })
    const { entries } = await toPromise<EntriesOutcome>(signal, (done) =>
      reader.getMany([prefix], timeoutMs, done)
    )
    return namespace.decoderFor(key).entry<V>(entries[0])
  })
}
