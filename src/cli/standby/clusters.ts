import { type Code, errorOf, failure, KeyMeshError } from '../../base/protocol/errors.ts'
import { createCallContext } from '../../client/operations/call-context.ts'
import { type Cluster, fullMapOf, mapOf, refusal } from '../../layers/moments/cluster.ts'
import { InvalidOptions } from '../../node/options.ts'
import type { ConnectionSettings } from '../client-settings.ts'
import { confirmChanges } from '../confirm.ts'
import { withRouter } from '../connection.ts'
import type { Invocation } from '../result.ts'
import { readCredentials } from '../settings.ts'
import { explainSwap } from './swapped-clusters.ts'

export function withCluster<T>(
  { connection, signal }: Invocation,
  work: (cluster: Cluster) => Promise<T>
): Promise<T> {
  const { timeoutMs } = connection
  return withRouter(connection, signal, (router) =>
    work({ context: createCallContext(router), timeoutMs, signal })
  )
}

/** Connects to the standby of `--seed` and to the source of `--from`. */
export function withBoth<T>(
  invocation: Invocation,
  work: (source: Cluster, target: Cluster) => Promise<T>
): Promise<T> {
  const connection = sourceOf(invocation)
  return withCluster(invocation, async (target) => {
    let isConnected = false
    try {
      return await withCluster({ ...invocation, connection }, async (source) => {
        // Only an admin may read it.
        await fullMapOf(source)
        isConnected = true
        return await work(source, target).catch(async (error: unknown) => {
          throw await explainSwap(error, source, target)
        })
      })
    } catch (cause) {
      if (isConnected || !(cause instanceof KeyMeshError)) throw cause
      const isDenied = cause.code === 'unauthenticated' || cause.code === 'forbidden'
      const flags = isDenied
        ? '--from (see --from-token-file and --from-cluster-key-file)'
        : '--from'
      throw errorOf(failure(cause.code as Code, `${flags}: ${cause.message}`), { cause })
    }
  })
}

export function sourceOf({ values, connection }: Invocation): ConnectionSettings {
  const seeds = values.get('from') as readonly string[] | undefined
  if (seeds === undefined) throw new InvalidOptions('--from is required; give a node of the source')
  const { token, clusterKey } = readCredentials(values, 'from')
  return { ...connection, seeds, ...((token ?? clusterKey) !== undefined && { token, clusterKey }) }
}

/** Rejects unless the user agrees. */
export async function requireConsent(invocation: Invocation, effect: string): Promise<void> {
  if (!(await confirmChanges(invocation, effect, 'add --yes to confirm')))
    throw refusal('that was not confirmed')
}

/** Operators know a cluster by its address rather than by its id. */
export function nameOf({ values }: Invocation, flag: 'seed' | 'from', cluster: Cluster): string {
  const addresses = values.get(flag) as readonly string[] | undefined
  return `cluster ${mapOf(cluster).clusterId} at ${addresses?.join(',') ?? 'the default address'}`
}
