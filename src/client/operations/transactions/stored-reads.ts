import { encodeAttributes, readAttributes } from '../../../base/protocol/attributes.ts'
import { ByteReader, ByteWriter, Malformed } from '../../../base/protocol/bytes.ts'
import { DATA_CODEC } from '../../../base/protocol/key-operation.ts'
import {
  TRANSACTION_GROUPS_MAX,
  TRANSACTION_OPERATIONS_MAX,
  VALUE_BYTES_MAX
} from '../../../base/protocol/limits.ts'
import { type RefusedIncrement, refusedIncrement } from '../../../base/protocol/out-of-bounds.ts'
import type { ReadRecord } from '../../../base/protocol/read.ts'
import { OUT_OF_BOUNDS } from '../../../base/protocol/result.ts'
import type { ObservedGroup } from '../../routing/calls/types.ts'
import { groupsOf } from './consistent-get.ts'
import {
  distinct,
  nameOfKey,
  type ReadSet,
  readsOf,
  type TransactionStep
} from './transaction-steps.ts'

const REJECTION_CODES = ['not_a_number', 'not_found'] as const
/** Follows the numbers of REJECTION_CODES. */
const REFUSED_INCREMENT = 3
const VERSION = 1
const PRESENT = 1
const EXPIRING = 2
/** A flag in a record's kind byte. It is set only once all nodes support attributes. */
const HAS_ATTRIBUTES = 4

/** The reads of an idempotent transaction, stored so that a retry gets the same result. */
export interface StoredReads {
  /** The transaction failed for this reason. */
  readonly rejection?: Rejection | undefined
  /** Indexes of the conditions that did not hold. */
  readonly failed: readonly number[]
  readonly reads: ReadSet
}

export type Rejection = (typeof REJECTION_CODES)[number] | RefusedIncrement

interface DecodedReads extends Pick<StoredReads, 'rejection' | 'failed'> {
  readonly groups: readonly ObservedGroup[]
  readonly records: readonly (ReadRecord | undefined)[]
}

/**
 * Layout, in varints unless noted:
 * - version u8, rejection u8 (0 for none); for OUT_OF_BOUNDS, the increment and its result
 * - count, indexes of the failed conditions
 * - count, pairs of group and applied index
 * - count, records: kind u8 (0 for an absent key, which has no further fields), revision, remaining
 *   ms if EXPIRING, attributes if HAS_ATTRIBUTES, length and value
 */
export function encodeStoredReads(
  steps: readonly TransactionStep[],
  { rejection, failed: indexes, reads }: StoredReads
): Uint8Array {
  const records = distinct(readsOf(steps)).map((key) => reads.get(nameOfKey(key))?.record)
  const writer = new ByteWriter(64)
  writeRejection(writer.u8(VERSION), rejection)
  writer.varint(indexes.length)
  for (const index of indexes) writer.varint(index)
  const groups = groupsOf(reads, [])
  writer.varint(groups.length)
  for (const { group, applied } of groups) writer.varint(group).varint(applied)
  writer.varint(records.length)
  for (const record of records) writeRecord(writer, record)
  return writer.finish()
}

function writeRejection(writer: ByteWriter, rejection: Rejection | undefined): void {
  if (typeof rejection === 'object') {
    DATA_CODEC.write(writer.u8(REFUSED_INCREMENT), rejection.increment)
    OUT_OF_BOUNDS.write(writer, rejection)
  } else writer.u8(rejection === undefined ? 0 : 1 + REJECTION_CODES.indexOf(rejection))
}

function readRejection(reader: ByteReader): Rejection | undefined {
  const code = reader.u8()
  if (code === REFUSED_INCREMENT)
    return refusedIncrement(DATA_CODEC.read(reader), OUT_OF_BOUNDS.read(reader))
  const rejection = code === 0 ? undefined : REJECTION_CODES[code - 1]
  if (code !== 0 && rejection === undefined) throw new Malformed(`unknown rejection code ${code}`)
  return rejection
}

function writeRecord(writer: ByteWriter, record: ReadRecord | undefined): void {
  if (record === undefined) {
    writer.u8(0)
    return
  }
  const { value, revision, expiresInMs, attributes } = record
  const kind = expiresInMs === undefined ? PRESENT : EXPIRING
  writer.u8(attributes === undefined ? kind : kind | HAS_ATTRIBUTES).varint(revision)
  if (expiresInMs !== undefined) writer.varint(expiresInMs)
  if (attributes !== undefined) writer.raw(encodeAttributes(attributes))
  writer.bytes(value)
}

/** Throws Malformed. */
export function decodeStoredReads(bytes: Uint8Array): DecodedReads {
  const reader = new ByteReader(bytes)
  if (reader.u8() !== VERSION)
    throw new Malformed('the stored reads have an unknown format version')
  const rejection = readRejection(reader)
  const indexes = reader.list(TRANSACTION_OPERATIONS_MAX, () => reader.varint())
  const groups = reader.list(TRANSACTION_GROUPS_MAX, () => {
    return { group: reader.varint(), applied: reader.varint() }
  })
  const records = reader.list(TRANSACTION_OPERATIONS_MAX, () => readRecord(reader))
  reader.end()
  return { rejection, failed: indexes, groups, records }
}

function readRecord(reader: ByteReader): ReadRecord | undefined {
  const kind = reader.u8()
  if (kind === 0) return undefined
  const expiry = kind & ~HAS_ATTRIBUTES
  if (expiry !== PRESENT && expiry !== EXPIRING) throw new Malformed(`unknown record kind ${kind}`)
  const revision = reader.varint()
  const remaining = expiry === EXPIRING ? { expiresInMs: reader.varint() } : {}
  const more = kind & HAS_ATTRIBUTES ? { attributes: readAttributes(reader) } : {}
  return { value: reader.bytes(VALUE_BYTES_MAX), revision, ...remaining, ...more }
}
