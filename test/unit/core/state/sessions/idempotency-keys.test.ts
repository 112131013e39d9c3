import { expect, test } from 'vitest'
import { Malformed, utf8 } from '../../../../../src/base/protocol/bytes.ts'
import { encodeCommand, type Operation } from '../../../../../src/base/protocol/commands/command.ts'
import type { IdempotentRequest } from '../../../../../src/base/protocol/commands/idempotency.ts'
import type { Result } from '../../../../../src/base/protocol/commands/result.ts'
import type { DataOperation } from '../../../../../src/base/protocol/keys/operation.ts'
import { encodeBody } from '../../../../../src/core/state/log/log-entry.ts'
import { IntegrityCheck } from '../../../../../src/core/state/saved-state/integrity-check.ts'
import { loadSavedState, NO_ROWS } from '../../../../../src/core/state/saved-state/meta.ts'
import {
  IDEMPOTENCY_LIMITS,
  type IdempotencyLimits
} from '../../../../../src/core/state/sessions/idempotency-keys.ts'
import { StateMachine } from '../../../../../src/core/state/state-machine.ts'
import { MapTable, SESSION } from '../../../../support/state/fixture.ts'

const START = 1_000_000
const MINUTE = 60_000

class Fixture {
  table = new MapTable()
  machine: StateMachine
  time = START
  readonly #limits: Partial<IdempotencyLimits>
  #seq = 0

  constructor(limits: Partial<IdempotencyLimits> = {}) {
    this.#limits = limits
    this.machine = this.#open()
  }

  #open(): StateMachine {
    const saved = loadSavedState(this.table.get(Uint8Array.of(0x6d)), {
      ...NO_ROWS,
      sessions: [...this.#sessions()]
    })
    return new StateMachine({ group: 1, table: this.table, limits: this.#limits }, saved)
  }

  *#sessions(): Iterable<readonly [Uint8Array, Uint8Array]> {
    for (const record of this.table.records.values()) if (record[0][0] === 0x73) yield record
  }

  restart(): void {
    const before = this.machine.digest()
    this.machine.prepareFlush()
    this.table = this.table.copy()
    this.machine = this.#open()
    expect(this.machine.digest()).toBe(before)
  }

  run(...operations: readonly Operation[]): Result[] {
    const { index } = this.machine.applied
    const commands = operations.map((operation) => {
      const seq = ++this.#seq
      return encodeCommand({ session: SESSION, seq, ackedUpTo: 0, knownApplied: index, operation })
    })
    const answers = this.machine.apply(index + 1, 1, encodeBody(this.time, commands))
    return answers.map((answer) => {
      if (answer.type !== 'result') throw new Error(answer.type)
      return answer.result
    })
  }

  /** Increments `n` under the idempotency key `key`. `digest` identifies the request. */
  count(key: string, digest = 1, ttlMs = MINUTE): Result | undefined {
    return this.run(this.counting(key, digest, ttlMs))[0]
  }

  counting(key: string, digest = 1, ttlMs = MINUTE): Operation {
    const operation: DataOperation = { type: 'increment', key: utf8('n'), by: 1 }
    return { type: 'once', idempotency: this.idempotency(key, digest, ttlMs), operation }
  }

  claim(key: string, digest = 1, ttlMs = MINUTE): Result | undefined {
    return this.run({ type: 'claim', idempotency: this.idempotency(key, digest, ttlMs) })[0]
  }

  idempotency(key: string, digest: number, ttlMs: number): IdempotentRequest {
    const notAfter = this.time + ttlMs
    return { key: utf8(key), digest: new Uint8Array(32).fill(digest), notAfter }
  }

  get n(): string | undefined {
    const record = this.machine.read(utf8('n'))
    return record === undefined ? undefined : new TextDecoder().decode(record.value)
  }
}

const REUSED = { type: 'not-run', why: 'reused' }
const LATE = { type: 'not-run', why: 'late' }
const FULL = { type: 'not-run', why: 'full' }

test('a retry gets the first result without running, also after a restart', () => {
  const fixture = new Fixture()
  const first = fixture.count('a')
  expect(first).toEqual({ type: 'counted', value: 1, revision: 1 })
  fixture.time += 5 * MINUTE
  expect(fixture.count('a')).toEqual(first)
  fixture.restart()
  expect(fixture.count('a')).toEqual(first)
  expect(fixture.count('b')).toMatchObject({ type: 'counted', value: 2 })
  expect(fixture.n).toBe('2')
})

test('a failed condition is stored like any other result', () => {
  const fixture = new Fixture()
  const create = (key: string): Operation => ({
    type: 'once',
    idempotency: fixture.idempotency(key, 1, MINUTE),
    operation: { type: 'put', key: utf8('n'), value: utf8('x'), ifRevision: 0 }
  })
  expect(fixture.run(create('a'), create('b'), create('a'), create('b'))).toEqual([
    { type: 'written', revision: 1 },
    { type: 'conflict', revision: 1 },
    { type: 'written', revision: 1 },
    { type: 'conflict', revision: 1 }
  ])
  fixture.run({ type: 'delete', key: utf8('n') })
  expect(fixture.run(create('b'))).toEqual([{ type: 'conflict', revision: 1 }])
})

test('a different request is refused and does not extend the retention', () => {
  const fixture = new Fixture()
  fixture.count('a')
  expect(fixture.count('a', 2)).toEqual(REUSED)
  expect(fixture.claim('a', 2)).toEqual(REUSED)
  fixture.time += 12 * MINUTE
  expect(fixture.count('a', 2)).toEqual(REUSED)
  fixture.time += 1
  expect(fixture.count('a', 2)).toMatchObject({ type: 'counted', value: 2 })
})

test('a claim reserves the key without running the request', () => {
  const fixture = new Fixture()
  expect(fixture.claim('a')).toEqual({ type: 'done' })
  expect(fixture.claim('a')).toEqual({ type: 'done' })
  expect(fixture.claim('a', 2)).toEqual(REUSED)
  expect(fixture.count('a', 2)).toEqual(REUSED)
  expect(fixture.n).toBeUndefined()
  const first = fixture.count('a')
  expect(first).toMatchObject({ type: 'counted', value: 1 })
  expect(fixture.claim('a')).toEqual({ type: 'done' })
  expect(fixture.count('a')).toEqual(first)
  expect(fixture.machine.idempotencyKeys.count).toBe(1)
})

test('each retry extends the retention', () => {
  const fixture = new Fixture()
  const first = fixture.count('a')
  for (let i = 0; i < 5; i++) {
    fixture.time += 12 * MINUTE
    expect(fixture.count('a')).toEqual(first)
  }
  fixture.time += 12 * MINUTE + 1
  expect(fixture.count('a')).toMatchObject({ type: 'counted', value: 2 })
})

test('a late request never runs, but still gets a stored result', () => {
  const fixture = new Fixture()
  const late = fixture.counting('a')
  const other = fixture.counting('b')
  const first = fixture.run(late)
  fixture.time += MINUTE
  expect(fixture.run(other)).toMatchObject([{ type: 'counted', value: 2 }])
  fixture.time += 1
  expect(
    fixture.run(fixture.counting('c', 1, -1), {
      type: 'claim',
      idempotency: fixture.idempotency('c', 1, -1)
    })
  ).toEqual([LATE, LATE])
  expect(fixture.run(late)).toEqual(first)
  fixture.time += 30 * MINUTE
  expect(fixture.run(late, other)).toEqual([LATE, LATE])
  expect(fixture.n).toBe('2')
})

test('a claim does not let a request run after notAfter', () => {
  const fixture = new Fixture()
  fixture.claim('a')
  expect(fixture.count('a', 1, -1)).toEqual(LATE)
  expect(fixture.n).toBeUndefined()
})

test('a notAfter too far ahead is refused and does not extend retention', () => {
  const fixture = new Fixture()
  const { aheadMsMax } = IDEMPOTENCY_LIMITS
  expect(fixture.count('a', 1, aheadMsMax + 1)).toEqual({ type: 'not-run', why: 'early' })
  expect(fixture.claim('a', 1, aheadMsMax + 1)).toEqual({ type: 'not-run', why: 'early' })
  const first = fixture.count('a', 1, aheadMsMax)
  expect(fixture.count('a', 1, 2 ** 50)).toEqual(first)
  expect(fixture.claim('a', 1, 2 ** 50)).toEqual({ type: 'not-run', why: 'early' })
  fixture.time += aheadMsMax + 11 * MINUTE + 1
  expect(fixture.count('a')).toMatchObject({ type: 'counted', value: 2 })
})

test('at the limit, new keys are refused and known keys are answered', () => {
  const fixture = new Fixture({ idempotencyKeysMax: 3 })
  const first = fixture.count('a')
  fixture.claim('b')
  fixture.count('c')
  expect([fixture.count('d'), fixture.claim('d')]).toEqual([FULL, FULL])
  expect(fixture.count('a')).toEqual(first)
  expect(fixture.count('b')).toMatchObject({ type: 'counted' })
  fixture.time += 12 * MINUTE + 1
  fixture.run({ type: 'tick' })
  expect(fixture.machine.idempotencyKeys.count).toBe(0)
  expect(fixture.count('d')).toMatchObject({ type: 'counted' })
})

test('expired keys are evicted gradually and leave no rows', () => {
  const fixture = new Fixture()
  const rowCount = (): number =>
    [...fixture.table.records.keys()].filter((at) => /^(69|71.)/.test(at)).length
  fixture.run(...Array.from({ length: 100 }, (_, i) => fixture.counting(`k${i}`)))
  fixture.time += 6 * MINUTE
  fixture.run(fixture.counting('k0'), fixture.counting('k50'))
  expect(rowCount()).toBe(200)
  fixture.time += 6 * MINUTE + 1
  const counts = [fixture.machine.idempotencyKeys.count]
  for (let i = 0; i < 20; i++) {
    fixture.run({ type: 'tick' })
    if (i % 5 === 0) fixture.restart()
    counts.push(fixture.machine.idempotencyKeys.count)
  }
  expect(counts[1]).toBeGreaterThan(80)
  expect(counts.at(-1)).toBe(2)
  fixture.time += 6 * MINUTE + 1
  fixture.run({ type: 'tick' })
  expect(fixture.machine.idempotencyKeys.count).toBe(0)
  expect(rowCount()).toBe(0)
})

test('a burst of new keys evicts enough expired ones', () => {
  const fixture = new Fixture({ idempotencyKeysMax: 500 })
  fixture.run(...Array.from({ length: 500 }, (_, i) => fixture.counting(`old${i}`)))
  fixture.time += 12 * MINUTE + 1
  const results = fixture.run(...Array.from({ length: 500 }, (_, i) => fixture.counting(`new${i}`)))
  expect(results.filter(({ type }) => type !== 'counted')).toEqual([])
  expect(fixture.machine.idempotencyKeys.count).toBeLessThanOrEqual(500)
})

test('an expired key can be reused before it is evicted', () => {
  const fixture = new Fixture()
  fixture.run(...Array.from({ length: 40 }, (_, i) => fixture.counting(`k${i}`)))
  fixture.time += 12 * MINUTE + 1
  expect(fixture.count('k39', 2)).toMatchObject({ type: 'counted', value: 41 })
  for (let i = 0; i < 10; i++) fixture.run({ type: 'tick' })
  expect(fixture.machine.idempotencyKeys.count).toBe(1)
  expect(fixture.count('k39', 2)).toMatchObject({ type: 'counted', value: 41 })
})

test('the integrity check detects a missing or corrupted record', () => {
  const fixture = new Fixture()
  fixture.run(fixture.counting('a'), fixture.counting('b'))
  fixture.machine.prepareFlush()
  const whole = [...fixture.table.records.values()]
  const add = (records: typeof whole): IntegrityCheck => {
    const check = new IntegrityCheck()
    for (const [at, record] of records) check.add(at, record)
    return check
  }
  expect(add(whole).finish().counter).toBe(2)
  for (const [i, [at, record]] of whole.entries()) {
    if (at[0] !== 0x69 && at[0] !== 0x71) continue
    expect(() => add(whole.toSpliced(i, 1)).finish()).toThrow(Malformed)
    const flipped = record.slice()
    flipped[0] = (flipped[0] as number) ^ 1
    expect(() => add(whole.toSpliced(i, 1, [at, flipped])).finish()).toThrow(Malformed)
  }
})

test('the system group refuses idempotency keys', () => {
  const table = new MapTable()
  const machine = new StateMachine({ group: 0, table }, loadSavedState(undefined, NO_ROWS))
  const fixture = new Fixture()
  const operation = fixture.counting('a')
  const command = { session: SESSION, seq: 1, ackedUpTo: 0, knownApplied: 0, operation }
  const body = encodeBody(START, [encodeCommand(command)])
  expect(machine.apply(1, 1, body)).toMatchObject([{ result: { type: 'refused' } }])
  expect(machine.idempotencyKeys.count).toBe(0)
})
