import { boolean, type ValueOf, varint } from '../encoding/layout.ts'
import { struct } from '../encoding/struct.ts'
import { type UnionOf, union, variant } from '../encoding/union.ts'

/** The start of a block in a partition's history. No field is lower in a later block. */
export type Boundary = ValueOf<typeof BOUNDARY>
export const BOUNDARY = struct({
  block: varint,
  /** The size of all earlier blocks, including the deleted ones. */
  offset: varint,
  /** No earlier change has a higher stamp or position. */
  stamp: varint,
  position: varint,
  /**
   * Nor was it applied at a later group time. This tells the age of a block, because stamps almost
   * stand still while they are ahead of cluster time.
   */
  time: varint
})

const STEPS = {
  /** Adopts the settings of a cluster map, unless the partition has seen later ones. */
  configure: variant(0, { version: varint, since: varint }),
  /** Drops the blocks before `first`, and deletes some rows of dropped blocks. */
  trim: variant(1, {
    first: BOUNDARY,
    /** Also ends the open block, so that the next step can drop it. */
    seals: boolean
  }),
  /** Drops the history and forgets its settings, so that the same ones can start it again. */
  reset: variant(2)
}
const STEP = union('step', STEPS, () => 'unknown step of the history')

/** Proposed by the leader itself. A step needs no session, and takes no revision. */
export type HistoryOperation = UnionOf<typeof HISTORY_CODECS>
export const HISTORY_CODECS = { history: variant(104, STEP) }
