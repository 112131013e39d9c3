import { list, maybe, varint, within } from '../encoding/layout.ts'
import { optional, struct } from '../encoding/struct.ts'
import { type UnionOf, variant } from '../encoding/union.ts'
import { KEY } from '../keys/operation.ts'
import { CLEAR_KEYS_MAX } from '../limits.ts'
import { BOUND, KEY_SPAN } from '../reads/scan.ts'

export const CLEAR_SINCE = 8

/** Where the next step begins. Undefined if the partition has no more keys in the span. */
const NEXT = maybe(BOUND)

/**
 * One step of a clear: deletes the first keys that a partition has in `span`. Each delete has its
 * own revision and change, as if it were a command of its own.
 */
export type ClearStep = UnionOf<typeof CLEAR_CODECS>
export const CLEAR_CODECS = {
  clear: variant(36, {
    span: KEY_SPAN,
    keysMax: within(
      varint,
      [1, CLEAR_KEYS_MAX],
      (n) => `the step has up to ${n} keys; expected 1 to ${CLEAR_KEYS_MAX}`
    ),
    /** Spares the keys that have a higher revision when they are listed. */
    revisionMax: optional(varint),
    /** The leader sets this, whatever the sender has put here. The state machine reads no more. */
    listed: optional(struct({ keys: list(CLEAR_KEYS_MAX, KEY), next: NEXT }))
  })
}

export const CLEARED = variant(29, { deleted: varint, next: NEXT })
