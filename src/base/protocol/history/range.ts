import { converted, extensible, signed, type ValueOf, varint } from '../encoding/layout.ts'
import { bit, flagsByte, ifBit, orElse, struct, trailing } from '../encoding/struct.ts'
import { CLOCK_CORRECTIONS } from './dates.ts'

/** See Corrected. */
const CORRECTIONS = converted(
  CLOCK_CORRECTIONS,
  (all) => (all.length === 0 ? undefined : all),
  (all = []) => all
)

/** The moments that can be read, in one partition or in several. */
export type HistoryRange = ValueOf<typeof HISTORY_RANGE>
export const HISTORY_RANGE = extensible(
  struct(flagsByte(), {
    /** The cluster's setting, which partitions follow after a short delay. */
    isEnabled: bit(1),
    /** The present. In the range of all partitions, no acknowledged write has a higher stamp. */
    now: varint,
    /** Cluster time, in Unix ms. */
    time: varint,
    clockCorrections: ifBit(2, CORRECTIONS),
    /** The wall clocks minus cluster time, if that is not the offset of the last correction. */
    unrecordedOffsetMs: ifBit(4, signed),
    /** A stamp, or Infinity while changes are not recorded. */
    oldest: orElse(trailing(varint), Infinity)
  })
)
