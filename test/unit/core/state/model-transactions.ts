import type { Command, Operation } from '../../../../src/base/protocol/commands/command.ts'
import type {
  AbortReason,
  KeyResult,
  Result,
  Vote
} from '../../../../src/base/protocol/commands/result.ts'
import type {
  Check,
  TransactionId,
  Work
} from '../../../../src/base/protocol/commit/transaction.ts'
import { hex } from '../../../../src/base/protocol/ids.ts'
import type { DataOperation } from '../../../../src/base/protocol/keys/operation.ts'
import type { KeyRecord } from '../../../../src/base/protocol/keys/record.ts'
import type { ApplyResult } from '../../../../src/core/state/state-machine.ts'

/** Omits the identity of the blocker, which is not part of the state. */
export type ModelAnswer =
  Exclude<ApplyResult, { readonly type: 'blocked' }> | { readonly type: 'blocked' }

interface ModelDeps {
  read(key: Uint8Array): KeyRecord | undefined
  dryRun<T>(run: (change: (operation: DataOperation) => KeyResult) => T): T
  /** Also returns expired records. */
  stored(key: Uint8Array): KeyRecord | undefined
  /** Takes an extra counter value if any of these keys has expired. */
  countExpiry(keys: readonly Uint8Array[]): void
  set(key: Uint8Array, record: KeyRecord | undefined): void
  remember(id: TransactionId, result: Result): boolean
  storedResult(id: TransactionId): Result | undefined
  acked(id: TransactionId): number
  minKnownApplied(id: TransactionId): number
  readIgnoringHolds(key: Uint8Array): KeyRecord | undefined
}

interface Write {
  readonly key: Uint8Array
  readonly next: KeyRecord | undefined
}

interface ModelPart {
  readonly id: TransactionId
  readonly vote: Vote
  readonly time: number
  readonly reads: readonly Uint8Array[]
  readonly writes: readonly Write[]
}

interface LogPosition {
  readonly index: number
  readonly time: number
}

type Planned = Pick<ModelPart, 'reads' | 'writes'> & { readonly results: readonly KeyResult[] }

const GROUP = 1
const nameOf = ({ session, seq }: TransactionId): string => `${session} ${seq}`

/** A reference model of transactions in one partition, using linear search instead of indexes. */
export class ModelTransactions {
  readonly #deps: ModelDeps
  readonly parts = new Map<string, ModelPart>()
  readonly records = new Map<string, { id: TransactionId; state: Result }>()

  constructor(deps: ModelDeps) {
    this.#deps = deps
  }

  holds(session: string): boolean {
    return [...this.parts.values(), ...this.records.values()].some((one) => {
      return one.id.session === session
    })
  }

  /** Since when a key is held: it does not expire in the meantime. */
  heldSince(key: Uint8Array): number {
    const holders = [...this.parts.values()].filter(({ reads, writes }) => {
      return [...reads, ...writes.map((write) => write.key)].some((one) => hex(one) === hex(key))
    })
    return Math.min(...holders.map(({ time }) => time))
  }

  /** Returns undefined if the command is not a decision. */
  decide({ session, seq, operation }: Command): Result | undefined {
    const id = { session, seq }
    const record = this.records.get(nameOf(id))
    switch (operation.type) {
      case 'commit': {
        const part = this.parts.get(nameOf(id))
        if (record?.state.type !== 'pending' || operation.term !== 1 || part === undefined) {
          return this.#known(id)
        }
        record.state = { type: 'ended', committed: true }
        this.#end(id, true)
        const result: Result = { type: 'transacted', votes: [part.vote, ...operation.votes] }
        this.#deps.remember(id, result)
        return result
      }
      case 'abort': {
        const aborted: Result = { type: 'ended', committed: false }
        if (record?.state.type === 'pending') {
          record.state = aborted
          this.#end(id, false)
          this.#deps.remember(id, { type: 'aborted', why: operation.why })
          return aborted
        }
        const known = this.#known(id)
        if (known.type !== 'gone' || this.#deps.acked(id) >= seq) return known
        if (operation.knownApplied < this.#deps.minKnownApplied(id)) return known
        if (this.#deps.remember(id, { type: 'aborted', why: operation.why })) return aborted
        return { type: 'refused', reason: 'overloaded: the table of sessions is full' }
      }
      case 'resolve': {
        this.#end(id, operation.committed)
        const decision: Result = { type: 'ended', committed: operation.committed }
        this.#deps.remember(id, decision)
        return decision
      }
      case 'forget':
        for (const one of operation.transactions) {
          if (this.records.get(nameOf(one))?.state.type !== 'pending') {
            this.records.delete(nameOf(one))
          }
        }
        return { type: 'done' }
      default:
        return undefined
    }
  }

  /** Returns undefined if transactions do not affect the operation. */
  run(id: TransactionId, operation: Operation, at: LogPosition): Result | 'blocked' | undefined {
    switch (operation.type) {
      case 'put':
      case 'delete':
      case 'increment':
      case 'touch':
        return this.#isLocked(operation.key) ? 'blocked' : undefined
      case 'once':
        return this.#isLocked(operation.operation.key) ? 'blocked' : undefined
      case 'transact': {
        const [part] = operation.parts
        if (part?.group !== GROUP || operation.parts.length > 1) {
          const reason = 'wrong_group: a transaction of other groups, or of several'
          return { type: 'refused', reason }
        }
        const planned = this.#plan(part)
        if (planned === 'blocked') return planned
        if (isAbort(planned)) return { type: 'aborted', why: planned }
        for (const { key, next } of planned.writes) this.#deps.set(key, next)
        return { type: 'transacted', votes: [voteOf(planned, at.index)] }
      }
      case 'create':
        return this.#create(id, operation.work, at)
      case 'prepare': {
        const part = this.parts.get(nameOf(id))
        if (part !== undefined) return { type: 'prepared', vote: part.vote }
        return this.#prepare(id, operation.work, at)
      }
      default:
        return undefined
    }
  }

  #create(id: TransactionId, work: Work, at: LogPosition): Result {
    const record = this.records.get(nameOf(id))
    const part = this.parts.get(nameOf(id))
    if (record === undefined) {
      const prepared = this.#prepare(id, work, at)
      if (prepared.type === 'prepared') {
        this.records.set(nameOf(id), { id, state: { type: 'pending' } })
      }
      return prepared
    }
    const isMine = record.state.type === 'pending' && part !== undefined
    return isMine ? { type: 'prepared', vote: part.vote } : this.#known(id)
  }

  #prepare(id: TransactionId, work: Work, at: LogPosition): Result {
    const planned = this.#plan(work)
    if (isAbort(planned)) return { type: 'aborted', why: planned }
    const vote = voteOf(planned, at.index)
    const { reads, writes } = planned
    this.parts.set(nameOf(id), { id, vote, time: at.time, reads, writes })
    return { type: 'prepared', vote }
  }

  #known(id: TransactionId): Result {
    return this.#deps.storedResult(id) ?? this.records.get(nameOf(id))?.state ?? { type: 'gone' }
  }

  #end(id: TransactionId, committed: boolean): void {
    const part = this.parts.get(nameOf(id))
    this.parts.delete(nameOf(id))
    if (committed) for (const { key, next } of part?.writes ?? []) this.#deps.set(key, next)
  }

  #plan({ checks: all, writes }: Work): Planned | AbortReason {
    const checks = all.filter((check) => check.type !== 'range')
    const isForeign = checks.some(({ key }) => {
      // A check must wait if only a hold keeps its key from expiring.
      const isLate = this.#deps.read(key) !== undefined && !this.#deps.readIgnoringHolds(key)
      return this.#isWritten(key) || isLate
    })
    if (isForeign || writes.some(({ key }) => this.#isLocked(key))) return 'blocked'
    if (!checks.every((check) => this.#isTrue(check))) return 'moved'
    this.#deps.countExpiry(writes.map(({ key }) => key))
    return this.#deps.dryRun((change) => {
      const results: KeyResult[] = []
      for (const write of writes) {
        const result = change(write)
        if (result.type === 'not-a-number') return 'not_a_number'
        if (result.type === 'out-of-bounds')
          return { ...result, group: GROUP, index: results.length }
        if (result.type === 'absent' && write.type === 'touch') return 'absent'
        results.push(result)
      }
      const written = new Map(writes.map(({ key }) => [hex(key), key]))
      return {
        results,
        reads: checks.map(({ key }) => key).filter((key) => !written.has(hex(key))),
        writes: [...written.values()].map((key) => ({ key, next: this.#deps.stored(key) }))
      }
    })
  }

  #isTrue(check: Check): boolean {
    if (check.type === 'lock') throw new Error('the model does not support locks')
    const record = this.#deps.read(check.key)
    if (check.type === 'exists') return (record !== undefined) === check.exists
    if (check.type === 'revision') return (record?.revision ?? 0) === check.revision
    return record !== undefined && hex(record.value) === hex(check.value)
  }

  #isWritten(key: Uint8Array): boolean {
    return [...this.parts.values()].some(({ writes }) => {
      return writes.some((write) => hex(write.key) === hex(key))
    })
  }

  #isLocked(key: Uint8Array): boolean {
    const isRead = [...this.parts.values()].some(({ reads }) => {
      return reads.some((read) => hex(read) === hex(key))
    })
    return isRead || this.#isWritten(key)
  }
}

function isAbort(planned: Planned | AbortReason): planned is AbortReason {
  return typeof planned === 'string' || 'index' in planned
}

function voteOf({ results }: Planned, applied: number): Vote {
  return { group: GROUP, applied, results }
}
