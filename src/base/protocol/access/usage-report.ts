import { anyCount, bytes, figure, list, text, type ValueOf } from '../encoding/layout.ts'
import { struct } from '../encoding/struct.ts'

/** The counts of one user since the node started. `ISSUER/*` stands for all its visitors. */
export type UserUsage = ValueOf<typeof USER_USAGE>
const USER_USAGE = struct({
  user: text(),
  /** Reads and writes. */
  requests: figure,
  /** Refusals for lack of a token or permission. */
  denied: figure,
  /** Refusals because of a rate or a share. */
  limited: figure
})

export type KeyUsage = ValueOf<typeof KEY_USAGE>
const KEY_USAGE = struct({
  key: bytes(),
  /** Estimated from a sample. */
  perMinute: figure
})

/** The response to a `usage` request. */
export type UsageReport = ValueOf<typeof USAGE_REPORT>
export const USAGE_REPORT = struct({
  users: list(anyCount, USER_USAGE),
  keys: list(anyCount, KEY_USAGE)
})
