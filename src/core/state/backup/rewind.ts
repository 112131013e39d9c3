import { unreachable } from '../../../base/platform/assert.ts'
import type { Change } from '../../../base/protocol/history/block.ts'
import type { Section } from '../../../base/protocol/redis/databases.ts'
import type { PartitionHistory } from '../history/partition-history.ts'
import type { FlushedKeys } from '../redis/databases.ts'
import { pageBefore } from '../redis/page-difference.ts'
import { keyText } from '../rows/row-keys.ts'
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
export const canRewind = ({ rewoundTo, stamp = 0 }: OpenBackup, history: PartitionHistory) =>
  rewoundTo > 0 && history.oldestStamp <= stamp

/** Computes what a backup shows once the next of its blocks are reversed, newest first. */
export class RewindStep {
  /** The rows that change. An undefined one is absent. */
  readonly rows = new Map<string, readonly [rowKey: Uint8Array, row: Uint8Array | undefined]>()
  readonly floors: Map<Section, number>
  blocks = 0
  rewoundTo: number
  addedKeys = 0
  /** The lowest revision of a reversed write. */
  lowestRevision = Number.POSITIVE_INFINITY
  readonly #view: RewoundView
  /** Those of the blocks and of the rebuilt pages. */
  #bytes = 0

  /** Requires `canRewind`. Throws StateDamaged. */
  constructor(backup: OpenBackup, history: PartitionHistory, view: RewoundView) {
    const { stamp = 0 } = backup
    this.#view = view
    this.floors = new Map(view.flushed.floors)
    this.rewoundTo = backup.rewoundTo
    while (
      this.rewoundTo > 0 &&
      this.blocks < REWIND_BLOCKS_MAX &&
      this.rows.size < REWIND_ROWS_MAX &&
      this.#bytes < REWIND_BYTES_MAX
    ) {
      const block = history.readAndOutline(this.rewoundTo - 1)
      this.blocks++
      this.#bytes += block.bytes
      this.rewoundTo = block.start.stamp > stamp ? block.start.block : 0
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
        this.#bytes += after?.length ?? 0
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
