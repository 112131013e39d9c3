import { compareBytes } from '../../base/protocol/bytes.ts'
import { errorOf, failure } from '../../base/protocol/errors.ts'
import { MOMENT_DROPPED } from '../../base/protocol/history/moment.ts'
import type { Stamp } from '../../base/protocol/history/stamp.ts'
import type { GroupId } from '../../base/protocol/ids.ts'
import { bytesOfChange } from '../../base/protocol/reads/watch.ts'
import { toByteString } from '../../client/redis/byte-string.ts'
import { groupOf } from '../../client/routing/calls/transaction-plan.ts'
import { changesBetween } from '../moments/changes-between.ts'
import { ALL_KEYS, type Cluster, partitionsOf, recordedPresentOf } from '../moments/cluster.ts'
import type { KeySelection, SelectedKey } from '../moments/moment-data.ts'
import { isCopied } from '../moments/record-kinds.ts'
import { hasOrderedRevision } from './revision-order.ts'

/** The memory for single keys. Beyond it, their partitions are selected. */
const MEMORY_BYTES_MAX = 64 * 1024 * 1024
const ENTRY_BYTES = 320

/**
 * What a return to the moment `since` must compare: the keys that the history shows as changed. If
 * one with a hash tag must be written again, so must the later keys of that tag, and only a scan of
 * its partition finds those.
 */
export async function changedKeys(cluster: Cluster, since: Stamp): Promise<KeySelection> {
  const { context, timeoutMs, signal } = cluster
  const partitions = partitionsOf(cluster)
  const upTo = await recordedPresentOf(cluster)
  if (since === 0 || upTo === undefined) throw errorOf(failure('compacted', MOMENT_DROPPED))
  const query = { since, upTo, prefix: ALL_KEYS, partitions, timeoutMs, signal }
  const groups = new Set<GroupId>()
  const keys = new Map<string, SelectedKey>()
  let memoryBytes = 0
  for await (const changes of changesBetween(context, query)) {
    for (const change of changes) {
      const { key, value, previous, previousLost } = change
      const [name, group] = [toByteString(key), groupOf(key, partitions)]
      if (groups.has(group) || !isCopied({ key })) continue
      const known = keys.get(name)
      if (known === undefined) memoryBytes += ENTRY_BYTES + 2 * key.length
      const isCreated = value !== undefined && previous === undefined && !previousLost
      const bytes = Math.max(bytesOfChange(change), known?.bytes ?? 0)
      if (memoryBytes > MEMORY_BYTES_MAX || (!isCreated && hasOrderedRevision(key)))
        groups.add(group)
      else keys.set(name, { key: new Uint8Array(key), bytes })
    }
    if (groups.size === partitions) break
  }
  const others = [...keys.values()].filter(({ key }) => !groups.has(groupOf(key, partitions)))
  return { groups: [...groups], keys: others.sort((a, b) => compareBytes(a.key, b.key)) }
}
