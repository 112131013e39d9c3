import { expect } from 'vitest'
import { utf8, utf8Text } from '../../../src/base/protocol/bytes.ts'
import {
  type Command,
  encodeCommand,
  type Operation
} from '../../../src/base/protocol/commands/command.ts'
import { isYes } from '../../../src/base/protocol/commands/result.ts'
import type {
  Check,
  TransactionOperation,
  Work
} from '../../../src/base/protocol/commit/transaction.ts'
import type { DataOperation } from '../../../src/base/protocol/keys/operation.ts'
import { encodeBody } from '../../../src/core/state/log/log-entry.ts'
import { LogState } from '../../../src/core/state/log-state.ts'
import { loadSavedState, NO_ROWS } from '../../../src/core/state/saved-state/meta.ts'
import { type ApplyResult, StateMachine } from '../../../src/core/state/state-machine.ts'
import { MapTable } from './fixture.ts'
import { prepareRound } from './rounds.ts'

export const [A, B, C] = ['a', 'b', 'c'].map((name) => name.repeat(32)) as [string, string, string]
export const LIMITS = {
  sessionsMax: 2,
  sessionResultsMax: 40,
  sessionKeysMax: 1_000,
  resultsMax: 60,
  indexWindow: 10,
  unusedMsMin: 100,
  entriesPerLockMax: 4,
  lockEntriesMax: 6,
  freeLocksMax: 2
}

export const put = (key: string, text: string, ttlMs?: number): DataOperation => {
  const ttl = ttlMs === undefined ? {} : { ttlMs }
  return { type: 'put', key: utf8(key), value: utf8(text), ...ttl }
}
export const add = (key: string, by = 1): DataOperation => ({
  type: 'increment',
  key: utf8(key),
  by
})
export const drop = (key: string): DataOperation => ({ type: 'delete', key: utf8(key) })
export const touch = (key: string): DataOperation => ({ type: 'touch', key: utf8(key) })
export const revision = (key: string, is: number): Check => {
  return { type: 'revision', key: utf8(key), revision: is }
}
export const exists = (key: string, is: boolean): Check => {
  return { type: 'exists', key: utf8(key), exists: is }
}
export const workOf = (writes: readonly DataOperation[], checks: readonly Check[] = []): Work => {
  return { checks, writes }
}
/** Prepares a chain, to which PartitionFixture gives the id of the command. */
export const prepare = (work: Work): Operation => prepareRound(1, work, 2)
export const transact = (work: Work): Operation => {
  return { type: 'transact', parts: [{ group: 1, knownApplied: 0, ...work }] }
}
export const ABORT: TransactionOperation = { type: 'abort', why: 'ended', knownApplied: 0 }
export const resolve = (committed: boolean): TransactionOperation => ({
  type: 'resolve',
  committed
})
export const forget = (seq: number): TransactionOperation => {
  return { type: 'forget', transactions: [{ session: A, seq }] }
}
export const ended = (committed: boolean) => ({ type: 'ended', committed })
/** The steps of version 6, which only old logs contain. */
export const OLD = {
  create: (work: Work): Operation => ({ type: 'create', others: [2], work }),
  prepare: (work: Work): Operation => ({ type: 'prepare', anchor: 2, anchorKnownApplied: 0, work }),
  commit: { type: 'commit', term: 1, votes: [] }
} as const
export const aborted = (why: string) => ({ type: 'aborted', why })

export class PartitionFixture {
  readonly table = new MapTable()
  machine: StateMachine
  time = 1_000
  clusterVersion = 1

  constructor() {
    this.machine = this.#open()
  }

  /** Applies the command in its own entry. */
  run(seq: number, operation: Operation, more: Partial<Command> = {}): ApplyResult {
    const index = this.machine.applied.index + 1
    const numbers = { session: A, seq, ackedUpTo: 0, knownApplied: index - 1 }
    const own =
      operation.type === 'prepare-round'
        ? { ...operation, chains: operation.chains.map((chain) => ({ ...chain, seq })) }
        : operation
    const bytes = encodeCommand({ ...numbers, operation: own, ...more })
    const data = encodeBody(this.time, [bytes], this.clusterVersion)
    const entry = { index, term: 1, kind: 'command', data } as const
    return new LogState(this.machine).apply(entry, () => undefined).results[0] as ApplyResult
  }

  /** Like `run`, but unwraps the result, and the ballot of a PREPARE. */
  result(seq: number, operation: Operation, more: Partial<Command> = {}): unknown {
    const answer = this.run(seq, operation, more)
    if (answer.type !== 'result') return answer
    if (answer.result.type !== 'voted') return answer.result
    const [ballot] = answer.result.ballots
    return isYes(ballot) ? { type: 'prepared', vote: ballot[0] } : { type: 'aborted', why: ballot }
  }

  text(key: string): string | undefined {
    const record = this.machine.read(utf8(key))
    return record === undefined ? undefined : utf8Text(record.value)
  }

  get left(): readonly [parts: number, records: number] {
    const { parts, records } = this.machine.transactions.counts
    return [parts, records]
  }

  outcome(seq: number): unknown {
    return this.machine.transactions.outcome({ session: A, seq })
  }

  restart(): void {
    const digest = this.machine.digest()
    this.machine.prepareFlush()
    this.machine = this.#open()
    expect(this.machine.digest()).toBe(digest)
  }

  skip(entries: number): void {
    for (let i = 0; i < entries; i++) this.machine.skip(this.machine.applied.index + 1, 1)
  }

  #open(): StateMachine {
    const isNew = this.table.records.size === 0
    const saved = isNew ? loadSavedState(undefined, NO_ROWS) : this.table.saved(true)
    return new StateMachine({ group: 1, table: this.table, limits: LIMITS }, saved)
  }
}
