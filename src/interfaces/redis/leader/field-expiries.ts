import type { Cancel } from '../../../base/platform/clock.ts'
import { unlessMalformed } from '../../../base/protocol/bytes.ts'
import type { KeyChange, KeyRecord } from '../../../base/protocol/keys/record.ts'
import { hasExpiryHeader, sectionOfKey } from '../../../base/protocol/redis/databases.ts'
import { toByteString } from '../../../client/redis/byte-string.ts'
import { type RedisKey, redisKeyOf } from '../../../client/redis/key-layout.ts'
import type { Argv, ByteString } from '../../../client/redis/reply.ts'
import type { Replica } from '../../../core/replication/replica.ts'
import { changedKey, changedRecord, hasShortHeader } from '../../../core/state/keys/keys.ts'
import { reclaimCommand } from '../engine/commands/field-expiry.ts'
import type { ExpiryHeader } from '../engine/values/expiry-header.ts'
import { splitExpiryHeader, storedExpiry } from '../engine/values/expiry-header.ts'
import type { OnReply } from '../executor/api.ts'
import { FieldExpirySearch, type SearchDeps } from './field-expiry-search.ts'

interface ExpiryDeps extends SearchDeps {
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

/** As many again may be tracked that are already due. */
const TRACKED_MAX = 100_000
const RUNNING_MAX = 256
/** The pause between two steps that delete the expired fields of one hash. */
const BACKLOG_PAUSE_MS = 10
const RECHECK_MS = 1_000
const ATTEMPTS_MAX = 60
const TIMER_MS_MAX = 3_600_000

/** Lets hash fields expire on time in the partitions that this node leads. */
export class FieldExpiries {
  readonly #deps: ExpiryDeps
  readonly #tracked = new Map<ByteString, Tracked>()
  readonly #due = new Set<ByteString>()
  readonly #search: FieldExpirySearch
  #running = 0

  constructor(deps: ExpiryDeps) {
    this.#deps = deps
    this.#search = new FieldExpirySearch(deps, (replica, key, record) =>
      this.#track(replica, key, headerOf(record))
    )
  }

  tick(): void {
    this.#search.tick()
  }

  /** Returns true if the key has expired together with its last field. */
  onChange(replica: Replica, change: KeyChange): boolean {
    // Only a record with attributes can be a hash.
    const isPlain = change.record === undefined || hasShortHeader(change.record)
    if (isPlain && this.#tracked.size === 0) return false
    const key = changedKey(change)
    if (sectionOfKey(key) === undefined) return false
    const previous = this.#track(replica, key, headerOf(changedRecord(change)))
    return (
      change.expired && previous !== undefined && previous.header.lastMs < previous.header.keyMs
    )
  }

  /** Calls `done` once the due fields have expired, or that has failed. */
  expire({ database, key }: RedisKey, done: () => void): void {
    this.#deps.run(database, reclaimCommand(key), () => done())
  }

  /** Returns what was tracked for the key until now. */
  #track(replica: Replica, key: Uint8Array, header: ExpiryHeader | undefined): Tracked | undefined {
    if (header === undefined && this.#tracked.size === 0) return undefined
    const storedKey = toByteString(key)
    const previous = this.#tracked.get(storedKey)
    previous?.stopTimer()
    this.#tracked.delete(storedKey)
    if (header === undefined) return previous
    const soon = replica.clock.peek() + BACKLOG_PAUSE_MS
    const dueAt = header.hasBacklog ? soon : header.nextMs
    if (this.#tracked.size < (dueAt <= soon ? 2 : 1) * TRACKED_MAX) {
      const tracked = { replica, dueAt, header, stopTimer: () => {} }
      this.#tracked.set(storedKey, tracked)
      this.#wait(storedKey, tracked)
    } else this.#search.repeat(replica, dueAt)
    return previous
  }

  #wait(storedKey: ByteString, tracked: Tracked, waitMsMin = 0, attemptsLeft = ATTEMPTS_MAX): void {
    const { replica, dueAt } = tracked
    const waitMs = Math.min(TIMER_MS_MAX, Math.max(waitMsMin, dueAt - replica.clock.peek()))
    tracked.stopTimer = this.#deps.timers.after(waitMs, () => {
      const now = replica.clock.peek()
      if (!replica.isLeader || replica.state.barriers.isSealed || attemptsLeft === 0)
        this.#tracked.delete(storedKey)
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
  return unlessMalformed(() => splitExpiryHeader(record.value)[0])
}
