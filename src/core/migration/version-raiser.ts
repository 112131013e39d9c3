import type { Logger } from '../../base/platform/logger.ts'
import type { ClusterMap } from '../../base/protocol/cluster/map.ts'
import { SYSTEM_GROUP } from '../../base/protocol/ids.ts'
import { TIMEOUT_MS_DEFAULT } from '../../base/protocol/limits.ts'
import { isServedVersion, SERVED_VERSION_MIN } from '../../base/protocol/links/handshake.ts'
import type { CallOutcome } from '../../client/routing/calls/types.ts'
import type { RequestRouter } from '../../client/routing/request-router.ts'

const UPGRADE = {
  kind: 'mutate',
  group: SYSTEM_GROUP,
  operation: { type: 'change-cluster', change: { type: 'upgrade', version: SERVED_VERSION_MIN } }
} as const

interface RaiserDeps {
  readonly deps: { readonly logger: Logger }
  readonly localClient: Pick<RequestRouter, 'call'>
  readonly membership: { readonly map: ClusterMap | undefined; readonly isMember: boolean }
}

/**
 * Upgrades a cluster whose version is too old for this build to serve. That needs no operator,
 * because every program that can link to this one supports the new version. Until the node has the
 * upgraded map, it runs only the system group: its other logs are suspended (see LogReplica), so no
 * code of a leader, and no request for a partition, ever meets an older version.
 */
export class VersionRaiser {
  readonly onlyWhileServing = true
  readonly #node: RaiserDeps
  #isProposing = false
  #hasBegun = false
  /** Why the last attempt failed. */
  #problem: string | undefined

  constructor(node: RaiserDeps) {
    this.#node = node
  }

  /** Undefined unless this node waits for the upgrade. */
  get reason(): string | undefined {
    const { map, isMember } = this.#node.membership
    if (map === undefined || !isMember || isServedVersion(map.clusterVersion)) return undefined
    const goal = `from version ${map.clusterVersion} to ${SERVED_VERSION_MIN}`
    const problem = this.#problem === undefined ? '' : `; ${this.#problem}`
    return `this node serves no data until it has upgraded the cluster ${goal}${problem}`
  }

  tick(): void {
    if (this.#isProposing || this.reason === undefined) return
    const { deps, localClient, membership } = this.#node
    if (!this.#hasBegun) {
      const versions = { from: membership.map?.clusterVersion, to: SERVED_VERSION_MIN }
      deps.logger.log('info', 'upgrading an old cluster', versions)
    }
    this.#hasBegun = true
    this.#isProposing = true
    localClient.call(UPGRADE, { timeoutMs: TIMEOUT_MS_DEFAULT }, (outcome) => {
      this.#isProposing = false
      const reason = problemOf(outcome)
      if (reason !== undefined && this.#problem === undefined)
        deps.logger.log('warn', 'the upgrade of an old cluster waits', { reason })
      this.#problem = reason
    })
  }
}

function problemOf(outcome: CallOutcome<'mutate'>): string | undefined {
  if (!outcome.ok) return outcome.failure.message
  return outcome.result.type === 'refused' ? outcome.result.reason : undefined
}
