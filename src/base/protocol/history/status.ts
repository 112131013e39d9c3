import { extensible, figure, type ValueOf, varint } from '../encoding/layout.ts'
import { orElse, struct, trailing } from '../encoding/struct.ts'

/** What an operator may know about the history of one partition, or of all. */
export type HistoryStatus = ValueOf<typeof HISTORY_STATUS>
export const HISTORY_STATUS = extensible(
  struct({
    /** The version of the settings in effect; see HistoryVersion. */
    version: varint,
    bytes: figure,
    /** A stamp, or Infinity while changes are not recorded. */
    oldest: orElse(trailing(varint), Infinity)
  })
)
