import { LruMap } from '../../../base/platform/lru-map.ts'
import { type GroupId, groupName, type NodeId } from '../../../base/protocol/ids.ts'
import type { DigestClaim } from '../../../base/protocol/links/node-messages.ts'
import type { Index } from '../../raft/types.ts'
import type { NodeReplicas } from '../node-replicas.ts'
import type { Replica } from '../replica.ts'

interface ConsistencyCheckOptions {
  readonly self: NodeId
  readonly broadcast: (claims: readonly DigestClaim[]) => void
  /** Called when a local replica has diverged and must stop serving. */
  readonly onDamage: (replica: Replica, reason: string) => void
}

type Claims = Map<NodeId, string>

/** The number of indexes per group for which reported digests are kept. */
const INDEXES_MAX = 8

/**
 * Continuously compares the digests of replicas at equal applied indexes. The check is always on,
 * because etcd's optional one let replicas diverge unnoticed (etcd 3.5.0). A replica stops if a
 * majority contradicts it, or if no digest can reach a majority.
 */
export class ConsistencyCheck {
  /** The interval of `tick`. */
  readonly everyMs = 10_000
  readonly #nodeReplicas: NodeReplicas
  readonly #options: ConsistencyCheckOptions
  readonly #claims = new Map<GroupId, LruMap<Index, Claims>>()

  constructor(nodeReplicas: NodeReplicas, options: ConsistencyCheckOptions) {
    this.#nodeReplicas = nodeReplicas
    this.#options = options
  }

  /** Broadcasts the digests of the local replicas. */
  tick(): void {
    const own: DigestClaim[] = []
    for (const replica of this.#nodeReplicas.replicas()) {
      const { group, state } = replica
      const { index } = state.applied
      const digest = replica.digestAt(index)
      if (digest !== undefined) own.push({ group, index, digest })
      const checkpoint = replica.checkpoints.latest
      if (checkpoint !== undefined) own.push({ group, ...checkpoint })
    }
    this.#options.broadcast(own)
  }

  onDigests(node: NodeId, claims: readonly DigestClaim[]): void {
    for (const { group, index, digest } of claims) {
      const replica = this.#nodeReplicas.get(group)
      if (replica === undefined) continue
      this.#claimsAt(group, index).set(node, digest)
      this.#compare(replica, index)
    }
  }

  #claimsAt(group: GroupId, index: Index): Claims {
    const byIndex = this.#claims.getOrInsertComputed(group, () => new LruMap(INDEXES_MAX))
    return byIndex.getOrCreate(index, () => new Map())
  }

  #compare(replica: Replica, index: Index): void {
    const own = replica.digestAt(index)
    if (own === undefined) return
    const claims = this.#claimsAt(replica.group, index).set(this.#options.self, own)
    const voters = replica.raft.status.configuration.members.filter((member) => member.voter)
    const count = new Map<string, number>()
    let missing = 0
    for (const { node } of voters) {
      const digest = claims.get(node)
      if (digest === undefined) missing++
      else count.set(digest, (count.get(digest) ?? 0) + 1)
    }
    if (count.size < 2) return
    const majority = Math.floor(voters.length / 2) + 1
    const largestCount = Math.max(...count.values())
    const isOutvoted = largestCount >= majority && (count.get(own) ?? 0) < majority
    if (!isOutvoted && largestCount + missing >= majority) return
    const others = isOutvoted
      ? 'a majority of the replicas'
      : 'the other replicas, and no majority agrees'
    this.#options.onDamage(
      replica,
      `the state of ${groupName(replica.group)} at index ${index} differs from that of ${others}`
    )
  }
}
