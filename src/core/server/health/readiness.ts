import type { NodeServer } from '../node.ts'

/**
 * The reasons for which /readyz fails. A draining node still serves requests, but it fails the
 * check so that load balancers stop using it.
 */
export function readinessProblems(server: NodeServer): readonly string[] {
  const { notReadyReasons, membership, access } = server
  if (access.audit?.refusesRequests) return [...notReadyReasons, 'the audit log cannot be written']
  const state = membership.record?.state
  const isDraining = state === 'draining' || state === 'removing'
  return isDraining ? [...notReadyReasons, 'this node is being drained'] : notReadyReasons
}
