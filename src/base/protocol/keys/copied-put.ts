import { bytes, count, type ValueOf, varint } from '../encoding/layout.ts'
import { flagsByte, ifBit, orUndefined, struct } from '../encoding/struct.ts'
import { KEY_BYTES_MAX, PART_OPERATIONS_MAX } from '../limits.ts'
import { ATTRIBUTES } from './attributes.ts'

/** What a copier's put has beside its PagedFields. It is valid only in a transaction. */
export type CopiedFields = ValueOf<typeof COPIED_FIELDS>
export const COPIED_FIELDS = struct(flagsByte(), {
  /** How far its revision is above that of the transaction's part. */
  rank: count(PART_OPERATIONS_MAX),
  /** Unless 0, it takes this revision, which a `begin-restore` must have skipped. */
  revision: varint,
  /** Those of a value without a page set. */
  attributes: orUndefined(ifBit(1, ATTRIBUTES)),
  /**
   * The record takes the page set that this key of the same partition had before the transaction,
   * even if it has expired. The transaction aborts with `absent` if there is none.
   */
  pagesFrom: orUndefined(ifBit(2, bytes(KEY_BYTES_MAX)))
})
