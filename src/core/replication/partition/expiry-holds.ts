import {
  ANY_HOLDER,
  comparePriorities,
  type Priority
} from '../../../base/protocol/commit/pessimistic-lock.ts'
import type { Work } from '../../../base/protocol/commit/transaction.ts'
import type { KeyRecord } from '../../../base/protocol/keys/record.ts'
import { resultUnlessDamaged } from '../../state/rows/damage.ts'
import { keyText } from '../../state/rows/row-keys.ts'
import type { HeldSet } from './claims.ts'
import type { Proposal } from './proposals.ts'
import type { LogPort, ReplicaPort } from './replica-port.ts'

/** Keeps the keys of a pessimistic lock from expiring after the group time `since`. */
export interface ExpiryHold {
  readonly set: HeldSet
  readonly since: number
  /** The proposal with the commit of its transaction. The hold lasts until that is applied. */
  commit: Proposal | undefined
}

interface HoldingReplica extends Pick<ReplicaPort, 'held'> {
  tryPeek(): { peekHead(key: Uint8Array, time: number): KeyRecord | undefined } | undefined
}

interface HoldingLog extends Pick<LogPort, 'clock'> {
  replicaOf(key: Uint8Array): HoldingReplica | undefined
  replicas(): Iterable<HoldingReplica>
}

/** What a read does with a key whose TTL has ended, but that is held. */
export type HeldExpiry = 'show' | 'wait'

/**
 * Makes expiry wait for pessimistic locks, as writers do. Time itself cannot wait, so the leader
 * sees to it that nobody *observes* the expiry of a covered key: the holder still reads the key,
 * other strong reads wait, and the sweep skips it. The holder's commit then gets an `expiryTime`,
 * at which the state machine evaluates it.
 *
 * Invariant: while a hold exists, no strong read and no command ahead of its commit has found one
 * of its keys expired that was alive at `since`. What would do so ends all holds of the transaction
 * first. Without holds, as after a change of leader, a commit is evaluated at the current time.
 */
export class ExpiryHolds {
  readonly #log: HoldingLog
  #holds: readonly ExpiryHold[] = []

  constructor(log: HoldingLog) {
    this.#log = log
  }

  /** Oldest first. The array does not change. */
  get all(): readonly ExpiryHold[] {
    return this.#holds
  }

  /**
   * Begins the hold of a set, once all conflicting commands are applied. Returns the keys that must
   * be swept before it is granted: they have expired unheld since the transaction's first hold, and
   * a commit as of that time would revive them.
   */
  begin(set: HeldSet): readonly Uint8Array[] {
    if (!this.#holds.some((hold) => hold.set === set))
      this.#holds = [...this.#holds, { set, since: this.#log.clock.now(), commit: undefined }]
    const own = this.#of(set.priority)
    const [first] = own as [ExpiryHold]
    if (first.set === set) return []
    return [...set.request.shared, ...set.request.exclusive].filter((key) => {
      const name = keyText(key)
      const { since } = own.find((hold) => hold.set.footprint.uses(name)) as ExpiryHold
      const expiresAt = since === first.since ? undefined : this.#expiryOf(key)
      return expiresAt !== undefined && expiresAt > first.since && expiresAt <= since
    })
  }

  /** Whether the set may hold a key that the work requires to be absent. */
  keepsFrom(set: HeldSet, { checks, priority }: Work): boolean {
    if (!set.request.holdsExpiry || set.priority.id === priority?.id) return false
    const since = this.#holds.find((hold) => hold.set === set)?.since
    return checks.some((check) => {
      const needsAbsence =
        check.type === 'revision' ? check.revision === 0 : check.type === 'exists' && !check.exists
      if (!needsAbsence || !('key' in check) || !set.footprint.uses(keyText(check.key)))
        return false
      if (since === undefined) return set.state === 'draining'
      return (this.#expiryOf(check.key) ?? since) > since
    })
  }

  /** The time as of which the work may be evaluated, if its transaction holds all its keys. */
  timeFor({ checks, writes, priority }: Work): number | undefined {
    const own = priority === undefined ? [] : this.#of(priority)
    if (own.length === 0 || own.some(({ set }) => set.state !== 'granted')) return undefined
    const keys = [...checks.filter((one) => one.type !== 'lock' && one.type !== 'range'), ...writes]
    const names = keys.map(({ key }) => keyText(key))
    const isListed = (name: string): boolean =>
      own.some(({ set: { footprint } }) => footprint.read.has(name) || footprint.written.has(name))
    return names.every(isListed) ? own[0]?.since : undefined
  }

  onCommit(priority: Priority, proposal: Proposal | undefined): void {
    for (const hold of this.#of(priority)) hold.commit = proposal
  }

  /** Whether a key whose TTL ends at `expiresAt` must not be swept. */
  keeps(key: Uint8Array, expiresAt: number): boolean {
    return keepersOf(this.#holds, key, expiresAt).length > 0
  }

  /** Call before a transaction reads `key`. It waits only for older ones, or it could deadlock. */
  overtake(key: Uint8Array, reader: Priority): void {
    const expiresAt = this.#expiryOf(key)
    if (expiresAt === undefined || expiresAt > this.#log.clock.peek()) return
    if (heldExpiryOf(this.#holds, key, expiresAt, reader.id) !== 'wait') return
    for (const { set } of keepersOf(this.#holds, key, expiresAt))
      if (comparePriorities(reader, set.priority) < 0) this.end(set.priority)
  }

  /** Ends the holds of a transaction, unless its commit is proposed. */
  end(priority: Priority): void {
    const own = this.#of(priority)
    if (own.length > 0) this.#remove((hold) => own.includes(hold))
  }

  /** Ends the holds whose commit is applied or lost. */
  advance(): void {
    if (this.#holds.some(isDone)) this.#remove(isDone)
  }

  #remove(isRemoved: (hold: ExpiryHold) => boolean): void {
    this.#holds = this.#holds.filter((hold) => !isRemoved(hold))
    for (const { held } of this.#log.replicas()) held.release('expiry')
  }

  #of({ id }: Priority): readonly ExpiryHold[] {
    return this.#holds.filter(({ set, commit }) => set.priority.id === id && commit === undefined)
  }

  #expiryOf(key: Uint8Array): number | undefined {
    const view = this.#log.replicaOf(key)?.tryPeek()
    return resultUnlessDamaged(() => view?.peekHead(key, 0))?.expiresAt
  }
}

const isDone = ({ commit }: ExpiryHold): boolean => commit?.isDone === true

function keepersOf(
  holds: readonly ExpiryHold[],
  key: Uint8Array,
  expiresAt: number
): readonly ExpiryHold[] {
  return holds.filter(({ set, since }) => since < expiresAt && set.footprint.uses(keyText(key)))
}

/** Undefined if none of `holds` keeps the key. See `Request.holder` for `reader`. */
export function heldExpiryOf(
  holds: readonly ExpiryHold[],
  key: Uint8Array,
  expiresAt: number,
  reader: number | undefined
): HeldExpiry | undefined {
  const keepers = keepersOf(holds, key, expiresAt)
  if (keepers.length === 0) return undefined
  const isOwn = ({ set, commit }: ExpiryHold): boolean => set.priority.id === reader && !commit
  return reader === ANY_HOLDER || keepers.some(isOwn) ? 'show' : 'wait'
}
