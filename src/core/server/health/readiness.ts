import type { AccessControl } from '../../auth/access-control.ts'
import type { CopyCheck } from '../../mesh/identity/copy-check.ts'
import type { RestoreWait } from '../../mesh/identity/restored-image.ts'
import { locationOf } from '../../mesh/membership/membership.ts'
import type { Mesh } from '../../mesh/mesh.ts'
import type { VersionRaiser } from '../../migration/version-raiser.ts'
import type { NodeReplicas } from '../../replication/node-replicas.ts'
import type { Part } from '../../runtime/part.ts'
import type { NodeDeps } from '../../runtime/ports.ts'
import { addressReason, leaderlessReason } from './startup.ts'

interface ReadinessDeps extends Mesh {
  readonly access: AccessControl
  readonly deps: NodeDeps
  readonly nodeReplicas: NodeReplicas
  readonly copyCheck: CopyCheck
  readonly restoreWait: RestoreWait
  readonly stopping: boolean
  readonly versionRaiser: Pick<VersionRaiser, 'reason'>
}

/**
 * Decides whether a load balancer should send requests to this node. A node with a full disk or a
 * damaged replica stays ready: it still serves some requests, and a load balancer could otherwise
 * run out of nodes.
 */
export class Readiness implements Part {
  /** Whether the node has been ready at some time since it started. */
  wasReady = false
  readonly #node: ReadinessDeps
  /** The monotonic time at which the node finished opening its replicas. */
  #openAt = Number.POSITIVE_INFINITY

  constructor(node: ReadinessDeps) {
    this.#node = node
  }

  tick(now: number): void {
    if (this.#node.maps.isOpen) this.#openAt = Math.min(this.#openAt, now)
    this.wasReady ||= this.reasons.length === 0
  }

  /** Why the node is not ready; empty when it is ready. */
  get reasons(): readonly string[] {
    const { deps, formation, nodeReplicas, linkLog, maps, membership, stopping, time } = this.#node
    const reasons: string[] = []
    if (stopping) reasons.push('this node is stopping')
    if (!membership.isMember) {
      reasons.push('this node belongs to no cluster yet')
      reasons.push(...formation.waitsFor.map((blocker) => `waiting for ${blocker}`))
    }
    if (membership.isMember && !maps.isOpen)
      reasons.push('the replicas of this node are being opened')
    if (this.#isRefused) reasons.push(...linkLog.reasons)
    else if (time.isWaiting) reasons.push('this node waits for the cluster time')
    const openMs = deps.clock.monotonic() - this.#openAt
    let reason = this.#node.copyCheck.reason ?? this.#node.versionRaiser.reason
    reason ??= leaderlessReason(nodeReplicas.logs(), openMs)
    if (reason !== undefined && this.#node.restoreWait.needsAllVotes)
      reason += '; after a restore of disk images, elections wait up to ten minutes for all nodes'
    if (!this.wasReady) reason ??= addressReason(membership.record, locationOf(deps), openMs)
    return reason === undefined ? reasons : [...reasons, reason]
  }

  /**
   * The reasons for which /readyz fails. A draining node still serves requests, but it fails the
   * check so that load balancers stop using it.
   */
  get problems(): readonly string[] {
    const { reasons } = this
    const { membership, access } = this.#node
    if (access.audit?.refusesRequests) return [...reasons, 'the audit log cannot be written']
    const state = membership.record?.state
    const isDraining = state === 'draining' || state === 'removing'
    return isDraining ? [...reasons, 'this node is being drained'] : reasons
  }

  /** Whether so many members refuse this node that it cannot be part of a majority. */
  get #isRefused(): boolean {
    const { membership, linkLog } = this.#node
    if (!membership.isMember) return true
    const members = membership.map?.nodes.filter(({ state }) => state !== 'removed') ?? []
    const refusing = members.filter(({ id }) => linkLog.isRefusedBy(id))
    return refusing.length > (members.length - 1) / 2
  }
}
