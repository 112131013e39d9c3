import { LruMap } from '../../../base/platform/lru-map.ts'
import type { Random } from '../../../base/platform/random.ts'
import type { ByteString } from '../../../client/redis/reply.ts'
import { SEGMENTS_MAX } from '../evaluation/call-scans.ts'

/** Where a scan of a database continues: in this segment (see KeyScan), at this Redis key. */
export interface ScanPosition {
  readonly segment: number
  readonly from: ByteString
}

export const SCAN_START: ScanPosition = { segment: 0, from: '' }

const BYTES_MAX = 16 * 1024 * 1024

/**
 * Clients expect a cursor to be a number of at most 53 bits, which is too small for a key. So a
 * cursor holds its segment and an id, and the node remembers the key. If no node knows the cursor
 * any more, the scan repeats the segment: Redis allows duplicates, but no omissions.
 */
export class ScanCursors {
  /** For each database, where the next `RANDOMKEY` takes its sample. */
  readonly samplePositions = new Map<number, ScanPosition>()
  readonly #keys = new LruMap<string, ByteString>(BYTES_MAX, (_, key) => key.length + 160)
  readonly #random: Random

  constructor(random: Random) {
    this.#random = random
  }

  issue({ segment, from }: ScanPosition): string {
    if (from === '' && segment > 0) return `${segment}`
    const id = (1 + this.#random.below(255)) * 2 ** 32 + this.#random.below(2 ** 32)
    const cursor = `${id * SEGMENTS_MAX + segment}`
    this.#keys.set(cursor, from)
    return cursor
  }

  /** Returns undefined if this node does not know the cursor. */
  keyOf(cursor: string): ByteString | undefined {
    return Number(cursor) < SEGMENTS_MAX ? '' : this.#keys.get(cursor)
  }
}

export const segmentOf = (cursor: string): number => Number(cursor) % SEGMENTS_MAX
