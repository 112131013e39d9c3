import { hasCode } from '../../client/calls/promises.ts'
import { type Cluster, mapOf, refusal } from '../../layers/moments/cluster.ts'
import { readRole } from '../../layers/moments/seals.ts'
import { isEmpty } from '../../layers/sealed-cluster/begin.ts'
import { CursorMoved } from '../../layers/sealed-cluster/standby.ts'

/**
 * Returns the error to report. If the two clusters were swapped, the first check that fails names
 * only a symptom, such as a source without history.
 */
export async function explainSwap(
  error: unknown,
  source: Cluster,
  target: Cluster
): Promise<unknown> {
  if (!hasCode(error, 'conflict') || error instanceof CursorMoved) return error
  const [sign] = await Promise.allSettled([signOfSwap(source, target)])
  if (sign.status === 'rejected' || sign.value === undefined) return error
  return refusal(`${sign.value}. Are they swapped? --seed names the standby, and --from its source`)
}

async function signOfSwap(source: Cluster, target: Cluster): Promise<string | undefined> {
  const [{ cursor, epoch }, own] = await Promise.all([readRole(source), readRole(target)])
  if (own.cursor !== undefined) return undefined
  const isStandby = cursor?.phase === 'following' || cursor?.phase === 'handed-over'
  if (isStandby && cursor.source === mapOf(target).clusterId)
    return 'the cluster of --from is a standby of that of --seed, which is already the source'
  if (epoch === 0 && (await isEmpty(source)) && !(await isEmpty(target)))
    return 'the cluster of --from is empty, and the cluster of --seed has keys'
  return undefined
}
