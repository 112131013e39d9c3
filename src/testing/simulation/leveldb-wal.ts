import type { StateWrite } from '../../base/platform/state-store.ts'
import { varintLength } from '../../core/state/rows/varints.ts'

/*
 * A model of how LevelDB 1.20 recovers a damaged write-ahead log without `paranoid_checks`, which
 * classic-level does not offer. Based on db/log_writer.cc, db/log_reader.cc and db/db_impl.cc, and
 * verified by test/contract/state-store-damage.long.test.ts.
 *
 * Each batch is one record, split into fragments at block boundaries. A checksum mismatch silently
 * drops the record and the rest of the block. Reading continues at the next block.
 */
export const BLOCK_BYTES = 32_768
const FRAGMENT_HEADER_BYTES = 7
const BATCH_HEADER_BYTES = 12

export type WalDamage =
  | { readonly type: 'flip'; readonly at: number }
  | { readonly type: 'zero'; readonly from: number; readonly to: number }
  | { readonly type: 'cut'; readonly length: number }

interface Fragment {
  readonly batch: number
  readonly isFirst: boolean
  readonly isLast: boolean
  readonly from: number
  readonly to: number
}

/** Returns the size of the batch's record without fragment headers. */
export function batchBytes(batch: readonly StateWrite[]): number {
  let bytes = BATCH_HEADER_BYTES
  for (const { key, value } of batch) {
    bytes += 1 + textBytes(key.length)
    if (value !== undefined) bytes += textBytes(value.length)
  }
  return bytes
}

export function walBytes(sizes: readonly number[], blockBytes = BLOCK_BYTES): number {
  return layOut(sizes, blockBytes).at(-1)?.to ?? 0
}

export function survivingBatches(
  sizes: readonly number[],
  damage: WalDamage,
  blockBytes = BLOCK_BYTES
): readonly number[] {
  const found: number[] = []
  /** The batch whose fragments are being read. */
  let open: number | undefined
  let lostBlock = -1
  for (const { batch, isFirst, isLast, from, to } of layOut(sizes, blockBytes)) {
    const block = Math.floor(from / blockBytes)
    if (damage.type === 'cut' && to > damage.length) break
    if (block === lostBlock) continue
    if (isHit(damage, from, to)) {
      lostBlock = block
      open = undefined
      continue
    }
    if (isFirst) open = batch
    if (open !== batch) continue
    if (!isLast) continue
    found.push(batch)
    open = undefined
  }
  return found
}

function layOut(sizes: readonly number[], blockBytes: number): Fragment[] {
  const fragments: Fragment[] = []
  let at = 0
  for (const [batch, size] of sizes.entries()) {
    let left = size
    do {
      const blockLeft = blockBytes - (at % blockBytes)
      if (blockLeft < FRAGMENT_HEADER_BYTES) at += blockLeft
      const rest = blockBytes - (at % blockBytes) - FRAGMENT_HEADER_BYTES
      const length = Math.min(left, rest)
      const to = at + FRAGMENT_HEADER_BYTES + length
      const isFirst = left === size && fragments.at(-1)?.batch !== batch
      fragments.push({ batch, isFirst, isLast: length === left, from: at, to })
      left -= length
      at = to
    } while (left > 0)
  }
  return fragments
}

function isHit(damage: WalDamage, from: number, to: number): boolean {
  switch (damage.type) {
    case 'flip':
      return damage.at >= from && damage.at < to
    case 'zero':
      return damage.from < to && damage.to > from
    case 'cut':
      return false
  }
}

const textBytes = (length: number): number => varintLength(length) + length
