import { isSealedEpoch } from '../../../base/protocol/backup/seal.ts'
import type { Stamp } from '../../../base/protocol/history/stamp.ts'
import type { ClusterId } from '../../../base/protocol/ids.ts'
import { type Cluster, refusal } from '../../../layers/moments/cluster.ts'
import { readRole } from '../../../layers/moments/seals.ts'
import { isEmpty } from '../../../layers/sealed-cluster/begin.ts'
import type { Invocation } from '../../result.ts'

export const NOT_EMPTY =
  'this cluster has keys, and an archive is restored only into an empty cluster'

/** The keys that an earlier restore has written, before it was interrupted in its last steps. */
export interface RestoredKeys {
  readonly stamp: Stamp
  /** The epoch of the seal. */
  readonly epoch: number
}

/** Refuses before the archive is read, which can take long. */
export async function checkTarget(
  target: Cluster,
  source: ClusterId,
  values: Invocation['values']
): Promise<RestoredKeys | undefined> {
  const isConfirmed = values.get('yes') === true
  const { cursor, promotion, epoch } = await readRole(target)
  if (cursor === undefined) {
    if (await isEmpty(target)) return undefined
    if (promotion?.source !== source || isSealedEpoch(epoch)) throw refusal(NOT_EMPTY)
    // The cluster may have been in use since, and have removed some of the users.
    if (isConfirmed && values.get('withUsers') === true) return { stamp: promotion.stamp, epoch }
    throw refusal(`${NOT_EMPTY}; add --yes --with-users to restore only its users, if any`)
  }
  if (cursor.source !== source)
    throw refusal(`this is a standby of cluster ${cursor.source}, but the archive is of ${source}`)
  if (cursor.stamp === 0) return undefined
  const isPromoting = cursor.phase === 'promoting'
  if (isConfirmed) return isPromoting ? cursor : undefined
  const action = isPromoting ? 'finish its promotion, without any later data' : 'restore over it'
  throw refusal(
    'this cluster is a standby, or has an interrupted restore, with data as of ' +
      `${new Date(cursor.time).toISOString()}; add --yes to ${action}`
  )
}
