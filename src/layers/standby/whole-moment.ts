import { errorOf } from '../../base/protocol/errors.ts'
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

/**
 * Returns the stamp at which to back up a prefix, or undefined for the present. Rejects if the
 * cluster was an incomplete standby then. A backup of all keys finds the cursor among them instead.
 */
export async function wholeMomentOf(cluster: Cluster, at?: Stamp): Promise<Stamp | undefined> {
  if (mapOf(cluster).clusterVersion < STANDBY_SINCE) return at
  const { epoch } = await sealOf(cluster)
  const isSealed = isSealedEpoch(epoch)
  if (epoch === 0 || (!isSealed && at === undefined)) return at
  const stamp = at ?? (await recordedPresentOf(cluster))
  const cursor = await cursorAt(cluster, stamp).catch((error: unknown) => {
    // A promotion or restore must not change which permissions a backup needs from then on.
    if (isSealed || !hasCode(error, 'forbidden')) throw error
    return undefined
  })
  if (cursor !== undefined && isIncomplete(cursor)) throw errorOf(INCOMPLETE_STANDBY)
  return stamp
}

async function cursorAt(cluster: Cluster, stamp?: Stamp): Promise<StandbyCursor | undefined> {
  if (stamp === undefined) return (await readRole(cluster)).cursor
  const { context, timeoutMs, signal } = cluster
  const options = { at: formatMomentCursor(mapOf(cluster), stamp), ...(signal && { signal }) }
  const record = await readKeyAt(bytesClient(context, timeoutMs), CURSOR_KEY, options)
  return await authenticCursor(cluster, record)
}
