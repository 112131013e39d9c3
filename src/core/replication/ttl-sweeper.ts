import { probe } from '../../base/platform/code-probe.ts'
import { SYSTEM_GROUP } from '../../base/protocol/ids.ts'
import { EXPIRY_SPAN, readExpiryKey } from '../state/row-keys.ts'
import type { StateMachine } from '../state/state-machine.ts'
import type { RangePage } from '../storage/cache/range-read.ts'
import type { WriteBackCache } from '../storage/cache/write-back-cache.ts'
import { leaderCommand, type ReplyContent } from './commands.ts'
import type { Replica } from './replica.ts'
import type { ReplicaHost } from './replica-host.ts'

/** The maximum number of keys that a node's sweeps may be reading or deleting at once. */
const KEYS_IN_FLIGHT_MAX = 256
const PAGE_KEYS = 128
/** A sweep starts with a short page, so that many groups with few expired keys run together. */
const FIRST_PAGE_KEYS = 32
/** No sweep starts once the node has proposed to delete this many keys since the last tick. */
const KEYS_PER_TICK = 256
/**
 * The sweep limits are relaxed for overdue keys: one that expired n * OVERDUE_MS ago counts as 1/n
 * of a key. Sweeping thus speeds up until it matches the rate of expiry.
 */
const OVERDUE_MS = 60_000
const SPEEDUP_MAX = 8
const KEY_BYTES_MAX = 64 * 1024
/** The pause after a sweep that failed or skipped keys held by transactions. */
const BACKOFF_MS = 500

interface ExpiredKeys {
  readonly keys: readonly Uint8Array[]
  /** The group time at which the next sweep is due. */
  readonly next: number
  /** Whether expired keys were skipped because transactions hold them. */
  readonly hasHeldKeys: boolean
  /**
   * The row of the expiry index at which the next sweep continues, if this one stopped at a size
   * limit.
   */
  readonly resumeFrom: Uint8Array | undefined
}

/**
 * Deletes expired keys in the groups that this node leads, one command per group at a time. This
 * only frees space: reads treat an expired key as absent whether or not it was swept. The groups
 * therefore take turns within one budget, which leaves most of the time to requests.
 */
export class TtlSweeper {
  readonly #host: ReplicaHost
  readonly #cache: WriteBackCache
  readonly #onFault: (fault: Error) => void
  /** The groups that wait for a sweep, in order of arrival. */
  readonly #queue = new Set<Replica>()
  /** The running sweeps, each with its share of `#keysInFlight`. */
  readonly #busy = new Map<Replica, number>()
  #keysInFlight = 0
  #keysInTick = 0
  readonly #backoffUntil = new WeakMap<Replica, number>()
  /** Where each sweep continues, so that keys held by stuck transactions cannot block the rest. */
  readonly #resumeFrom = new WeakMap<Replica, Uint8Array>()

  constructor(host: ReplicaHost, cache: WriteBackCache, onFault: (fault: Error) => void) {
    this.#host = host
    this.#cache = cache
    this.#onFault = onFault
  }

  /** Call about ten times a second. */
  tick(): void {
    this.#keysInTick = 0
    for (const replica of this.#host.replicas()) if (this.#isDue(replica)) this.#queue.add(replica)
    this.#startQueued()
  }

  #isDue(replica: Replica): boolean {
    const { group, state, raft, damage } = replica
    if (group === SYSTEM_GROUP || damage !== undefined || this.#busy.has(replica)) return false
    if (!raft.isLeader || raft.transferring || !raft.committedInTerm) return false
    if (replica.clock.peek() < state.expiries.soonest) return false
    return this.#host.clock.monotonic() >= (this.#backoffUntil.get(replica) ?? 0)
  }

  #startQueued(): void {
    for (const replica of this.#queue) {
      if (this.#host.isStopped || this.#keysInTick >= KEYS_PER_TICK) return
      const limit = this.#resumeFrom.has(replica) ? PAGE_KEYS : FIRST_PAGE_KEYS
      if (this.#keysInFlight + limit > KEYS_IN_FLIGHT_MAX) return
      this.#queue.delete(replica)
      if (this.#isDue(replica)) this.#sweep(replica, limit)
    }
  }

  /** A count of 0 ends the group's sweep. */
  #setKeysInFlight(replica: Replica, count: number): void {
    this.#keysInFlight += count - (this.#busy.get(replica) ?? 0)
    if (count > 0) this.#busy.set(replica, count)
    else this.#busy.delete(replica)
  }

  #sweep(replica: Replica, limit: number): void {
    const { state } = replica
    this.#setKeysInFlight(replica, limit)
    // Reset the earliest expiry time before the read. Doing so afterwards would overwrite a TTL
    // that was set during the read.
    state.expiries.soonest = Number.POSITIVE_INFINITY
    const from = this.#resumeFrom.get(replica)
    const range = { ...EXPIRY_SPAN, gte: from ?? EXPIRY_SPAN.gte }
    this.#cache.readRange(replica.group, { range, limit }, (fault, page) => {
      if (fault !== undefined) this.#onFault(fault)
      if (this.#host.isStopped) return
      if (replica.damage !== undefined) {
        this.#setKeysInFlight(replica, 0)
        return
      }
      const now = replica.clock.peek()
      const due = findExpired(page, state, now, limit)
      if (due.resumeFrom === undefined) this.#resumeFrom.delete(replica)
      else this.#resumeFrom.set(replica, due.resumeFrom)
      const hasHeldKeys = due.hasHeldKeys || from !== undefined
      state.expiries.schedule(hasHeldKeys ? 0 : due.next)
      if (hasHeldKeys && due.resumeFrom === undefined) this.#backOff(replica)
      const cost = Math.ceil(due.keys.length / speedupFor(page, now))
      this.#keysInTick += cost
      this.#setKeysInFlight(replica, cost)
      if (due.keys.length > 0) this.#propose(replica, state, due.keys)
      else if (due.resumeFrom !== undefined) this.#queue.add(replica)
      this.#startQueued()
    })
  }

  #propose(replica: Replica, state: StateMachine, keys: readonly Uint8Array[]): void {
    const isExpired = (): boolean => !this.#busy.has(replica)
    const respond = ({ outcome }: ReplyContent): void => {
      this.#setKeysInFlight(replica, 0)
      if (outcome !== 'ok') {
        probe('replication: a TTL sweep fails')
        state.expiries.schedule(0)
        this.#backOff(replica)
      } else if (this.#resumeFrom.has(replica)) this.#queue.add(replica)
      this.#startQueued()
    }
    replica.mutate(leaderCommand({ type: 'sweep', keys }), { respond, isExpired })
  }

  #backOff(replica: Replica): void {
    this.#backoffUntil.set(replica, this.#host.clock.monotonic() + BACKOFF_MS)
  }
}

function speedupFor({ entries: [first] }: RangePage, now: number): number {
  const ageMs = first === undefined ? 0 : now - readExpiryKey(first[0]).expiresAt
  return Math.min(SPEEDUP_MAX, Math.max(1, ageMs / OVERDUE_MS))
}

function findExpired(
  { entries, next }: RangePage,
  { transactions }: StateMachine,
  now: number,
  limit: number
): ExpiredKeys {
  const keys: Uint8Array[] = []
  let bytes = 0
  let hasHeldKeys = false
  for (const [row] of entries) {
    const { expiresAt, key } = readExpiryKey(row)
    if (expiresAt > now) return { keys, next: expiresAt, hasHeldKeys, resumeFrom: undefined }
    bytes += key.length
    // Check `limit` again: the page may exceed it, because the read does not count unflushed rows.
    if (keys.length === limit || (keys.length > 0 && bytes > KEY_BYTES_MAX))
      return { keys, next: now, hasHeldKeys, resumeFrom: row }
    if (transactions.holderOf(key) === undefined) keys.push(key)
    else hasHeldKeys = true
  }
  const soonest = next === undefined ? Number.POSITIVE_INFINITY : now
  return { keys, next: soonest, hasHeldKeys, resumeFrom: next }
}
