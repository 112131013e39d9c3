import {
  type Command,
  decodeCommand,
  operationTypeOf
} from '../../base/protocol/commands/command.ts'
import type { GroupId } from '../../base/protocol/ids.ts'

const nameOf = ({ session, seq }: Command): string => `${session} ${seq}`

/**
 * Stands in for the anchors that a recovered log lacks, so that the other partitions get the writes
 * of their batches. The anchor's session is gone, so the log itself must show which batch is a
 * retry. It does, because a leader proposes a retry only before it has applied the first attempt.
 */
export class OrphanedBatches {
  readonly #missing: Set<GroupId>
  readonly #seen = new Set<string>()

  /** `missing` are the partitions of the log that are lost, or are taken from another disk. */
  constructor(missing: readonly GroupId[]) {
    this.#missing = new Set(missing)
  }

  standsInFor(anchor: GroupId): boolean {
    return this.#missing.has(anchor)
  }

  /** Whether the batch is to be applied. That is true at most once. */
  admit(anchor: GroupId, batch: Command): boolean {
    if (!this.standsInFor(anchor) || this.#seen.has(nameOf(batch))) return false
    this.#seen.add(nameOf(batch))
    return true
  }

  /** Call with the commands of each entry that the stored state includes. */
  onFlushed(anchor: GroupId, commands: readonly Uint8Array[]): void {
    for (const bytes of this.standsInFor(anchor) ? commands : [])
      if (operationTypeOf(bytes) === 'write-batch') this.admit(anchor, decodeCommand(bytes))
  }

  /** The log has skipped the batches of a partition that it had split off, and so must a replay. */
  onReplayed(commands: readonly Uint8Array[]): void {
    for (const bytes of commands.filter((one) => operationTypeOf(one) === 'change-log')) {
      const { operation } = decodeCommand(bytes)
      if (operation.type !== 'change-log' || operation.step !== 'split') continue
      for (const group of operation.logs.flatMap((log) => log.partitions))
        this.#missing.delete(group)
    }
  }
}
