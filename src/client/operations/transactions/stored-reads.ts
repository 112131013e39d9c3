import { OUT_OF_BOUNDS } from '../../../base/protocol/commands/result.ts'
import {
  bytes,
  constant,
  converted,
  list,
  pair,
  varint
} from '../../../base/protocol/encoding/layout.ts'
import { struct, versionByte } from '../../../base/protocol/encoding/struct.ts'
import { versioned } from '../../../base/protocol/encoding/union.ts'
import { ATTRIBUTES } from '../../../base/protocol/keys/attributes.ts'
import { DATA_CODEC } from '../../../base/protocol/keys/operation.ts'
import {
  type RefusedIncrement,
  refusedIncrement
} from '../../../base/protocol/keys/out-of-bounds.ts'
import {
  TRANSACTION_GROUPS_MAX,
  TRANSACTION_OPERATIONS_MAX,
  VALUE_BYTES_MAX
} from '../../../base/protocol/limits.ts'
import type { ReadRecord } from '../../../base/protocol/reads/read.ts'
import { groupsOf } from './consistent-get.ts'
import {
  distinct,
  nameOfKey,
  type ReadSet,
  readsOf,
  type TransactionStep
} from './transaction-steps.ts'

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

export type Rejection = 'not_a_number' | 'not_found' | RefusedIncrement

const REFUSED_INCREMENT = converted(
  pair(DATA_CODEC, OUT_OF_BOUNDS),
  ([write, result]) => refusedIncrement(write, result),
  (refused) => [refused.increment, { ...refused, type: 'out-of-bounds' }] as const
)
const REJECTION = versioned<Rejection | undefined>(
  {
    0: constant(undefined),
    1: constant('not_a_number'),
    2: constant('not_found'),
    3: REFUSED_INCREMENT
  },
  (rejection) =>
    typeof rejection === 'object' ? 3 : [undefined, 'not_a_number', 'not_found'].indexOf(rejection),
  (code) => `unknown rejection code ${code}`
)

const REVISION = { revision: varint }
const EXPIRY = { expiresInMs: varint }
const VALUE = { value: bytes(VALUE_BYTES_MAX) }
const RECORD = versioned<ReadRecord | undefined>(
  {
    0: constant(undefined),
    [PRESENT]: struct(REVISION, VALUE),
    [EXPIRING]: struct(REVISION, EXPIRY, VALUE),
    [PRESENT | HAS_ATTRIBUTES]: struct(REVISION, { attributes: ATTRIBUTES }, VALUE),
    [EXPIRING | HAS_ATTRIBUTES]: struct(REVISION, EXPIRY, { attributes: ATTRIBUTES }, VALUE)
  },
  (record) => {
    if (record === undefined) return 0
    const kind = record.expiresInMs === undefined ? PRESENT : EXPIRING
    return record.attributes === undefined ? kind : kind | HAS_ATTRIBUTES
  },
  (kind) => `unknown record kind ${kind}`
)

export const STORED_READS = struct(
  versionByte(1, () => 'the stored reads have an unknown format version'),
  {
    rejection: REJECTION,
    failed: list(TRANSACTION_OPERATIONS_MAX, varint),
    groups: list(TRANSACTION_GROUPS_MAX, struct({ group: varint, applied: varint })),
    records: list(TRANSACTION_OPERATIONS_MAX, RECORD)
  }
)

export function encodeStoredReads(
  steps: readonly TransactionStep[],
  { rejection, failed, reads }: StoredReads
): Uint8Array {
  const records = distinct(readsOf(steps)).map((key) => reads.get(nameOfKey(key))?.record)
  return STORED_READS.encode({ rejection, failed, groups: groupsOf(reads, []), records })
}
