import type { NodeId } from '../../../base/protocol/ids.ts'
import type { Index, Term } from '../../raft/types.ts'
import type { LogReplica } from '../../replication/log/log-replica.ts'
import type { NodeReplicas } from '../../replication/node-replicas.ts'

/** How much longer than its peers a member of a merge may take for a sync, and for a flush. */
export const MERGE_SYNC_MS_MAX = 100
const MERGE_FLUSH_MS_MAX = 200
/** A good member can miss a few rounds, for example while it saves the map with the merge. */
const ROUNDS_MAX = 8
const NO_DATA = new Uint8Array(0)

export interface MergeTrialDeps {
  readonly nodeReplicas: NodeReplicas
  /** How long the node's latest flush has taken, or 0 if that is unknown. */
  readonly flushMsOf: (node: NodeId) => number
}

interface Round {
  readonly index: Index
  readonly startedAt: number
  /** For how long the entry was seen waiting to be applied. */
  commitMs: number
}

/**
 * A merge pauses the writes of its source until every member has synced and flushed. So the leader
 * first measures with empty entries whether all members are quick now. Writes continue meanwhile.
 */
export class MergeTrial {
  readonly #log: LogReplica
  readonly #epoch: number
  readonly #term: Term
  readonly #deps: MergeTrialDeps
  #round: Round | undefined
  #failedRounds = 0

  constructor(log: LogReplica, epoch: number, deps: MergeTrialDeps) {
    this.#log = log
    this.#epoch = epoch
    this.#term = log.raft.currentTerm
    this.#deps = deps
  }

  isFor(epoch: number): boolean {
    return epoch === this.#epoch && this.#log.raft.currentTerm === this.#term
  }

  advance(): 'running' | 'passed' | 'failed' {
    if (this.#failedRounds === ROUNDS_MAX) return 'failed'
    const { nodeReplicas } = this.#deps
    const now = nodeReplicas.clock.monotonic()
    this.#round ??= this.#startRound(now)
    const round = this.#round
    if (round === undefined) return 'running'
    const elapsedMs = now - round.startedAt
    if (this.#log.states.applied.index < round.index) {
      round.commitMs = elapsedMs
      return 'running'
    }
    const late = this.#lateNodes(round)
    if (late.length === 0) return 'passed'
    // Even a disk like the others may have to finish another sync first.
    const limitMs = MERGE_SYNC_MS_MAX + 2 * round.commitMs
    if (late.some((node) => elapsedMs > limitMs + (nodeReplicas.links.roundTripMs(node) ?? 0))) {
      this.#failedRounds++
      this.#round = undefined
    }
    return 'running'
  }

  #startRound(now: number): Round | undefined {
    const proposed = this.#log.raft.propose(NO_DATA, 'empty')
    this.#deps.nodeReplicas.markDirty(this.#log)
    return proposed.accepted ? { index: proposed.index, startedAt: now, commitMs: 0 } : undefined
  }

  /** The members that have not stored the round's entry, or that flush slowly. */
  #lateNodes({ index }: Round): readonly NodeId[] {
    const { id, raft } = this.#log
    const { members } = raft.configuration
    const behind = members.filter(
      ({ replica }) => replica !== id && (raft.progress(replica)?.match ?? 0) < index
    )
    const nodes = members.map(({ node }) => node)
    return [...behind.map(({ node }) => node), ...slowToFlush(nodes, this.#deps.flushMsOf)]
  }
}

/** The nodes whose flush takes much longer than the median, which is the lower one of two. */
export function slowToFlush(
  nodes: readonly NodeId[],
  flushMsOf: MergeTrialDeps['flushMsOf']
): readonly NodeId[] {
  const medianMs = nodes.map(flushMsOf).sort((a, b) => a - b)[(nodes.length - 1) >> 1] ?? 0
  return nodes.filter((node) => flushMsOf(node) > MERGE_FLUSH_MS_MAX + 2 * medianMs)
}
