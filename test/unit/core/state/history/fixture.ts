import type { Operation } from '../../../../../src/base/protocol/commands/command.ts'
import type { Change, HistoryBlock } from '../../../../../src/base/protocol/history/block.ts'
import { PROTOCOL_VERSION } from '../../../../../src/base/protocol/links/handshake.ts'
import { BLOCK_BYTES } from '../../../../../src/core/state/history/blocks.ts'
import type { PartitionHistory } from '../../../../../src/core/state/history/partition-history.ts'
import { IntegrityCheck } from '../../../../../src/core/state/saved-state/integrity-check.ts'
import { PartitionFixture, put } from '../../../../support/state/partition-fixture.ts'
export const configure = (version: number, since: number): Operation => ({
  type: 'history',
  step: 'configure',
  version,
  since
})

/** A partition that records its changes. */
export class HistoryFixture {
  readonly partition = new PartitionFixture()
  seq = 0

  constructor() {
    this.partition.clusterVersion = PROTOCOL_VERSION
    this.run(configure(1, 1))
  }

  get history(): PartitionHistory {
    return this.partition.machine.history
  }

  get blocks(): readonly HistoryBlock[] {
    const { firstBlock, endBlock } = this.history
    return Array.from({ length: endBlock - firstBlock }, (_, i) =>
      this.history.read(firstBlock + i)
    )
  }

  get changes(): readonly Change[] {
    return this.blocks.flatMap(({ changes }) => changes)
  }

  run(operation: Operation): unknown {
    return this.partition.result(++this.seq, operation, { ackedUpTo: this.seq - 1 })
  }

  /** Adds blocks of one change each, a millisecond apart. */
  fill(count: number, bytes = BLOCK_BYTES): void {
    for (let i = 0; i < count; i++) {
      this.partition.time++
      this.run(put(`key${this.seq}`, 'x'.repeat(bytes)))
    }
  }

  trim(block = this.history.firstBlock): void {
    this.run({ type: 'history', step: 'trim', first: this.history.startOf(block), seals: false })
  }

  /** Throws Malformed. */
  verify(): void {
    this.partition.restart()
    const check = new IntegrityCheck()
    for (const [key, value] of this.partition.table.records.values()) check.add(key, value)
    check.finish()
  }
}
