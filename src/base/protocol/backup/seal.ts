import { count, type ValueOf, varint } from '../encoding/layout.ts'
import { optional, struct } from '../encoding/struct.ts'
import { type UnionOf, variant } from '../encoding/union.ts'
import { HEX_ID } from '../ids.ts'
import { LOG_NUMBER_MAX } from '../limits.ts'
import type { BarrierId } from './barrier.ts'
import { RESTORED_COUNTER_MAX } from './operation.ts'

/** The moment of its source at which a standby was promoted. */
export type Promotion = ValueOf<typeof PROMOTION>
const PROMOTION = struct({
  /** The id of the cluster. */
  source: HEX_ID,
  stamp: varint,
  /** The revision counters were raised to this, so it is higher in a later promotion. */
  counter: count(RESTORED_COUNTER_MAX)
})

/** A seal is a write barrier around all keys that has no lease (docs/contributing/internals.md). */
export type Seal = ValueOf<typeof SEAL>
const SEAL = struct({
  /** It is odd while the partition is sealed. It never falls, so a late command changes nothing. */
  epoch: count(LOG_NUMBER_MAX),
  /** The last one. */
  promotion: optional(PROMOTION)
})

/**
 * Seals or unseals a partition. The result is `absent` if it has a later epoch. Sealing is answered
 * once no prepared transaction will write a key.
 */
export type SealStep = UnionOf<typeof SEAL_CODECS>
export const SEAL_CODECS = { seal: variant(113, SEAL) }

/** What a partition stores. */
export type StoredSeal = ValueOf<typeof STORED_SEAL>
export const STORED_SEAL = struct(SEAL, {
  /**
   * The revision at which the epoch began. Writes that were prepared by then have lower ones. It is
   * 0 in a sealed partition only if a recovery has lost its data.
   */
  since: varint,
  /** The stamp at which the epoch began. */
  beganAt: varint
})

export const NEVER_SEALED: StoredSeal = { epoch: 0, since: 0, beganAt: 0 }

export const isSealedEpoch = (epoch: number): boolean => epoch % 2 === 1

/** The barrier that a copier's commands carry. */
export const barrierOfSeal = (epoch: number): BarrierId => epoch.toString(16).padStart(32, '0')

/** No random id begins like this. */
export const isSealBarrier = (id: BarrierId): boolean => id.startsWith('0'.repeat(18))
