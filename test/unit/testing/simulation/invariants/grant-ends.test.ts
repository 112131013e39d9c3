import { describe, expect, test } from 'vitest'
import { utf8 } from '../../../../../src/base/protocol/bytes.ts'
import { encodeCommand, type Operation } from '../../../../../src/base/protocol/commands/command.ts'
import { encodeBody } from '../../../../../src/core/state/log/log-entry.ts'
import type { ApplyResult } from '../../../../../src/core/state/state-machine.ts'
import { LockInvariants } from '../../../../support/simulation/invariants/locks.ts'
import { TransactionInvariants } from '../../../../support/simulation/invariants/transactions.ts'
import {
  A,
  add,
  exists,
  PartitionFixture,
  put,
  transact,
  workOf
} from '../../../../support/state/partition-fixture.ts'

// Goal: the invariants know which command of an entry ends a grant. Method: the real state machine
// applies the commands in one order, and the invariants are told another.

const LOCK = { isInternal: false, key: utf8('k') } as const
const TOKEN = 2
const FENCE = { type: 'lock', ...LOCK, token: TOKEN } as const
const RELEASE: Operation = { type: 'release', ...LOCK, token: TOKEN }
const expire = (renewals: number): Operation => {
  return { type: 'expire', entries: [{ ...LOCK, number: TOKEN, renewals }] }
}
const ifLeased = (isPresent: boolean) => transact(workOf([put('x', '')], [exists('k', isPresent)]))
const fenced = transact(workOf([put('x', '')], [FENCE]))

/** Begins with the key `k` leased to a grant. */
class Fixture {
  readonly #machine = new PartitionFixture().machine
  readonly #transactions = new TransactionInvariants()
  readonly #locks = new LockInvariants()
  readonly #seqs = new Map<Operation, number>()

  constructor() {
    this.apply([{ type: 'acquire', ...LOCK, shared: false, wait: false, ttlMs: 1_000, owner: '' }])
    this.apply([transact(workOf([put('k', '1')], [{ ...FENCE, leasedKey: LOCK.key }]))])
  }

  /** Applies one entry. An operation that occurs twice is a duplicate of one command. */
  apply(operations: readonly Operation[], reported = operations): void {
    const state = this.#machine
    const index = state.applied.index + 1
    const actual = state.apply(index, 1, this.#encode(operations))
    const results = reported.map((one) => actual[operations.indexOf(one)] as ApplyResult)
    const entry = { index, term: 1, kind: 'command', data: this.#encode(reported) } as const
    this.#transactions.onExecuted(1, entry, { touched: [state], results, isIntact: true })
    this.#locks.onExecuted({ group: 1, state }, entry, results)
  }

  #encode(operations: readonly Operation[]): Uint8Array {
    const commands = operations.map((operation) => {
      const seq = this.#seqs.get(operation) ?? this.#seqs.size + 1
      this.#seqs.set(operation, seq)
      return encodeCommand({ session: A, seq, ackedUpTo: 0, knownApplied: 0, operation })
    })
    return encodeBody(1_000, commands)
  }
}

describe.each([RELEASE, expire(0)])('in the entry of a $type', (end) => {
  const swapped = (first: Operation, second: Operation) => (): void =>
    new Fixture().apply([first, second], [second, first])

  test('accepts conditions and fences in their order, and their duplicates', () => {
    const commands = [expire(1), ifLeased(true), fenced, end, fenced, ifLeased(false), add('k')]
    const fixture = new Fixture()
    fixture.apply(commands)
    fixture.apply([ifLeased(true)])
  })

  test('detects a condition that misses the key before', () => {
    expect(swapped(end, ifLeased(false))).toThrow('a condition fails: k has revision 3')
  })

  test('detects a condition that finds the key afterwards', () => {
    expect(swapped(ifLeased(true), end)).toThrow('a condition fails: k has revision 0')
  })

  test('detects a fence that holds afterwards', () => {
    expect(swapped(fenced, end)).toThrow('a fence accepted the stale token 2')
  })
})
