import { CLIENT_REPORT, type ClientReport } from '../../base/protocol/access/client-report.ts'
import { encodePolicyChange, type PolicyChange } from '../../base/protocol/access/policy-change.ts'
import { type ClusterMap, decodeClusterMap } from '../../base/protocol/cluster/map.ts'
import { errorOf, type Failure } from '../../base/protocol/errors.ts'
import { type NodeId, SYSTEM_GROUP } from '../../base/protocol/ids.ts'
import { parseRejection } from '../operations/cluster/cluster-admin.ts'
import type { CallKind, CallOf, CallOutcome } from '../routing/calls/types.ts'
import type { RequestRouter } from '../routing/request-router.ts'

// These calls need the admin permission. They reject with KeyMeshError.

type Router = Pick<RequestRouter, 'call'>

export function policyCall(change: PolicyChange): CallOf<'mutate'> {
  const encoded = { type: 'policy', change: encodePolicyChange(change) } as const
  return {
    kind: 'mutate',
    group: SYSTEM_GROUP,
    operation: { type: 'change-cluster', change: encoded }
  }
}

export async function changePolicy(
  router: Router,
  change: PolicyChange,
  timeoutMs: number
): Promise<void> {
  const outcome = await call(router, policyCall(change), timeoutMs)
  if (!outcome.ok) throw errorOf(outcome.failure)
  if (outcome.result.type === 'refused') {
    throw errorOf(parseRejection(outcome.result.reason))
  }
}

/** Reads the latest cluster map, including its policy. */
export async function fetchFullMap(router: Router, timeoutMs: number): Promise<ClusterMap> {
  const outcome = await call(router, { kind: 'policy' }, timeoutMs)
  if (!outcome.ok) throw errorOf(outcome.failure)
  return decodeClusterMap(outcome.body)
}

/** Asks `node` for a report on its clients. If the request fails, resolves with the failure. */
export async function fetchClientReport(
  router: Router,
  node: NodeId,
  timeoutMs: number
): Promise<ClientReport | Failure> {
  const outcome = await call(router, { kind: 'clients', node }, timeoutMs)
  if (!outcome.ok) return outcome.failure
  return CLIENT_REPORT.decode(outcome.body)
}

function call<Kind extends CallKind>(
  router: Router,
  operation: CallOf<Kind>,
  timeoutMs: number
): Promise<CallOutcome<Kind>> {
  return new Promise((resolve) => void router.call(operation, { timeoutMs }, resolve))
}
