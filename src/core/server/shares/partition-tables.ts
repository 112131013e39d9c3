import { Holdings } from '../../../base/protocol/access/holdings.ts'
import type { Command, Operation } from '../../../base/protocol/commands/command.ts'
import type { SharedTable } from '../../../base/protocol/health/full-tables.ts'
import type { SessionId } from '../../../base/protocol/ids.ts'
import { IDEMPOTENT_REQUEST_TTL_MS } from '../../../base/protocol/limits.ts'
import { WAITING_MAX } from '../../replication/partition/held-requests.ts'
import type { Replica } from '../../replication/replica.ts'
import {
  PESSIMISTIC_LOCK_BYTES_MAX,
  PESSIMISTIC_LOCKS_MAX
} from '../../replication/two-phase-commit/pessimistic-locks.ts'
import { type BackupTable, tableOf } from '../../state/backup/backups.ts'
import { clientSessionsMax } from '../../state/sessions/sessions.ts'
import type { StateLimits } from '../../state/state-limits.ts'
import { entriesFor, type Usage } from './shares.ts'

/** The entries that a request would add to one table. */
export interface Demand {
  readonly usage: Usage
  readonly count: number
  /** Counts the entries while the request runs, because the table does not have them yet. */
  readonly pending?: Holdings
  /** These two are called only if the request is admitted. */
  readonly onStart?: () => void
  readonly onEnd?: (isServed: boolean) => void
}

/** Idempotency keys are counted per period, so that the leader needs no memory for each key. */
const PERIOD_MS = 60_000

/** The limits for the commands that the replica proposes now. */
export const limitsOf = (replica: Replica): StateLimits => replica.state.limits.large

/**
 * Who holds how much of one partition's tables. Locks last for up to a day, so their principals are
 * replicated. All other entries end within minutes, and only the leader that admitted them knows
 * theirs.
 */
export class PartitionTables {
  readonly #replica: Replica
  readonly #pending = {
    sessions: new Holdings(),
    locks: new Holdings(),
    backups: new Holdings(),
    snapshots: new Holdings(),
    keys: new Holdings(),
    waits: new Holdings(),
    grants: new Holdings()
  } as const
  /** The sessions whose first command is running. Their further commands need no other one. */
  readonly #opening = new Set<SessionId>()
  /** By backup id. */
  #backupPrincipals = new Map<string, string>()
  /** The new idempotency keys of each period, by the group time at which that began. */
  readonly #recentKeys = new Map<number, Holdings>()

  constructor(replica: Replica) {
    this.#replica = replica
  }

  /** The tables that can stay full without further requests. */
  get usages(): readonly Usage[] {
    const usages = [
      this.#locks(),
      this.#backups('backups'),
      this.#backups('snapshots'),
      this.#idempotencyKeys()
    ]
    // A small table keeps idle sessions until it is full, so its size says little.
    return [...usages, this.#sessions(), this.#results()]
  }

  /** What a client's command needs for its session and its result. */
  sessionDemands({ session: id, ackedUpTo }: Command): readonly Demand[] {
    const session = this.#replica.state.sessions.find(id)
    // A command that acknowledges a result must pass, or the client could never free any.
    for (const seq of session?.results.keys() ?? []) if (seq <= ackedUpTo) return []
    const result = { usage: this.#results(), count: 1 }
    if (session !== undefined || this.#opening.has(id)) return [result]
    const onStart = (): void => void this.#opening.add(id)
    const onEnd = (): void => void this.#opening.delete(id)
    const pending = this.#pending.sessions
    return [result, { usage: this.#sessions(), count: 1, pending, onStart, onEnd }]
  }

  demandOf(operation: Operation, principal: string): Demand | undefined {
    switch (operation.type) {
      case 'acquire':
        return { usage: this.#locks(), count: 1, pending: this.#pending.locks }
      case 'backup': {
        if (operation.step !== 'begin') return undefined
        const onEnd = (): void => void this.#backupPrincipals.set(operation.id, principal)
        const table = tableOf(operation)
        return { usage: this.#backups(table), count: 1, pending: this.#pending[table], onEnd }
      }
      case 'claim':
      case 'once':
        return this.keyDemand(operation.idempotency.key, 0, principal)
      case 'transact': {
        if (operation.idempotent === undefined) return undefined
        const { idempotency, responseData } = operation.idempotent
        return this.keyDemand(idempotency.key, responseData.length, principal)
      }
      default:
        return undefined
    }
  }

  pessimisticLockDemand(bytes: number): Demand {
    const countOf = (size: number): number =>
      Math.max(1, entriesFor(size, PESSIMISTIC_LOCK_BYTES_MAX, PESSIMISTIC_LOCKS_MAX))
    const held = new Holdings()
    const { log, group } = this.#replica
    for (const set of log.pessimisticLocks.receivedBy(group))
      held.add(set.principal, countOf(set.bytes))
    const usage = this.#usage('pessimistic locks', PESSIMISTIC_LOCKS_MAX, held.total, [held])
    return { usage, count: countOf(bytes) }
  }

  /** Polls for grants count separately, or they would leave no room for their user's writes. */
  waitDemand(kind: 'waits' | 'grants'): Demand {
    const usage = this.#usage('waiting requests', WAITING_MAX, 0, [])
    return { usage, count: 1, pending: this.#pending[kind] }
  }

  get #limits(): StateLimits {
    return limitsOf(this.#replica)
  }

  keyDemand(key: Uint8Array, bytes: number, principal: string): Demand | undefined {
    const { state, clock } = this.#replica
    if (state.idempotencyKeys.has(key, clock.peek())) return undefined
    const count = Math.max(1, this.#keysFor(bytes))
    const onEnd = (isServed: boolean): void => {
      if (!isServed) return
      const period = Math.floor(clock.peek() / PERIOD_MS) * PERIOD_MS
      this.#recentKeys.getOrInsertComputed(period, () => new Holdings()).add(principal, count)
    }
    return { usage: this.#idempotencyKeys(), count, pending: this.#pending.keys, onEnd }
  }

  #keysFor(bytes: number): number {
    const { idempotencyBytesMax, idempotencyKeysMax } = this.#limits
    return entriesFor(bytes, idempotencyBytesMax, idempotencyKeysMax)
  }

  #idempotencyKeys(): Usage {
    const keys = this.#replica.state.idempotencyKeys
    const limits = this.#limits
    const time = this.#replica.clock.peek()
    const keptMs = PERIOD_MS + IDEMPOTENT_REQUEST_TTL_MS + limits.retentionMs
    for (const period of this.#recentKeys.keys())
      if (time > period + keptMs) this.#recentKeys.delete(period)
    const holdings = [...this.#recentKeys.values()]
    // Only commands evict expired keys, so refusing commands because of those would never end.
    const used = keys.hasExpired(time)
      ? holdings.reduce((sum, { total }) => sum + total, 0)
      : Math.max(keys.count, this.#keysFor(keys.bytes))
    return this.#usage('idempotency keys', limits.idempotencyKeysMax, used, holdings)
  }

  #sessions(): Usage {
    const { count, byPrincipal } = this.#replica.state.sessions
    return this.#usage('sessions', clientSessionsMax(this.#limits), count, [byPrincipal.sessions])
  }

  #results(): Usage {
    const { sessions } = this.#replica.state
    const holdings = [sessions.byPrincipal.results]
    return this.#usage('stored results', this.#limits.resultsMax, sessions.resultCount, holdings)
  }

  #locks(): Usage {
    const { locks } = this.#replica.state
    const { holders, waiters } = locks.counts
    return this.#usage('locks', this.#limits.lockEntriesMax, holders + waiters, [locks.byPrincipal])
  }

  #backups(table: BackupTable): Usage {
    const { state, clock } = this.#replica
    const open = state.backups.all.filter(({ expiresAt }) => clock.peek() < expiresAt)
    const principalOf = (id: string): string => this.#backupPrincipals.get(id) ?? ''
    this.#backupPrincipals = new Map(open.map(({ id }) => [id, principalOf(id)]))
    const held = new Holdings()
    for (const backup of open) if (tableOf(backup) === table) held.add(principalOf(backup.id), 1)
    return this.#usage(table, this.#limits[`${table}Max`], held.total, [held])
  }

  #usage(table: SharedTable, capacity: number, used: number, holdings: readonly Holdings[]): Usage {
    return { table, group: this.#replica.group, capacity, used, holdings }
  }
}
