import { policyOf } from '../../base/protocol/access/policy.ts'
import { errorOf, failure } from '../../base/protocol/errors.ts'
import { TICK_MS } from '../../base/protocol/timing.ts'
import { policyCall } from '../../client/auth/administration.ts'
import { parseRejection } from '../../client/operations/cluster/cluster-admin.ts'
import { type Cluster, fullMapOf, mutate, sleep } from '../moments/cluster.ts'

/** Gets the addresses of the token ports while the caller may still read them. */
export type OnTokenPorts = (addresses: readonly string[]) => void

/** Expired tokens are no reason to leave the cluster open; `keymesh auth recover` replaces them. */
const ENABLE = { type: 'auth enable', now: 0 } as const

/**
 * Enables authentication in a cluster that has just got its users, as soon as its nodes have opened
 * their token ports. A caller without a token can make no further call.
 */
export async function requireTokens(target: Cluster, onTokenPorts?: OnTokenPorts): Promise<void> {
  const { clock } = target.context
  for (const deadline = clock.monotonic() + target.timeoutMs; ; await sleep(target, TICK_MS)) {
    const isLate = clock.monotonic() >= deadline
    const { listeners } = policyOf(await fullMapOf(target))
    if (listeners.length === 0 && !isLate) continue
    onTokenPorts?.(listeners.flatMap(({ addresses }) => addresses))
    const result = await mutate(target, policyCall(ENABLE))
    if (result.type !== 'refused') return
    const { code, message } = parseRejection(result.reason)
    if (isLate || code !== 'too_few_nodes')
      throw errorOf(failure('unavailable', `cannot require tokens: ${message}`))
  }
}
