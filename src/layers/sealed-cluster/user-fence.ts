import { type Policy, policyOf } from '../../base/protocol/access/policy.ts'
import type { ClusterMap } from '../../base/protocol/cluster/map.ts'
import { errorOf } from '../../base/protocol/errors.ts'
import { policyCall } from '../../client/auth/administration.ts'
import { parseRejection } from '../../client/operations/cluster/cluster-admin.ts'
import { type Cluster, fullMapOf, mutate } from '../moments/cluster.ts'

/** Call once the cursor has stopped all copiers. Their changes that are on the way then fail. */
export async function fenceUsers(target: Cluster): Promise<void> {
  const map = await fullMapOf(target)
  await mirror(target, map, policyOf(map))
}

/** Returns false if the map has changed. */
export async function mirror(
  target: Cluster,
  { epoch }: ClusterMap,
  policy: Policy
): Promise<boolean> {
  const result = await mutate(target, policyCall({ type: 'user mirror', policy, epoch }))
  if (result.type !== 'refused') return true
  if ((await fullMapOf(target)).epoch !== epoch) return false
  throw errorOf(parseRejection(result.reason))
}
