import type { Cancel, Timers } from '../../../base/platform/clock.ts'
import { Malformed } from '../../../base/protocol/bytes.ts'
import { sectionOfKey } from '../../../base/protocol/evaluation/databases.ts'
import { toByteString } from '../../../client/redis/byte-string.ts'
import type { RedisKey } from '../../../client/redis/key-layout.ts'
import { redisKeyOf } from '../../../client/redis/key-layout.ts'
import type { Argv, ByteString } from '../../../client/redis/reply.ts'
import type { Replica } from '../../../core/replication/replica.ts'
import type { KeyChange, KeyRecord } from '../../../core/state/keys.ts'
import { changedKey, changedRecord } from '../../../core/state/keys.ts'
import { reclaimCommand } from '../engine/commands/field-expiry.ts'
import type { ExpiryHeader } from '../engine/values/expiry-header.ts'
import { hasExpiryHeader, splitExpiryHeader, storedExpiry } from '../engine/values/expiry-header.ts'
import type { OnReply } from '../executor/api.ts'

interface ExpiryDeps {
  readonly timers: Timers
  /** Runs a command with all permissions, and publishes its events. */
  run(database: number, argv: Argv, done: OnReply): void
}

interface Tracked {
  readonly replica: Replica
  /** In group time. */
  readonly dueAt: number
  readonly header: ExpiryHeader
  stopTimer: Cancel
}

const TRACKED_MAX = 100_000
const RUNNING_MAX = 256
/** The pause between two steps that delete the expired fields of one hash. */
const BACKLOG_PAUSE_MS = 10
const RECHECK_MS = 1_000
const ATTEMPTS_MAX = 60
const TIMER_MS_MAX = 3_600_000

/**
 * Lets hash fields expire on time in the partitions that this node leads. It knows only the hashes
 * that have changed under this leader. The fields of others expire when a command opens them.
 */
export class FieldExpiries {
  readonly #deps: ExpiryDeps
  readonly #tracked = new Map<ByteString, Tracked>()
  readonly #due = new Set<ByteString>()
  #running = 0

  constructor(deps: ExpiryDeps) {
    this.#deps = deps
  }

  /** Returns true if the key has expired together with its last field. */
  onChange(replica: Replica, change: KeyChange): boolean {
    const key = changedKey(change)
    if (sectionOfKey(key) === undefined) return false
    const header = headerOf(changedRecord(change))
    if (header === undefined && this.#tracked.size === 0) return false
    const storedKey = toByteString(key)
    const previous = this.#tracked.get(storedKey)
    previous?.stopTimer()
    this.#tracked.delete(storedKey)
    if (header !== undefined && this.#tracked.size < TRACKED_MAX) {
      const dueAt = header.hasBacklog ? replica.clock.peek() + BACKLOG_PAUSE_MS : header.nextMs
      const tracked = { replica, dueAt, header, stopTimer: () => {} }
      this.#tracked.set(storedKey, tracked)
      this.#wait(storedKey, tracked)
    }
    return (
      change.expired && previous !== undefined && previous.header.lastMs < previous.header.keyMs
    )
  }

  /** Calls `done` once the due fields have expired, or that has failed. */
  expire({ database, key }: RedisKey, done: () => void): void {
    this.#deps.run(database, reclaimCommand(key), () => done())
  }

  #wait(storedKey: ByteString, tracked: Tracked, waitMsMin = 0, attemptsLeft = ATTEMPTS_MAX): void {
    const { replica, dueAt } = tracked
    const waitMs = Math.min(TIMER_MS_MAX, Math.max(waitMsMin, dueAt - replica.clock.peek()))
    tracked.stopTimer = this.#deps.timers.after(waitMs, () => {
      const now = replica.clock.peek()
      if (!replica.isLeader || attemptsLeft === 0) this.#tracked.delete(storedKey)
      else if (now < dueAt) this.#wait(storedKey, tracked, 1, attemptsLeft)
      else {
        // The change of the key ends this wait. Without one, the command has failed.
        this.#wait(storedKey, tracked, RECHECK_MS, attemptsLeft - 1)
        if (now < (storedExpiry(tracked.header) ?? Infinity)) this.#due.add(storedKey)
        this.#runDue()
      }
    })
  }

  #runDue(): void {
    for (const storedKey of this.#due) {
      if (this.#running >= RUNNING_MAX) return
      this.#due.delete(storedKey)
      this.#running++
      this.expire(redisKeyOf(storedKey) as RedisKey, () => {
        this.#running--
        this.#runDue()
      })
    }
  }
}

/** A damaged value has none. Commands report the damage. */
function headerOf(record: KeyRecord | undefined): ExpiryHeader | undefined {
  if (record?.attributes?.pageSet === undefined || !hasExpiryHeader(record.value)) return undefined
  try {
    return splitExpiryHeader(record.value)[0]
  } catch (error) {
    if (!(error instanceof Malformed)) throw error
    return undefined
  }
}
