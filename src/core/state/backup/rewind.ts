import { unreachable } from '../../../base/platform/assert.ts'
import type { Section } from '../../../base/protocol/redis/databases.ts'
import type { Change } from '../history/changes.ts'
import { pageBefore } from '../history/page-difference.ts'
import type { PartitionHistory } from '../history/partition-history.ts'
import type { FlushedKeys } from '../redis/databases.ts'
import { keyText } from '../row-keys.ts'
import type { OpenBackup } from './rows.ts'

// A step ends after the block with which it reaches one of these limits. All replicas and versions
// must agree on them.
export const REWIND_BLOCKS_MAX = 32
const REWIND_ROWS_MAX = 256
const REWIND_BYTES_MAX = 512 * 1024

/** A backup as the earlier steps have left it. */
interface RewoundView {
  readonly flushed: FlushedKeys
  covers(rowKey: Uint8Array): boolean
  get(rowKey: Uint8Array): Uint8Array | undefined
}

/** Whether the backup has blocks left to reverse, and the history still has them. */
export const canRewind = (backup: OpenBackup, history: PartitionHistory): boolean =>
  backup.blocksLeft > 0 && history.firstBlock <= backup.firstBlock

/** Computes what a backup shows once the next of its blocks are reversed, newest first. */
export class RewindStep {
  /** The rows that change. An undefined one is absent. */
  readonly rows = new Map<string, readonly [rowKey: Uint8Array, row: Uint8Array | undefined]>()
  readonly floors: Map<Section, number>
  blocks = 0
  addedKeys = 0
  /** The lowest revision of a reversed write. */
  lowestRevision = Number.POSITIVE_INFINITY
  readonly #view: RewoundView

  /** Requires `canRewind`. */
  constructor(backup: OpenBackup, history: PartitionHistory, view: RewoundView) {
    const { firstBlock, blocksLeft, stamp = 0 } = backup
    const blocksMax = Math.min(blocksLeft, REWIND_BLOCKS_MAX)
    this.#view = view
    this.floors = new Map(view.flushed.floors)
    let bytes = 0
    while (
      this.blocks < blocksMax &&
      this.rows.size < REWIND_ROWS_MAX &&
      bytes < REWIND_BYTES_MAX
    ) {
      this.blocks++
      const block = history.read(firstBlock + blocksLeft - this.blocks)
      bytes += block.bytes
      // An older change does not end the rewind: a late RESOLVE puts old stamps after newer ones.
      for (const change of block.changes.toReversed())
        if (change.stamp > stamp) this.#reverse(change)
    }
  }

  #reverse(change: Change): void {
    if (change.type !== 'flush' && !this.#view.covers(change.rowKey)) return
    switch (change.type) {
      case 'key': {
        const { rowKey, previous, record, revision } = change
        this.rows.set(keyText(rowKey), [rowKey, previous])
        this.addedKeys += Number(previous !== undefined) - Number(record !== undefined)
        if (record !== undefined) this.lowestRevision = Math.min(this.lowestRevision, revision)
        return
      }
      case 'page': {
        const { rowKey } = change
        const reversed = this.rows.get(keyText(rowKey))
        const after = reversed === undefined ? this.#view.get(rowKey) : reversed[1]
        this.rows.set(keyText(rowKey), [rowKey, pageBefore(change, after)])
        return
      }
      case 'flush':
        if (change.before === undefined) this.floors.delete(change.section)
        else this.floors.set(change.section, change.before)
        return
      default:
        unreachable(change)
    }
  }
}
