import {
  anyCount,
  boolean,
  converted,
  f64,
  mapOf,
  pair,
  type ValueOf,
  varint
} from '../../base/protocol/encoding/layout.ts'
import { struct } from '../../base/protocol/encoding/struct.ts'
import { messageOf } from './codec.ts'

/** `ttlSumMs` is the sum of the remaining TTLs of the `expiring` keys. */
export type SectionCount = ValueOf<typeof SECTION_COUNT>
const SECTION_COUNT = struct({ keys: varint, expiring: varint, ttlSumMs: f64 })

/** The answer to a `count` query. */
export type PartitionCounts = ReturnType<typeof PARTITION_COUNTS.decode>
export const PARTITION_COUNTS = messageOf(
  struct({
    expiredKeys: varint,
    /** Undefined while the partition still counts the keys from before the upgrade. */
    sections: converted(
      pair(boolean, mapOf(anyCount, varint, SECTION_COUNT)),
      ([isComplete, counts]) => (isComplete ? counts : undefined),
      (counts) => [counts !== undefined, counts ?? new Map()] as const
    )
  })
)
