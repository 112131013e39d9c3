import type { Command } from '../../../../src/base/protocol/commands/command.ts'
import type { IdempotentRequest } from '../../../../src/base/protocol/commands/idempotency.ts'
import type { KeyResult, Result } from '../../../../src/base/protocol/commands/result.ts'
import type { TransactionId } from '../../../../src/base/protocol/commit/transaction.ts'
import { hex } from '../../../../src/base/protocol/ids.ts'
import {
  type DataOperation,
  isDataOperation
} from '../../../../src/base/protocol/keys/operation.ts'
import type { KeyRecord } from '../../../../src/base/protocol/keys/record.ts'
import type { IdempotencyLimits } from '../../../../src/core/state/sessions/idempotency-keys.ts'
import type { SessionLimits } from '../../../../src/core/state/sessions/sessions.ts'
import { type ModelAnswer, ModelTransactions } from './model-transactions.ts'

interface ModelSession {
  minKnownApplied: number
  acked: number
  usedIndex: number
  usedTime: number
  usedNumber: number
  results: [seq: number, result: Result][]
}

interface ModelIdempotencyRecord {
  readonly digest: string
  readonly until: number
  readonly result: Result | undefined
}

/** A reference model of a partition, without encoding, LRU order or dirty tracking. */
export class Model {
  readonly #limits: SessionLimits & IdempotencyLimits
  readonly #idempotencyKeys = new Map<string, ModelIdempotencyRecord>()
  readonly #sessions = new Map<string, ModelSession>()
  readonly transactions = new ModelTransactions({
    read: (key) => this.read(key),
    dryRun: (run) => this.#dryRun(run),
    stored: (key) => this.#keys.get(hex(key)),
    countExpiry: (keys) => this.#countExpiry(keys),
    set: (key, record) => {
      if (record === undefined) this.#keys.delete(hex(key))
      else this.#keys.set(hex(key), record)
    },
    remember: (id, result) => this.#remember(id, result),
    storedResult: ({ session, seq }) =>
      this.#sessions.get(session)?.results.find(([other]) => other === seq)?.[1],
    readIgnoringHolds: (key) => this.#readAt(key, this.#time),
    minKnownApplied: ({ session }) =>
      this.#sessions.get(session)?.minKnownApplied ?? this.#currentMinKnownApplied,
    acked: ({ session }) => this.#sessions.get(session)?.acked ?? 0
  })
  #keys = new Map<string, KeyRecord>()
  #isDryRun = false
  #index = 0
  #counter = 0
  #time = 0
  #minKnownApplied = 0

  /** Assumes that the limit of idempotency keys is never reached. */
  constructor(limits: SessionLimits & IdempotencyLimits) {
    this.#limits = limits
  }

  apply(index: number, time: number, commands: readonly Command[]): ModelAnswer[] {
    this.#index = index
    this.#time = Math.max(this.#time, time)
    for (const [id, { usedIndex, usedTime }] of [...this.#sessions]) {
      if (this.transactions.holds(id)) continue
      const entries = index - usedIndex
      const unused = this.#time - usedTime
      if (entries > this.#limits.indexWindow && unused > this.#limits.unusedMsMin) {
        this.#sessions.delete(id)
      }
    }
    return commands.map((command) => this.#command(index, command))
  }

  get hasEvictedForSpace(): boolean {
    return this.#minKnownApplied > 0
  }

  read(key: Uint8Array): KeyRecord | undefined {
    return this.#readAt(key, Math.min(this.#time, this.transactions.heldSince(key)))
  }

  #readAt(key: Uint8Array, time: number): KeyRecord | undefined {
    const record = this.#keys.get(hex(key))
    return record === undefined || time >= (record.expiresAt ?? Infinity) ? undefined : record
  }

  #command(index: number, command: Command): ModelAnswer {
    this.#counter++
    const decided = this.transactions.decide(command)
    if (decided !== undefined) return { type: 'result', result: decided }
    const { seq, ackedUpTo, knownApplied, session: id } = command
    const known = this.#sessions.get(id)
    const before = known?.results.find(([other]) => other === seq)
    const reject = (code: 'session_expired' | 'stale_request' | 'overloaded'): ModelAnswer => ({
      type: 'rejected',
      code,
      applied: index
    })
    if (seq <= ackedUpTo || (known !== undefined && seq <= known.acked))
      return reject('stale_request')
    if (known !== undefined && before !== undefined) {
      known.usedIndex = index
      known.usedTime = this.#time
      known.usedNumber = this.#counter
      return { type: 'result', result: before[1] }
    }
    const minKnownApplied =
      known?.minKnownApplied ?? Math.max(0, index - this.#limits.indexWindow, this.#minKnownApplied)
    if (knownApplied < minKnownApplied) return reject('session_expired')
    const left = known?.results.filter(([other]) => other > ackedUpTo).length ?? 0
    const frees = known !== undefined && left < known.results.length
    if (left >= this.#limits.sessionResultsMax) return reject('overloaded')
    if (!frees && !this.#evictForSpace(known)) return reject('overloaded')
    const session = this.#use(id, minKnownApplied)
    session.acked = Math.max(session.acked, ackedUpTo)
    session.results = session.results.filter(([other]) => other > session.acked)
    const result = this.#run(command)
    if (result === 'blocked') return { type: 'blocked' }
    if (result.type !== 'prepared' && result.type !== 'pending') session.results.push([seq, result])
    return { type: 'result', result }
  }

  /** Marks the session as used, and opens it if necessary. */
  #use(id: string, minKnownApplied: number): ModelSession {
    const session = this.#sessions.get(id) ?? {
      minKnownApplied,
      acked: 0,
      usedIndex: 0,
      usedTime: 0,
      usedNumber: 0,
      results: []
    }
    this.#sessions.set(id, session)
    session.usedIndex = this.#index
    session.usedTime = this.#time
    session.usedNumber = this.#counter
    return session
  }

  /** The least recently used session that is neither pinned nor `known`. */
  #oldestBut(known: ModelSession | undefined): ModelSession | undefined {
    return [...this.#sessions]
      .filter(([id, session]) => !this.transactions.holds(id) && session !== known)
      .map(([, session]) => session)
      .sort((a, b) => a.usedNumber - b.usedNumber)[0]
  }

  #isEvictable({ usedTime }: ModelSession): boolean {
    return this.#time - usedTime > this.#limits.unusedMsMin
  }

  get #currentMinKnownApplied(): number {
    return Math.max(0, this.#index - this.#limits.indexWindow, this.#minKnownApplied)
  }

  /** Makes space for one more result, and for a new session unless `known` is given. */
  #evictForSpace(known?: ModelSession): boolean {
    const { resultsMax, sessionsMax } = this.#limits
    for (;;) {
      const all = [...this.#sessions.values()]
      const held = all.reduce((sum, { results }) => sum + results.length, 0)
      if (held < resultsMax && (known !== undefined || all.length < sessionsMax)) return true
      const oldest = this.#oldestBut(known)
      if (oldest === undefined || !this.#isEvictable(oldest)) return false
      this.#minKnownApplied = Math.max(this.#minKnownApplied, oldest.usedIndex)
      for (const [name, one] of this.#sessions) if (one === oldest) this.#sessions.delete(name)
    }
  }

  #remember({ session: id, seq }: TransactionId, result: Result): boolean {
    const minKnownApplied = this.#currentMinKnownApplied
    if (!this.#sessions.has(id)) {
      if (!this.#evictForSpace()) return false
    }
    const session = this.#use(id, minKnownApplied)
    const isKept = session.results.some(([other]) => other === seq)
    if (seq > session.acked && !isKept) session.results.push([seq, result])
    return true
  }

  /** Calls `run` on a temporary copy of the keys. */
  #dryRun<T>(run: (change: (operation: DataOperation) => KeyResult) => T): T {
    const before = this.#keys
    this.#keys = new Map(before)
    this.#isDryRun = true
    const fresh = run((operation) => this.#change(operation))
    this.#isDryRun = false
    this.#keys = before
    return fresh
  }

  /** Overwriting an expired key takes a second counter value. */
  #countExpiry(keys: readonly Uint8Array[]): void {
    const isExpired = (key: Uint8Array): boolean =>
      this.#keys.has(hex(key)) && this.#readAt(key, this.#time) === undefined
    if (keys.some(isExpired)) this.#counter++
  }

  #run({ session, seq, operation }: Command): Result | 'blocked' {
    const at = { index: this.#index, time: this.#time }
    const ran = this.transactions.run({ session, seq }, operation, at)
    if (ran !== undefined) return ran
    if (operation.type === 'tick') return { type: 'done' }
    if (operation.type === 'register-node') {
      return {
        type: 'refused',
        reason: 'wrong_group: only the system group knows the nodes'
      }
    }
    if (operation.type === 'claim') return this.#runIdempotent(operation.idempotency, undefined)
    if (operation.type === 'once')
      return this.#runIdempotent(operation.idempotency, operation.operation)
    if (!isDataOperation(operation)) throw new Error(`the model lacks ${operation.type}`)
    return this.#change(operation)
  }

  /** Without `operation`, the key is only claimed. */
  #runIdempotent(
    { key, digest, notAfter }: IdempotentRequest,
    operation: DataOperation | undefined
  ): Result {
    const name = hex(key)
    const held = this.#idempotencyKeys.get(name)
    const known = held === undefined || this.#time > held.until ? undefined : held
    if (known !== undefined && known.digest !== hex(digest)) {
      return { type: 'not-run', why: 'reused' }
    }
    const isNew = known === undefined || (operation !== undefined && known.result === undefined)
    const isAhead = notAfter - this.#time > this.#limits.aheadMsMax
    if (isNew && this.#time > notAfter) return { type: 'not-run', why: 'late' }
    if ((isNew || operation === undefined) && isAhead) return { type: 'not-run', why: 'early' }
    const ran = operation === undefined || !isNew ? known?.result : this.#change(operation)
    const least = known?.until ?? 0
    const until = isAhead ? least : Math.max(least, notAfter + this.#limits.retentionMs)
    this.#idempotencyKeys.set(name, { digest: hex(digest), until, result: ran })
    return operation === undefined ? { type: 'done' } : (ran as Result)
  }

  #change(operation: DataOperation): KeyResult {
    const current = this.read(operation.key)
    const revision = current?.revision ?? 0
    if ('ifRevision' in operation && operation.ifRevision !== revision) {
      return { type: 'conflict', revision }
    }
    const name = hex(operation.key)
    // A transaction has already counted the expiry before its dry run.
    if (['put', 'increment'].includes(operation.type) && !this.#isDryRun) {
      this.#countExpiry([operation.key])
    }
    const fresh = { revision: this.#counter, created: current?.created ?? this.#counter }
    if (operation.type === 'delete') {
      this.#keys.delete(name)
      return current === undefined
        ? { type: 'absent' }
        : { type: 'deleted', revision: this.#counter }
    }
    if (operation.type === 'put') {
      const { value, ttlMs } = operation
      const expiry = ttlMs === undefined ? {} : { expiresAt: this.#time + ttlMs }
      this.#keys.set(name, { value, ...fresh, ...expiry })
      return { type: 'written', revision: this.#counter }
    }
    if (operation.type === 'touch') {
      if (current === undefined) return { type: 'absent' }
      const expiry =
        operation.ttlMs === undefined ? {} : { expiresAt: this.#time + operation.ttlMs }
      this.#keys.set(name, { value: current.value, ...fresh, ...expiry })
      return { type: 'written', revision: this.#counter }
    }
    const text = new TextDecoder().decode(current?.value ?? Uint8Array.of(0x30))
    if (String(Number(text)) !== text || !Number.isSafeInteger(Number(text))) {
      return { type: 'not-a-number' }
    }
    const sum = Number(text) + operation.by
    const value = new TextEncoder().encode(String(sum))
    const { ttlMs, min = sum, max = sum } = operation
    const isNew = current === undefined && ttlMs !== undefined
    const expiresAt = isNew ? this.#time + ttlMs : current?.expiresAt
    const left = expiresAt === undefined ? {} : { expiresInMs: expiresAt - this.#time }
    if (sum < min || sum > max)
      return { type: 'out-of-bounds', value: Number(text), ...(isNew ? {} : left) }
    this.#keys.set(name, { value, ...fresh, ...(expiresAt === undefined ? {} : { expiresAt }) })
    return { type: 'counted', value: sum, revision: this.#counter, ...left }
  }
}
