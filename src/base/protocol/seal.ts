import { RESTORED_COUNTER_MAX } from './backup/operation.ts'
import type { BarrierId } from './barrier.ts'
import type { ByteReader, ByteWriter } from './bytes.ts'
import { type ClusterId, readSession, writeSession } from './ids.ts'
import { LOG_NUMBER_MAX } from './limits.ts'
import type { Codecs } from './operation-codec.ts'
import type { Stamp } from './stamp.ts'

/** The moment of its source at which a standby was promoted. */
export interface Promotion {
  readonly source: ClusterId
  readonly stamp: Stamp
  /** The revision counters were raised to this, so it is higher in a later promotion. */
  readonly counter: number
}

/** A seal is a write barrier around all keys that has no lease (docs/contributing/internals.md). */
export interface Seal {
  /** It is odd while the partition is sealed. It never falls, so a late command changes nothing. */
  readonly epoch: number
  /** The last one. */
  readonly promotion?: Promotion | undefined
}

/**
 * Seals or unseals a partition. The result is `absent` if it has a later epoch. Sealing is answered
 * once no prepared transaction will write a key.
 */
export interface SealStep extends Seal {
  readonly type: 'seal'
}

/** What a partition stores. */
export interface StoredSeal extends Seal {
  /**
   * The revision at which the epoch began. Writes that were prepared by then have lower ones. It is
   * 0 in a sealed partition only if a recovery has lost its data.
   */
  readonly since: number
  /** The stamp at which the epoch began. */
  readonly beganAt: Stamp
}

export const NEVER_SEALED: StoredSeal = { epoch: 0, since: 0, beganAt: 0 }
export const STANDBY_SINCE = 5
/** The first version in which an incomplete standby holds its last whole moment. */
export const HELD_MOMENTS_SINCE = 6

export const isSealedEpoch = (epoch: number): boolean => epoch % 2 === 1

/** The barrier that a copier's commands carry. */
export const barrierOfSeal = (epoch: number): BarrierId => epoch.toString(16).padStart(32, '0')

/** No random id begins like this. */
export const isSealBarrier = (id: BarrierId): boolean => id.startsWith('0'.repeat(18))

function writeSeal(writer: ByteWriter, { epoch, promotion }: Seal): void {
  writer.varint(epoch).u8(promotion === undefined ? 0 : 1)
  if (promotion === undefined) return
  writeSession(writer, promotion.source)
  writer.varint(promotion.stamp).varint(promotion.counter)
}

function readSeal(reader: ByteReader): Seal {
  const epoch = reader.count(LOG_NUMBER_MAX)
  if (!reader.boolean()) return { epoch }
  const [source, stamp] = [readSession(reader), reader.varint()]
  return { epoch, promotion: { source, stamp, counter: reader.count(RESTORED_COUNTER_MAX) } }
}

export function writeStoredSeal(writer: ByteWriter, seal: StoredSeal): void {
  writeSeal(writer, seal)
  writer.varint(seal.since).varint(seal.beganAt)
}

export function readStoredSeal(reader: ByteReader): StoredSeal {
  return { ...readSeal(reader), since: reader.varint(), beganAt: reader.varint() }
}

export const SEAL_CODEC: Codecs<SealStep>['seal'] = {
  tags: [113],
  size: () => 48,
  write: writeSeal,
  read: (reader) => ({ type: 'seal', ...readSeal(reader) })
}
