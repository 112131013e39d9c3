import type {
  Granted,
  LockEntryId,
  LockHolder,
  LockName,
  LockOperation,
  LockResult,
  LockView,
  Lost,
  RenewalStatus
} from '../../../src/base/protocol/commands/lock.ts'
import type { LockCheck } from '../../../src/base/protocol/commit/transaction.ts'
import { nameOfKey } from '../../../src/client/operations/transactions/transaction-steps.ts'

interface QueueEntry {
  readonly ticket: number
  readonly shared: boolean
  readonly owner: string
  ttlMs: number
  /** 0 while the entry is waiting. */
  token: number
  grantedAt: number
  endsAt: number
}

type Acquire = Extract<LockOperation, { type: 'acquire' }>

/** A reference model of locks, with one FIFO queue per lock. */
export class ModelLocks {
  readonly #now: () => number
  readonly #locks = new Map<string, QueueEntry[]>()
  readonly #last = new Map<string, number>()
  readonly #awaited = new Map<number, (end: Granted | Lost) => void>()
  #counter = 100
  /** Commands that were applied. */
  readonly applied: LockOperation[] = []
  /** The token of every grant, in order. */
  readonly tokens: number[] = []

  constructor(now: () => number) {
    this.#now = now
  }

  apply(operation: LockOperation): LockResult {
    this.applied.push(operation)
    this.expire()
    switch (operation.type) {
      case 'acquire':
        return this.#acquire(operation)
      case 'renew':
        return { type: 'renewed', statuses: operation.entries.map((entry) => this.#renew(entry)) }
      case 'release': {
        const entry = this.#find(operation, operation.token)
        if (entry === undefined || entry.token === 0) return { type: 'lost' }
        this.#remove(operation, entry)
        return { type: 'released' }
      }
      case 'leave': {
        const entry = this.#find(operation, operation.ticket)
        if (entry === undefined) return { type: 'lost' }
        if (entry.token > 0) return granted(entry)
        const holder = this.#holder(operation)
        this.#remove(operation, entry)
        return { type: 'left', holder }
      }
      default:
        throw new Error('the model does not support expire commands')
    }
  }

  /** Removes expired entries and grants their locks to the next waiters. */
  expire(): void {
    const now = this.#now()
    for (const [name, entries] of this.#locks) {
      const expired = entries.filter(({ endsAt }) => endsAt <= now)
      if (expired.length === 0) continue
      const remaining = entries.filter(({ endsAt }) => endsAt > now)
      this.#locks.set(name, remaining)
      for (const { ticket } of expired) this.#end(ticket, { type: 'lost' })
      this.#grant(name, remaining)
    }
  }

  /** The time of the next expiry, or Infinity without entries. */
  get nextEnd(): number {
    return Math.min(...[...this.#locks.values()].flat().map(({ endsAt }) => endsAt))
  }

  view(lock: LockName): LockView {
    this.expire()
    const entries = this.#entries(lock)
    const holders = entries.filter(({ token }) => token > 0)
    const waiters = entries.length - holders.length
    const token = this.#last.get(nameOf(lock)) ?? 0
    const [first] = holders
    if (first === undefined) return { token, waiters, holders: 0 }
    const expiresInMs = Math.max(0, Math.floor(first.endsAt - this.#now()))
    const { shared } = first
    const held = { ...this.#holder(lock), token: first.token, shared, expiresInMs }
    return { token, waiters, holders: holders.length, held }
  }

  holds(check: LockCheck): boolean {
    this.expire()
    return this.#entries(check).some(({ token }) => token === check.token)
  }

  /** Calls `onEnd`, possibly synchronously, when the entry is granted or lost. */
  awaitGrant(entry: LockEntryId, onEnd: (end: Granted | Lost) => void): void {
    this.expire()
    const found = this.#find(entry, entry.number)
    if (found === undefined) onEnd({ type: 'lost' })
    else if (found.token > 0) onEnd(granted(found))
    else this.#awaited.set(found.ticket, onEnd)
  }

  #acquire(operation: Acquire): LockResult {
    const { shared, owner, ttlMs, wait } = operation
    const entries = this.#entries(operation)
    const isFree = shared
      ? entries.every((entry) => entry.token > 0 && entry.shared)
      : entries.length === 0
    if (!isFree && !wait) return { type: 'locked', holder: this.#holder(operation) }
    const endsAt = this.#now() + ttlMs
    const ticket = ++this.#counter
    const entry = { ticket, shared, owner, ttlMs, token: 0, grantedAt: 0, endsAt }
    const ahead = entries.filter(({ token }) => token === 0).length
    entries.push(entry)
    this.#locks.set(nameOf(operation), entries)
    if (isFree) this.#hold(nameOf(operation), entry, ticket)
    if (isFree) return granted(entry)
    return { type: 'waiting', ticket, ahead, holder: this.#holder(operation) }
  }

  #renew(renewal: LockEntryId & { readonly ttlMs?: number | undefined }): RenewalStatus {
    const entry = this.#find(renewal, renewal.number)
    if (entry === undefined) return { type: 'lost' }
    entry.ttlMs = renewal.ttlMs ?? entry.ttlMs
    entry.endsAt = this.#now() + entry.ttlMs
    if (entry.token === 0) return { type: 'queued', ahead: 0 }
    return renewal.number === entry.token ? { type: 'held' } : granted(entry)
  }

  #grant(name: string, entries: readonly QueueEntry[]): void {
    for (const entry of entries) {
      const holders = entries.filter(({ token }) => token > 0)
      if (entry.token > 0) continue
      const isNext = holders.length === 0 || (entry.shared && holders.every(({ shared }) => shared))
      if (!isNext) return
      this.#hold(name, entry, ++this.#counter)
      this.#end(entry.ticket, granted(entry))
    }
  }

  #hold(name: string, entry: QueueEntry, token: number): void {
    entry.token = token
    entry.grantedAt = this.#now()
    this.#last.set(name, token)
    this.tokens.push(token)
  }

  #end(ticket: number, end: Granted | Lost): void {
    const onEnd = this.#awaited.get(ticket)
    this.#awaited.delete(ticket)
    onEnd?.(end)
  }

  #remove(lock: LockName, entry: QueueEntry): void {
    const remaining = this.#entries(lock).filter((other) => other !== entry)
    this.#locks.set(nameOf(lock), remaining)
    this.#end(entry.ticket, { type: 'lost' })
    this.#grant(nameOf(lock), remaining)
  }

  #holder(lock: LockName): LockHolder {
    const first = this.#entries(lock).find(({ token }) => token > 0)
    const heldMs = first === undefined ? 0 : Math.floor(this.#now() - first.grantedAt)
    return { owner: first?.owner ?? '', heldMs }
  }

  #entries(lock: LockName): QueueEntry[] {
    return this.#locks.get(nameOf(lock)) ?? []
  }

  #find(lock: LockName, number: number): QueueEntry | undefined {
    return this.#entries(lock).find(({ token, ticket }) => token === number || ticket === number)
  }
}

function granted({ token, ttlMs }: QueueEntry): Granted {
  return { type: 'granted', token, ttlMs }
}

function nameOf({ key, isInternal }: LockName): string {
  return `${isInternal} ${nameOfKey(key)}`
}
