import { ByteWriter } from '../../../base/protocol/bytes.ts'
import type { Change, HistoryBlock } from '../../../base/protocol/history/block.ts'
import { headerLength } from '../../../base/protocol/keys/record.ts'
import { varintLength } from '../rows/varints.ts'
import { BLOCK_BYTES } from './blocks.ts'

/** Enough for about 1,500 large values in each partition. */
const BYTES_MAX = 512 * 1024
/** The memory that an outline takes beside its bytes. */
const OVERHEAD_BYTES = 256
/** An outline is kept only if its block is this many times larger. */
const SAVING_MIN = 64

/**
 * An outline is a sealed block without its values and pages. A block has only one checksum, so a
 * reader of its keys must otherwise read all of it. Outlines exist only in memory, and no command
 * depends on them.
 */
export class Outlines {
  readonly #rows = new Map<number, Uint8Array>()
  #bytes = 0

  get(block: number): Uint8Array | undefined {
    return this.#rows.get(block)
  }

  /** The changes must be views into `row`. */
  offer(row: Uint8Array, { start, changes }: HistoryBlock): void {
    if (row.length < 2 * BLOCK_BYTES || this.#bytes >= BYTES_MAX || this.#rows.has(start.block))
      return
    const outline = outlineOf(row, changes)
    const bytes = outline.length + OVERHEAD_BYTES
    if (bytes * SAVING_MIN > row.length) return
    this.#rows.set(start.block, outline)
    this.#bytes += bytes
  }

  clear(): void {
    this.#rows.clear()
    this.#bytes = 0
  }
}

function outlineOf(row: Uint8Array, changes: readonly Change[]): Uint8Array {
  const writer = new ByteWriter()
  let copiedUpTo = 0
  for (const change of changes) {
    if (change.type === 'flush') continue
    const isKey = change.type === 'key'
    for (const field of isKey ? [change.previous, change.record] : [change.before, change.after]) {
      if (!field?.length) continue
      const at = field.byteOffset - row.byteOffset
      writer.raw(row.subarray(copiedUpTo, at - varintLength(field.length)))
      writer.bytes(field.subarray(0, isKey ? headerLength(field) : 0))
      copiedUpTo = at + field.length
    }
  }
  return new Uint8Array(writer.raw(row.subarray(copiedUpTo)).written)
}
