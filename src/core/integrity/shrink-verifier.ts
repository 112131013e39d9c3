import { probe } from '../../base/platform/code-probe.ts'
import { type Coroutine, runCoroutine, suspend } from '../../base/platform/coroutine.ts'
import type { ClusterMap } from '../../base/protocol/cluster/map.ts'
import { type GroupId, type NodeId, SYSTEM_GROUP } from '../../base/protocol/ids.ts'
import { readIdentity } from '../mesh/identity/identity.ts'
import type { LogReplica } from '../replication/log/log-replica.ts'
import type { NodeReplicas } from '../replication/node-replicas.ts'
import type { NodeDeps } from '../runtime/ports.ts'
import type { Scrubber } from './scrubber.ts'
import type { StateVerifier } from './state-verifier.ts'

interface ShrinkVerifierDeps extends Pick<NodeDeps, 'disk'> {
  readonly self: NodeId
  readonly nodeReplicas: NodeReplicas
  readonly verifier: StateVerifier
  readonly scrubber: Pick<Scrubber, 'scrubLog'>
  readonly map: () => ClusterMap | undefined
}

/** The time during which the groups are to have the same numbers of replicas. */
interface Period {
  readonly sizes: string
  /** The epoch of the first map of the period that this process has seen. */
  readonly since: number
  isVerified: boolean
}

/**
 * Verifies this node's data when a log that stays here is to lose a replica without replacement.
 * A running node finds damage only when it reads it, so the log could otherwise keep only damaged
 * copies. The check covers the whole node, because damage elsewhere can stop it for good.
 */
export class ShrinkVerifier {
  readonly #deps: ShrinkVerifierDeps
  #period: Period = { sizes: '', since: 0, isVerified: false }
  #isRunning = false
  /** The log segments up to this one may be damaged, and must be dropped before the next check. */
  #lastSuspectSegment = -1

  constructor(deps: ShrinkVerifierDeps) {
    this.#deps = deps
  }

  /** For the health report: the epoch of this node's map if its data is verified, otherwise 0. */
  get verifiedEpoch(): number {
    const { nodeReplicas, map } = this.#deps
    if (!this.#currentPeriod().isVerified) return 0
    return [...nodeReplicas.replicas()].some(({ state }) => state.quarantine)
      ? 0
      : (map()?.epoch ?? 0)
  }

  /** Whether a node that reports `verifiedEpoch` has verified its data for the current sizes. */
  accepts(verifiedEpoch = 0): boolean {
    return verifiedEpoch > 0 && verifiedEpoch >= this.#currentPeriod().since
  }

  tick(): void {
    const { nodeReplicas } = this.#deps
    const period = this.#currentPeriod()
    if (period.isVerified || this.#isRunning || !this.#isNeeded()) return
    if (nodeReplicas.log.segmentRange()[0] <= this.#lastSuspectSegment) return
    runCoroutine(this.#verify(period), () => nodeReplicas.isStopped)
  }

  *#verify(period: Period): Coroutine {
    const { nodeReplicas, verifier, scrubber, disk } = this.#deps
    probe('integrity: verifies its data before a log shrinks')
    readIdentity(disk)
    this.#isRunning = true
    const groups = Array.from(nodeReplicas.replicas(), ({ group }) => group)
    const isIntact = (group: GroupId): boolean => nodeReplicas.get(group)?.damage === undefined
    const intact = groups.filter(isIntact)
    yield* suspend(verifier.createPause())
    if (yield* scrubber.scrubLog('awaited')) {
      // Damaged logs are read too, because a repair checks only the partitions in doubt.
      yield* verifier.verifyAll(groups, 'awaited')
      // After damage the check is repeated, so that the leaders learn of the damage first.
      period.isVerified = intact.every(isIntact)
    } else this.#lastSuspectSegment = nodeReplicas.log.segmentRange()[1]
    this.#isRunning = false
  }

  #isNeeded(): boolean {
    const { self, nodeReplicas } = this.#deps
    const shrinks = ({ raft, locations: { placement } }: LogReplica): boolean => {
      const { members, joint } = raft.configuration
      if (members.length <= placement.members.length || joint !== undefined) return false
      const stays = placement.members.some(({ node }) => node === self)
      return stays && members.filter(({ voter }) => voter).length > placement.members.length
    }
    return [...nodeReplicas.logs()].some(shrinks)
  }

  #currentPeriod(): Period {
    const { settings, placements, epoch = 0 } = this.#deps.map() ?? {}
    const sizes = `${settings?.replicas} ${placements?.[SYSTEM_GROUP]?.members.length}`
    if (sizes !== this.#period.sizes) this.#period = { sizes, since: epoch, isVerified: false }
    return this.#period
  }
}
