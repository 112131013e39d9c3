import type { Coroutine } from '../../../base/platform/coroutine.ts'
import { compareBytes } from '../../../base/protocol/bytes.ts'
import { decodeRecord } from '../../../base/protocol/keys/record.ts'
import { keyAfter } from '../../../base/protocol/reads/scan.ts'
import { isSavedRow } from '../../state/backup/rows.ts'
import { isSealedRow } from '../../state/keys/keys.ts'
import { isPageRow } from '../../state/redis/pages.ts'
import { MultisetHash } from '../../state/rows/multiset-hash.ts'
import { hasValidHash } from '../../state/rows/record-hash.ts'
import { DATA_PREFIX, isBlockKey, isMetaKey, keyText } from '../../state/rows/row-keys.ts'
import { IntegrityCheck } from '../../state/saved-state/integrity-check.ts'
import type { FlushedRow, FlushedRows } from '../../storage/cache/flushed-rows.ts'
import type { Difference } from './corrections.ts'
import type { Peer } from './peer.ts'
import { decodeHash, hashOfRow, type RowVersion } from './row-hashes.ts'

/** What a read of all rows of a partition has found. */
export interface Survey {
  /** Whether the rows are exactly those that the meta row describes. */
  readonly isIntact: boolean
  /**
   * Whether they are, if the `invalid` ones are blocks, or key records, pages and their saved
   * copies with the hashes that they claim.
   */
  readonly isAccountedFor: boolean
  /** The first ROWS_MAX rows that are invalid by themselves, with the hashes that they claim. */
  readonly invalid: readonly RowVersion[]
  /** The sum of the hashes of the valid rows. */
  readonly hash: MultisetHash
}

interface RowDifference extends Difference {
  /** That of the local row if it is a valid key record, and otherwise 0. */
  readonly ownRevision: number
}

/** Bounds the memory for the keys of one repair. */
const ROWS_MAX = 16_384
const FIRST_KEY = new Uint8Array(0)
const ZERO = new MultisetHash()

export function* surveyRows(rows: FlushedRows): Coroutine<Survey> {
  const check = new IntegrityCheck()
  const invalid: RowVersion[] = []
  let sum = ZERO
  let hasOtherDamage = false
  for (let page = yield* rows.page(FIRST_KEY); page.length > 0;) {
    for (const { key, value, condition } of page) {
      const isValid = condition === 'whole' && check.addPage([[key, value]]) === undefined
      if (!isValid && !(invalid.length < ROWS_MAX && countInvalid(check, key, value)))
        hasOtherDamage = true
      if (isMetaKey(key)) continue
      const hash = hashOfRow(key, value)
      if (isValid) sum = sum.plus(hash)
      else if (invalid.length < ROWS_MAX) invalid.push({ key, hash })
    }
    page = yield* rows.page(keyAfter((page.at(-1) as FlushedRow).key))
  }
  const isAccountedFor = !hasOtherDamage && check.addPage([]) === undefined
  return { isIntact: isAccountedFor && invalid.length === 0, isAccountedFor, invalid, hash: sum }
}

/**
 * Returns false for a row whose part in the hash of the partition is unknown once it is damaged.
 */
function countInvalid(check: IntegrityCheck, key: Uint8Array, value: Uint8Array): boolean {
  if (key[0] === DATA_PREFIX[0]) check.countKey(value)
  else if (isPageRow(key)) check.countPage(value)
  else if (isSavedRow(key)) check.countSavedRow(key, value)
  else if (isBlockKey(key)) check.countBlock(key)
  else return false
  return true
}

/** Returns undefined if `peer` does not reply, or differs in more than ROWS_MAX rows. */
export function* compareRows(
  rows: FlushedRows,
  { invalid }: Survey,
  peer: Peer
): Coroutine<readonly RowDifference[] | undefined> {
  const invalidKeys = new Set(invalid.map(({ key }) => keyText(key)))
  const differences: RowDifference[] = []
  const isComplete = yield* joinRows(rows, peer, (key, own, hash) => {
    const isValid = own !== undefined && !invalidKeys.has(keyText(key))
    const change = (hash ?? ZERO).minus(isValid ? hashOfRow(key, own.value) : ZERO)
    if (!isMetaKey(key) && !change.equals(ZERO))
      differences.push({ key, hash, change, ownRevision: revisionOf(rows.get(key)) })
    return differences.length <= ROWS_MAX
  })
  return isComplete ? differences : undefined
}

const revisionOf = (row: FlushedRow | undefined): number =>
  row && row.key[0] === DATA_PREFIX[0] && hasValidHash(row.key, row.value)
    ? decodeRecord(row.value).revision
    : 0

/**
 * Visits each key that either replica has, in order. Returns false if `visit` does, or if the peer
 * does not reply.
 */
function* joinRows(
  rows: FlushedRows,
  peer: Peer,
  visit: (key: Uint8Array, own: FlushedRow | undefined, other: MultisetHash | undefined) => boolean
): Coroutine<boolean> {
  let own = yield* rows.page(FIRST_KEY, isSealedRow)
  let others = yield* peer('hashes', [FIRST_KEY])
  for (let [i, j] = [0, 0]; others !== undefined;) {
    const [row, other] = [own[i], others[j]]
    const order = row && other ? compareBytes(row.key, other[0]) : row ? -1 : 1
    const key = order <= 0 ? row?.key : other?.[0]
    if (key === undefined) return true
    const hash = order >= 0 && other ? decodeHash(other[1]) : undefined
    if (!visit(key, order <= 0 ? row : undefined, hash)) return false
    if (order <= 0 && ++i === own.length) {
      own = yield* rows.page(keyAfter(key), isSealedRow)
      i = 0
    }
    if (order >= 0 && ++j === others.length) {
      others = yield* peer('hashes', [keyAfter(key)])
      j = 0
    }
  }
  return false
}
