import { IDEMPOTENT_TRANSACTION } from '../commands/idempotency.ts'
import { VOTE } from '../commands/result.ts'
import { checked, list, varint, within } from '../encoding/layout.ts'
import { ifTag, rule } from '../encoding/struct.ts'
import { type UnionOf, variant } from '../encoding/union.ts'
import { LOG_NUMBER_MAX, TRANSACTION_GROUPS_MAX } from '../limits.ts'
import { GROUP, problemIfEmpty, WORK, type Work } from './transaction.ts'

const OTHERS_MAX = TRANSACTION_GROUPS_MAX - 1
const VOTES = list(OTHERS_MAX, VOTE)
const OWN_WORK = checked(WORK, problemIfEmpty)

/**
 * The steps of two-phase commit before version 7. They are found in old logs, and are never
 * proposed. core/state/retired applies them.
 */
export type RetiredStep = UnionOf<typeof RETIRED_STEP_CODECS>
export const RETIRED_STEP_CODECS = {
  /** At the anchor: creates the pending record and prepares the anchor's part. */
  create: variant(
    10,
    { idempotent: ifTag(22, IDEMPOTENT_TRANSACTION), others: list(OTHERS_MAX, GROUP), work: WORK },
    rule(
      (step: { idempotent?: object; work: Work }) => !step.idempotent && problemIfEmpty(step.work)
    )
  ),
  /** Prepares a participant other than the anchor. */
  prepare: variant(11, { anchor: GROUP, anchorKnownApplied: varint, work: OWN_WORK }),
  /** At the anchor: commits the pending record. */
  commit: variant(12, {
    /** The record must have been created in this term. */
    term: within(varint, [0, LOG_NUMBER_MAX], (term) => `term ${term} is too large`),
    /** In the order of the record's `others`. */
    votes: VOTES
  }),
  /** At the anchor, once all others have voted: `create` and `commit` in one command. */
  decide: variant(23, { votes: VOTES, work: OWN_WORK })
}

export const isRetired = (operation: { readonly type: string }): operation is RetiredStep =>
  Object.hasOwn(RETIRED_STEP_CODECS, operation.type)
