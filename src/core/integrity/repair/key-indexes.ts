import type { Coroutine } from '../../../base/platform/coroutine.ts'
import { HASH_BYTES, type KeyRecord } from '../../../base/protocol/keys/record.ts'
import { keyAfter } from '../../../base/protocol/reads/scan.ts'
import { LEASED_KEYS } from '../../state/keys/lease-index.ts'
import { isOwnerRow, pageSetOfRow } from '../../state/redis/pages.ts'
import {
  EXPIRY_PREFIX,
  LEASE_PREFIX,
  numberInKey,
  PAGE_PREFIX,
  readExpiryKey
} from '../../state/rows/row-keys.ts'
import type { FlushedRow, FlushedRows } from '../../storage/cache/flushed-rows.ts'

/** The fields of a key record that another row repeats. */
export type IndexedFields = Pick<KeyRecord, 'expiresAt' | 'lease' | 'attributes'>

/** Calls `visit` for each key that an index row names. These rows must be valid. */
export function* visitIndexes(
  rows: FlushedRows,
  visit: (key: Uint8Array, fields: IndexedFields) => void
): Coroutine {
  yield* visitRows(rows, EXPIRY_PREFIX, (row) => {
    const { key, expiresAt } = readExpiryKey(row.key)
    visit(key, { expiresAt })
  })
  yield* visitRows(rows, LEASE_PREFIX, (row) => {
    for (const key of LEASED_KEYS.decode(row.value)) visit(key, { lease: numberInKey(row.key) })
  })
  yield* visitRows(rows, PAGE_PREFIX, ({ key, value }) => {
    if (isOwnerRow(key))
      visit(value.subarray(HASH_BYTES), { attributes: { pageSet: pageSetOfRow(key) } })
  })
}

/** Visits the rows of one type. Of a large value, it reads only the head. */
function* visitRows(
  rows: FlushedRows,
  prefix: Uint8Array,
  visit: (row: FlushedRow) => void
): Coroutine {
  const isHeadEnough = (key: Uint8Array): boolean => key[0] !== LEASE_PREFIX[0] && !isOwnerRow(key)
  for (let from = prefix; ;) {
    const page = yield* rows.page(from, isHeadEnough)
    for (const row of page) if (row.key[0] === prefix[0]) visit(row)
    const last = page.at(-1)
    if (last === undefined || last.key[0] !== prefix[0]) return
    from = keyAfter(last.key)
  }
}
