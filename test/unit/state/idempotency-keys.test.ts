import { expect, test } from 'vitest'
import { Malformed, utf8 } from '../../../src/protocol/bytes.ts'
import { encodeCommand, type Operation } from '../../../src/protocol/command.ts'
import type { IdempotentRequest } from '../../../src/protocol/idempotency.ts'
import type { DataOperation } from '../../../src/protocol/key-operation.ts'
import type { Result } from '../../../src/protocol/result.ts'
import { IDEMPOTENCY_LIMITS, type IdempotencyLimits } from '../../../src/state/idempotency-keys.ts'
import { IntegrityCheck } from '../../../src/state/integrity-check.ts'
import { encodeBody } from '../../../src/state/log-entry.ts'
import { loadSavedState, NO_ROWS } from '../../../src/state/meta.ts'
import { StateMachine } from '../../../src/state/state-machine.ts'
import { MapTable, SESSION } from './fixture.ts'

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
  const on = new Fixture()
  const first = on.count('a')
  expect(first).toEqual({ type: 'counted', value: 1, revision: 1 })
  on.time += 5 * MINUTE
  expect(on.count('a')).toEqual(first)
  on.restart()
  expect(on.count('a')).toEqual(first)
  expect(on.count('b')).toMatchObject({ type: 'counted', value: 2 })
  expect(on.n).toBe('2')
})

test('a failed condition is stored like any other result', () => {
  const on = new Fixture()
  const create = (key: string): Operation => ({
    type: 'once',
    idempotency: on.idempotency(key, 1, MINUTE),
    operation: { type: 'put', key: utf8('n'), value: utf8('x'), ifRevision: 0 }
  })
  expect(on.run(create('a'), create('b'), create('a'), create('b'))).toEqual([
    { type: 'written', revision: 1 },
    { type: 'conflict', revision: 1 },
    { type: 'written', revision: 1 },
    { type: 'conflict', revision: 1 }
  ])
  on.run({ type: 'delete', key: utf8('n') })
  expect(on.run(create('b'))).toEqual([{ type: 'conflict', revision: 1 }])
})

test('a different request is refused and does not extend the retention', () => {
  const on = new Fixture()
  on.count('a')
  expect(on.count('a', 2)).toEqual(REUSED)
  expect(on.claim('a', 2)).toEqual(REUSED)
  on.time += 12 * MINUTE
  expect(on.count('a', 2)).toEqual(REUSED)
  on.time += 1
  expect(on.count('a', 2)).toMatchObject({ type: 'counted', value: 2 })
})

test('a claim reserves the key without running the request', () => {
  const on = new Fixture()
  expect(on.claim('a')).toEqual({ type: 'done' })
  expect(on.claim('a')).toEqual({ type: 'done' })
  expect(on.claim('a', 2)).toEqual(REUSED)
  expect(on.count('a', 2)).toEqual(REUSED)
  expect(on.n).toBeUndefined()
  const first = on.count('a')
  expect(first).toMatchObject({ type: 'counted', value: 1 })
  expect(on.claim('a')).toEqual({ type: 'done' })
  expect(on.count('a')).toEqual(first)
  expect(on.machine.idempotencyKeyCount).toBe(1)
})

test('each retry extends the retention', () => {
  const on = new Fixture()
  const first = on.count('a')
  for (let i = 0; i < 5; i++) {
    on.time += 12 * MINUTE
    expect(on.count('a')).toEqual(first)
  }
  on.time += 12 * MINUTE + 1
  expect(on.count('a')).toMatchObject({ type: 'counted', value: 2 })
})

test('a late request never runs, but still gets a stored result', () => {
  const on = new Fixture()
  const late = on.counting('a')
  const other = on.counting('b')
  const first = on.run(late)
  on.time += MINUTE
  expect(on.run(other)).toMatchObject([{ type: 'counted', value: 2 }])
  on.time += 1
  expect(
    on.run(on.counting('c', 1, -1), { type: 'claim', idempotency: on.idempotency('c', 1, -1) })
  ).toEqual([LATE, LATE])
  expect(on.run(late)).toEqual(first)
  on.time += 30 * MINUTE
  expect(on.run(late, other)).toEqual([LATE, LATE])
  expect(on.n).toBe('2')
})

test('a claim does not let a request run after notAfter', () => {
  const on = new Fixture()
  on.claim('a')
  expect(on.count('a', 1, -1)).toEqual(LATE)
  expect(on.n).toBeUndefined()
})

test('a notAfter too far ahead is refused and does not extend retention', () => {
  const on = new Fixture()
  const { aheadMsMax } = IDEMPOTENCY_LIMITS
  expect(on.count('a', 1, aheadMsMax + 1)).toEqual({ type: 'not-run', why: 'early' })
  expect(on.claim('a', 1, aheadMsMax + 1)).toEqual({ type: 'not-run', why: 'early' })
  const first = on.count('a', 1, aheadMsMax)
  expect(on.count('a', 1, 2 ** 50)).toEqual(first)
  expect(on.claim('a', 1, 2 ** 50)).toEqual({ type: 'not-run', why: 'early' })
  on.time += aheadMsMax + 11 * MINUTE + 1
  expect(on.count('a')).toMatchObject({ type: 'counted', value: 2 })
})

test('at the limit, new keys are refused and known keys are answered', () => {
  const on = new Fixture({ idempotencyKeysMax: 3 })
  const first = on.count('a')
  on.claim('b')
  on.count('c')
  expect([on.count('d'), on.claim('d')]).toEqual([FULL, FULL])
  expect(on.count('a')).toEqual(first)
  expect(on.count('b')).toMatchObject({ type: 'counted' })
  on.time += 12 * MINUTE + 1
  on.run({ type: 'tick' })
  expect(on.machine.idempotencyKeyCount).toBe(0)
  expect(on.count('d')).toMatchObject({ type: 'counted' })
})

test('expired keys are evicted gradually and leave no rows', () => {
  const on = new Fixture()
  const rowCount = (): number =>
    [...on.table.records.keys()].filter((at) => /^(69|71.)/.test(at)).length
  on.run(...Array.from({ length: 100 }, (_, i) => on.counting(`k${i}`)))
  on.time += 6 * MINUTE
  on.run(on.counting('k0'), on.counting('k50'))
  expect(rowCount()).toBe(200)
  on.time += 6 * MINUTE + 1
  const counts = [on.machine.idempotencyKeyCount]
  for (let i = 0; i < 20; i++) {
    on.run({ type: 'tick' })
    if (i % 5 === 0) on.restart()
    counts.push(on.machine.idempotencyKeyCount)
  }
  expect(counts[1]).toBeGreaterThan(80)
  expect(counts.at(-1)).toBe(2)
  on.time += 6 * MINUTE + 1
  on.run({ type: 'tick' })
  expect(on.machine.idempotencyKeyCount).toBe(0)
  expect(rowCount()).toBe(0)
})

test('a burst of new keys evicts enough expired ones', () => {
  const on = new Fixture({ idempotencyKeysMax: 500 })
  on.run(...Array.from({ length: 500 }, (_, i) => on.counting(`old${i}`)))
  on.time += 12 * MINUTE + 1
  const results = on.run(...Array.from({ length: 500 }, (_, i) => on.counting(`new${i}`)))
  expect(results.filter(({ type }) => type !== 'counted')).toEqual([])
  expect(on.machine.idempotencyKeyCount).toBeLessThanOrEqual(500)
})

test('an expired key can be reused before it is evicted', () => {
  const on = new Fixture()
  on.run(...Array.from({ length: 40 }, (_, i) => on.counting(`k${i}`)))
  on.time += 12 * MINUTE + 1
  expect(on.count('k39', 2)).toMatchObject({ type: 'counted', value: 41 })
  for (let i = 0; i < 10; i++) on.run({ type: 'tick' })
  expect(on.machine.idempotencyKeyCount).toBe(1)
  expect(on.count('k39', 2)).toMatchObject({ type: 'counted', value: 41 })
})

test('the integrity check detects a missing or corrupted record', () => {
  const on = new Fixture()
  on.run(on.counting('a'), on.counting('b'))
  on.machine.prepareFlush()
  const whole = [...on.table.records.values()]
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
  expect(machine.idempotencyKeyCount).toBe(0)
})
