import type { GroupId, NodeId } from '../../../../src/base/protocol/ids.ts'
import type { Configuration, Index } from '../../../../src/core/raft/types.ts'
import type { LogPosition } from '../../../../src/core/state/log/log-layout.ts'
import type { LogState } from '../../../../src/core/state/log-state.ts'
import { Violation } from '../../../../src/testing/simulation/violation.ts'
import type { DurabilityInvariants } from './durability.ts'
import { shortfallOf } from './majorities.ts'

/** The last time that a partition changed its log. Logs have the numbers that LogIds gives them. */
interface Handover {
  readonly to: number
  /** The partition's index at that time. The new log has no entry for it or anything before. */
  readonly index: Index
  /** A member that has not flushed a split can repeat it, from the partition's index `since` on. */
  readonly split?: { readonly log: number; readonly entry: LogPosition; readonly since: Index }
}

/**
 * Checks that what a partition had when it changed its log survives an immediate power cut, on a
 * majority of its new log. The old log's entries do not prove that: a merged log is deleted, and a
 * snapshot of a split one lacks the partition.
 */
export class HandoverInvariants {
  readonly #durability: DurabilityInvariants
  readonly #handovers = new Map<GroupId, Handover>()
  /** Each replica applies a change, but only the first is recorded. */
  readonly #seen = new Set<string>()

  constructor(durability: DurabilityInvariants) {
    this.#durability = durability
  }

  onSplit(log: number, entry: LogPosition, to: number, created: LogState): void {
    if (!this.#isNew(log, entry, created)) return
    for (const { group, applied } of created.partitions) {
      const since = this.#handovers.get(group)?.index ?? 0
      this.#handovers.set(group, { to, index: applied.index, split: { log, entry, since } })
    }
  }

  onAdopted(to: number, entry: LogPosition, source: LogState): void {
    if (!this.#isNew(to, entry, source)) return
    for (const { group, applied } of source.partitions)
      this.#handovers.set(group, { to, index: applied.index })
  }

  #isNew(log: number, { index }: LogPosition, { group }: LogState): boolean {
    const { size } = this.#seen
    return this.#seen.add(`${log}/${index}/${group}`).size > size
  }

  check(log: number, configurations: readonly Configuration[]): void {
    for (const [group, handover] of this.#handovers) {
      if (handover.to !== log) continue
      const shortfall = shortfallOf(configurations, (node) => this.#has(node, group, handover))
      if (shortfall === undefined) continue
      throw new Violation(
        `group ${group}: index ${handover.index}, with which it entered log ${log}, is not ` +
          `durable on a majority: ${shortfall}`
      )
    }
  }

  #has(node: NodeId, group: GroupId, { index, split }: Handover): boolean {
    if (this.#durability.isStoreLost(node)) return true
    const stored = this.#durability.partitionIndex(node, group)
    if (stored >= index) return true
    if (split === undefined || stored < split.since) return false
    return this.#durability.replays(node, split.log, split.entry)
  }
}
