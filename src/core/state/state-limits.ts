import { BACKUP_LIMITS, type BackupLimits } from './backup/backups.ts'
import { LOCK_LIMITS, type LockLimits } from './locks/locks.ts'
import { IDEMPOTENCY_LIMITS, type IdempotencyLimits } from './sessions/idempotency-keys.ts'
import { SESSION_LIMITS, type SessionLimits } from './sessions/sessions.ts'

/** These limits affect the results of commands, so all replicas must agree on them. */
export type StateLimits = SessionLimits & IdempotencyLimits & LockLimits & BackupLimits

const SMALL: StateLimits = {
  ...SESSION_LIMITS,
  ...IDEMPOTENCY_LIMITS,
  ...LOCK_LIMITS,
  ...BACKUP_LIMITS
}

/** One user's share of each of these tables exceeds the whole small one. */
const LARGE: StateLimits = {
  ...SMALL,
  sessionsMax: 2 * SMALL.sessionsMax,
  resultsMax: 2 * SMALL.resultsMax,
  idempotencyKeysMax: 2 * SMALL.idempotencyKeysMax,
  idempotencyBytesMax: 2 * SMALL.idempotencyBytesMax,
  lockEntriesMax: 2 * SMALL.lockEntriesMax,
  backupsMax: 2 * SMALL.backupsMax
}

/** The limits before and from version 4. */
export class VersionedLimits {
  readonly small: StateLimits
  readonly large: StateLimits
  /** Those of the entry that is being applied. `select` changes this object in place. */
  readonly ofEntry: StateLimits
  #isLarge = false

  constructor(overrides: Partial<StateLimits> | undefined) {
    this.small = { ...SMALL, ...overrides }
    this.large = { ...LARGE, ...overrides }
    this.ofEntry = { ...this.small }
  }

  select(isLarge: boolean): void {
    if (isLarge !== this.#isLarge) Object.assign(this.ofEntry, isLarge ? this.large : this.small)
    this.#isLarge = isLarge
  }
}
