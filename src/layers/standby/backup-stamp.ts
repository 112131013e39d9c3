import { errorMessage } from '../../base/platform/errors.ts'
import { errorOf, failure } from '../../base/protocol/errors.ts'
import { isSealedEpoch, STANDBY_SINCE } from '../../base/protocol/seal.ts'
import type { Stamp } from '../../base/protocol/stamp.ts'
import { CURSOR_KEY, isIncomplete, type StandbyCursor } from '../../base/protocol/standby.ts'
import { formatMomentCursor } from '../../client/operations/moments/moment-cursor.ts'
import { hasCode } from '../../client/promises.ts'
import { bytesClient } from '../backup/bytes-client.ts'
import { readKeyAt } from '../backup/key-at-moment.ts'
import { authenticCursor, INCOMPLETE_STANDBY, sealOf } from '../backup/read-seal.ts'
import { type Cluster, mapOf, recordedPresentOf } from './cluster.ts'
import { readRole } from './seals.ts'

const NO_HISTORY = failure(
  'unavailable',
  'a backup of some keys of a standby needs the history of all its partitions; back up all keys, ' +
    'or run "keymesh cluster set history 24h"'
)

/**
 * Returns the stamp at which to back up a prefix, or undefined for the present. Rejects if the
 * cluster was an incomplete standby then. A backup of all keys finds the cursor among them instead.
 */
export async function backupStampOf(cluster: Cluster, at?: Stamp): Promise<Stamp | undefined> {
  if (mapOf(cluster).clusterVersion < STANDBY_SINCE) return at
  const { epoch, beganAt } = await sealOf(cluster)
  if (!isSealedEpoch(epoch) && (at === undefined || at >= beganAt)) return at
  const stamp = at ?? (await recordedPresentOf(cluster))
  const cursor = await cursorAt(cluster, stamp).catch(explainRefusal)
  if (cursor !== undefined && isIncomplete(cursor)) throw errorOf(INCOMPLETE_STANDBY)
  // Without a stamp, a copier could begin a step between this check and the backup's cut.
  if (stamp === undefined) throw errorOf(NO_HISTORY)
  return stamp
}

function explainRefusal(error: unknown): never {
  if (!hasCode(error, 'forbidden')) throw error
  const cause = 'cannot check whether the cluster was an incomplete standby at that moment'
  throw errorOf(failure('forbidden', `${cause}: ${errorMessage(error)}`))
}

async function cursorAt(cluster: Cluster, stamp?: Stamp): Promise<StandbyCursor | undefined> {
  if (stamp === undefined) return (await readRole(cluster)).cursor
  const { context, timeoutMs, signal } = cluster
  const options = { at: formatMomentCursor(mapOf(cluster), stamp), ...(signal && { signal }) }
  const record = await readKeyAt(bytesClient(context, timeoutMs), CURSOR_KEY, options)
  return await authenticCursor(cluster, record)
}
