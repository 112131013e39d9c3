import * as fc from 'fast-check'
import { expect, test } from 'vitest'
import { utf8 } from '../../../../../src/base/protocol/bytes.ts'
import type { DataOperation } from '../../../../../src/base/protocol/keys/operation.ts'
import { runTransaction } from '../../../../../src/client/operations/transactions/transaction.ts'
import {
  holds,
  nameOfKey,
  type StepResult,
  type TransactionOutcome,
  type TransactionRequest,
  type TransactionStep
} from '../../../../../src/client/operations/transactions/transaction-steps.ts'
import { scaled } from '../../../../scale.ts'
import {
  type FaultRates,
  ModelStore,
  runWrites,
  type Table,
  type Version
} from '../../model-store.ts'

// Checks strict serializability. The model store keeps every version. Each result is compared with
// a serial run on the version before its commit, or, if it wrote nothing, on any version that was
// current while it ran.

const KEYS = ['a', 'b', 'c', 'd'].map(utf8)
const key = fc.constantFrom(...KEYS)
const value = fc.constantFrom('1', '2', 'x').map(utf8)
const write: fc.Arbitrary<TransactionStep> = fc.oneof(
  fc.record({ type: fc.constant('put' as const), key, value }),
  fc.record({ type: fc.constant('delete' as const), key }),
  fc.record({ type: fc.constant('increment' as const), key, by: fc.integer({ min: -2, max: 2 }) })
)
const step = fc.oneof(write, fc.record({ type: fc.constant('get' as const), key }))
const check = fc.oneof(
  fc.record({ type: fc.constant('exists' as const), key, exists: fc.boolean() }),
  fc.record({ type: fc.constant('value' as const), key, value }),
  fc.record({ type: fc.constant('revision' as const), key, revision: fc.nat(3) })
)
const steps = fc.array(step, { maxLength: 4 })
const request: fc.Arbitrary<TransactionRequest> = fc.record({
  if: fc.array(check, { maxLength: 3 }),
  steps,
  otherwise: steps
})
const percent = fc.constantFrom(0, 0, 10, 30)
const faults: fc.Arbitrary<FaultRates> = fc.record({
  abort: percent,
  unknown: percent,
  fail: fc.constantFrom(0, 0, 5)
})

interface Run {
  readonly request: TransactionRequest
  readonly began: number
  ended: number
  outcome: TransactionOutcome | undefined
}

interface Expected {
  readonly committed: boolean
  readonly failed: readonly number[]
  readonly results: readonly StepResult[]
}

/** Assigns `revisions` to the writes. Returns undefined if the request fails. */
function runSerially(
  before: Table,
  { if: checks, ...request }: TransactionRequest,
  revisions: readonly number[]
): Expected | undefined {
  const failed = checks.flatMap((check, i) => {
    if (check.type === 'lock') throw new Error('this test generates no lock conditions')
    return holds(check, before.get(nameOfKey(check.key))) ? [] : [i]
  })
  const steps = failed.length === 0 ? request.steps : request.otherwise
  let table = before
  let next = 0
  const results: StepResult[] = []
  for (const step of steps) {
    if (step.type === 'get') {
      results.push({ type: 'got', record: table.get(nameOfKey(step.key)) })
      continue
    }
    const ran = runWrites(table, [step as DataOperation], () => revisions[next++] ?? -1)
    if (ran === undefined) return undefined
    table = ran.table
    results.push(...ran.results)
  }
  return { committed: failed.length === 0, failed, results }
}

const revisionsIn = (results: readonly StepResult[]): readonly number[] =>
  results.flatMap((result) => ('revision' in result ? [result.revision] : []))

/** The versions that a read-only run may have seen. */
function statesOf({ began, ended }: Run, versions: readonly Version[]): readonly Table[] {
  return versions
    .filter((version, i) => {
      const until = versions[i + 1]?.since ?? Number.POSITIVE_INFINITY
      return version.since <= ended && until >= began
    })
    .map(({ table }) => table)
}

function verify(run: Run, { versions }: ModelStore): void {
  const { outcome } = run
  if (outcome === undefined) throw new Error('the transaction did not complete')
  const { id } = outcome
  const own = versions.findIndex((version) => {
    return id !== undefined && version.id?.seq === id.seq
  })
  if (!outcome.ok) {
    if (outcome.failure.outcome === 'not_applied') expect(own).toBe(-1)
    return
  }
  const { committed, failed, results } = outcome
  const revisions = revisionsIn(results)
  const before = own < 1 ? statesOf(run, versions) : [(versions[own - 1] as Version).table]
  const possible = before.map((table) => runSerially(table, run.request, revisions))
  expect(possible).toContainEqual({ committed, failed, results })
}

const schedule = fc.array(fc.tuple(fc.nat(12), request), { minLength: 1, maxLength: 25 })

function play(store: ModelStore, events: readonly (readonly [number, TransactionRequest])[]) {
  const runs: Run[] = []
  for (const [pause, request] of events) {
    store.run(pause)
    const run: Run = { request, began: store.sim.now, ended: 0, outcome: undefined }
    runs.push(run)
    runTransaction(store.context, request, { timeoutMs: 400 }, (outcome) => {
      expect(run.outcome).toBeUndefined()
      run.outcome = outcome
      run.ended = store.sim.now
    })
  }
  store.run(1_000)
  return runs
}

test('concurrent transactions return the results of a serial execution', async () => {
  const property = fc.property(fc.nat(), faults, schedule, (seed, mix, events) => {
    const store = new ModelStore(`${seed}`)
    store.faultRates = mix
    const runs = play(store, events)
    for (const run of runs) verify(run, store)
    // Every committed attempt was reported, so none was retried.
    const reported = runs.map(({ outcome }) => outcome?.id?.seq)
    for (const { id } of store.versions.slice(1)) expect(reported).toContain(id?.seq)
  })
  await fc.assert(property, { numRuns: scaled(200, 400) })
})

test('without faults, the only failures are not_a_number and contention', async () => {
  const property = fc.property(fc.nat(), schedule, (seed, events) => {
    const store = new ModelStore(`${seed}`)
    for (const { outcome } of play(store, events)) {
      if (outcome?.ok !== false) continue
      expect(['not_a_number', 'contention']).toContain(outcome.failure.code)
    }
  })
  await fc.assert(property, { numRuns: scaled(50, 100) })
})
