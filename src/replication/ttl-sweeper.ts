import { probe } from '../platform/code-probe.ts'
import { SYSTEM_GROUP } from '../protocol/ids.ts'
import { EXPIRY_SPAN, readExpiryKey } from '../state/row-keys.ts'
import type { StateMachine } from '../state/state-machine.ts'
import type { RangePage } from '../storage/range-read.ts'
import type { WriteBackCache } from '../storage/write-back-cache.ts'
import { leaderCommand, type ReplyContent } from './commands.ts'
import type { Replica } from './replica.ts'
import type { ReplicaHost } from './replica-host.ts'

const KEYS_MAX = 256
const KEY_BYTES_MAX = 64 * 1024
/** The pause after a sweep that failed or skipped keys held by transactions. */
const BACKOFF_MS = 500

interface ExpiredKeys {
  readonly keys: readonly Uint8Array[]
  /** The group time at which the next sweep is due. */
  readonly next: number
  /** Whether expired keys were skipped because transactions hold them. */
  readonly hasHeldKeys: boolean
  /** The expiry row at which the next sweep continues, if this sweep stopped at a size limit. */
  readonly resumeFrom: Uint8Array | undefined
}

/**
 * Deletes expired keys in the groups that this node leads, one command per group at a time. This
 * only frees space: reads treat an expired key as absent whether or not it was swept.
 */
export class TtlSweeper {
  readonly #host: ReplicaHost
  readonly #cache: WriteBackCache
  readonly #fatal: (fault: Error) => void
  readonly #busy = new Set<Replica>()
  readonly #backoffUntil = new WeakMap<Replica, number>()
  /** Where each sweep continues, so that keys held by stuck transactions cannot block the rest. */
  readonly #resumeFrom = new WeakMap<Replica, Uint8Array>()

  constructor(host: ReplicaHost, cache: WriteBackCache, fatal: (fault: Error) => void) {
    this.#host = host
    this.#cache = cache
    this.#fatal = fatal
  }

  /** Call a few times a second. `now` is monotonic. */
  tick(now: number): void {
    for (const replica of this.#host.replicas()) {
      const { group, state, raft, damage } = replica
      if (group === SYSTEM_GROUP || damage !== undefined || this.#busy.has(replica)) continue
      if (!raft.isLeader || raft.transferring || !raft.committedInTerm) continue
      if (replica.clock.peek() < state.expiries.soonest) continue
      if (now >= (this.#backoffUntil.get(replica) ?? 0)) this.#sweep(replica)
    }
  }

  #sweep(replica: Replica): void {
    const { state } = replica
    this.#busy.add(replica)
    // Reset `soonest` before the read, so that a TTL that is set during the read is not missed.
    state.expiries.soonest = Number.POSITIVE_INFINITY
    const from = this.#resumeFrom.get(replica)
    const range = { ...EXPIRY_SPAN, gte: from ?? EXPIRY_SPAN.gte }
    const options = { range, limit: KEYS_MAX }
    this.#cache.readRange(replica.group, options, (fault, page) => {
      if (this.#host.isStopped) return
      if (fault !== undefined) {
        this.#fatal(fault)
        return
      }
      const due = findExpired(page, state, replica.clock.peek())
      if (due.resumeFrom === undefined) this.#resumeFrom.delete(replica)
      else this.#resumeFrom.set(replica, due.resumeFrom)
      const hasHeldKeys = due.hasHeldKeys || from !== undefined
      state.expiries.schedule(hasHeldKeys ? 0 : due.next)
      if (hasHeldKeys && due.resumeFrom === undefined) this.#backOff(replica)
      if (due.keys.length === 0) this.#busy.delete(replica)
      else this.#propose(replica, state, due.keys)
    })
  }

  #propose(replica: Replica, state: StateMachine, keys: readonly Uint8Array[]): void {
    const isExpired = (): boolean => !this.#busy.has(replica)
    const respond = ({ outcome }: ReplyContent): void => {
      if (!this.#busy.delete(replica) || outcome === 'ok') return
      probe('replication: a TTL sweep fails')
      state.expiries.schedule(0)
      this.#backOff(replica)
    }
    replica.mutate(leaderCommand({ type: 'sweep', keys }), { respond, isExpired })
  }

  #backOff(replica: Replica): void {
    this.#backoffUntil.set(replica, this.#host.clock.monotonic() + BACKOFF_MS)
  }
}

function findExpired(
  { entries, next }: RangePage,
  { transactions }: StateMachine,
  now: number
): ExpiredKeys {
  const keys: Uint8Array[] = []
  let bytes = 0
  let hasHeldKeys = false
  for (const [row] of entries) {
    const { expiresAt, key } = readExpiryKey(row)
    if (expiresAt > now) return { keys, next: expiresAt, hasHeldKeys, resumeFrom: undefined }
    bytes += key.length
    if (keys.length > 0 && bytes > KEY_BYTES_MAX)
      return { keys, next: now, hasHeldKeys, resumeFrom: row }
    if (transactions.holderOf(key) === undefined) keys.push(key)
    else hasHeldKeys = true
  }
  const soonest = next === undefined ? Number.POSITIVE_INFINITY : now
  return { keys, next: soonest, hasHeldKeys, resumeFrom: next }
}
