import { isDeepStrictEqual } from 'node:util'
import * as fc from 'fast-check'
import { expect, test } from 'vitest'
import type { KeyMesh, Tx } from '../../../src/client/api/api.ts'
import type { Simulation } from '../../../src/testing/api.ts'
import { simulate } from '../../../src/testing/simulate.ts'
import { scaled } from '../../scale.ts'

// Callbacks as people write them run concurrently. Some serial order of them must explain every
// result, every error and the final state.

const PREFIXES = ['{a}', '{b}', 'c/', 'd/']
const KEYS = PREFIXES.flatMap((prefix) => [`${prefix}0`, `${prefix}1`])

/** `at` selects one of the keys or prefixes of the step's task. */
interface Step {
  readonly type:
    | 'get'
    | 'getMany'
    | 'scan'
    | 'viewGet'
    | 'viewScan'
    | 'scanAndWrite'
    | 'nest'
    | 'nestTwo'
    | 'put'
    | 'delete'
    | 'unused'
    | 'pause'
    | 'throw'
    | 'return'
  readonly at: number
  /** The steps of a nested transaction. */
  readonly inner?: readonly Step[]
}

/** The tasks of one callback use different prefixes, so their order does not matter. */
interface Callback {
  readonly prefixes: readonly string[]
  readonly main: readonly Step[]
  /** Async functions that the callback starts first, and does not await. */
  readonly forgotten: readonly (readonly Step[])[]
  readonly delayMs: number
}

type State = ReadonlyMap<string, number>
type Seen = readonly (number | undefined)[]
type Answer = { readonly returned: Seen } | { readonly threw: Seen }

/** What a task needs of `tx`, so that the same code runs on a plain map. */
interface Store {
  get(key: string): Promise<number | undefined>
  getMany(keys: readonly string[]): Promise<Seen>
  scan(options: { prefix: string }): AsyncIterable<{ readonly key: string; readonly value: number }>
  /** The client's namespace, and not that of `tx`. */
  view(prefix: string): Pick<Store, 'get' | 'scan'>
  /** Runs nested transactions at once. They use only `keys`. */
  nest<R>(keys: readonly string[], ...runs: ((tx: Store) => Promise<R>)[]): Promise<R[]>
  put(key: string, value: number): void
  delete(key: string): void
  pause(ms: number): Promise<void>
}

interface Run {
  readonly callback: Callback
  readonly answer: Answer
  readonly calledAt: number
  readonly answeredAt: number
}

class Refusal extends TypeError {
  readonly seen: Seen
  constructor(seen: Seen) {
    super('refused')
    this.seen = seen
  }
}

const stepsOf = (...types: Step['type'][]) =>
  fc.array(fc.record({ type: fc.constantFrom(...types), at: fc.nat(3) }), {
    minLength: 2,
    maxLength: 6
  })
const READS = ['get', 'get', 'getMany', 'scan', 'viewGet', 'viewScan'] as const
const COMMON = [
  ...READS,
  'put',
  'put',
  'put',
  'delete',
  'scanAndWrite',
  'nestTwo',
  'return'
] as const
/** Puts a nested transaction, which may throw, among the steps. */
const withNested = (outer: fc.Arbitrary<Step[]>, inner = stepsOf(...COMMON, 'throw', 'throw')) =>
  fc
    .tuple(outer, inner, fc.nat(3))
    .map(([steps, own, at]) => steps.toSpliced(at, 0, { type: 'nest', at, inner: own }))
const mainSteps = stepsOf(...COMMON, 'unused', 'pause', 'throw')
/** Reads twice with a pause between, so that it often sees half of another transaction. */
const doubtful = fc
  .tuple(stepsOf('get', 'scan', 'pause'), stepsOf('get', 'scan', 'pause'))
  .map(([first, second]): Step[] => [
    ...first,
    { type: 'pause', at: 3 },
    ...second,
    { type: 'throw', at: 0 }
  ])
const callbacks = fc.record({
  prefixes: fc.shuffledSubarray(PREFIXES, { minLength: PREFIXES.length }),
  main: fc.oneof(
    mainSteps,
    doubtful,
    withNested(mainSteps),
    withNested(mainSteps, withNested(mainSteps))
  ),
  forgotten: fc.array(fc.oneof(stepsOf(...COMMON), withNested(stepsOf(...COMMON))), {
    maxLength: 2
  }),
  delayMs: fc.nat(10)
})

async function runTask(
  tx: Store,
  prefixes: readonly string[],
  steps: readonly Step[],
  id: number
): Promise<Seen> {
  const keys = KEYS.filter((key) => prefixes.some((prefix) => key.startsWith(prefix)))
  const seen: (number | undefined)[] = []
  for (const { type, at, inner = [] } of steps) {
    const prefix = prefixes[at % prefixes.length] as string
    const key = keys[at % keys.length] as string
    const digest = seen.reduce<number>((sum, value) => (sum * 31 + (value ?? 7)) % 1_000_003, id)
    if (type === 'get') seen.push(await tx.get(key))
    else if (type === 'getMany') seen.push(...(await tx.getMany(keys)))
    else if (type === 'unused') void tx.get(key)
    else if (type === 'pause') await tx.pause(5 * at)
    else if (type === 'put') tx.put(key, digest)
    else if (type === 'delete') tx.delete(key)
    else if (type === 'viewGet') seen.push(await tx.view(key.slice(0, -1)).get(key.slice(-1)))
    else if (type === 'scan' || type === 'viewScan') {
      const entries = type === 'scan' ? tx.scan({ prefix }) : tx.view(prefix).scan({ prefix: '' })
      for await (const { value } of entries) seen.push(value)
    } else if (type === 'scanAndWrite') {
      for await (const { key: reached, value } of tx.scan({ prefix })) {
        seen.push(value)
        tx.put(reached, value + 1)
        if (digest % 4 === 0) tx.delete(`${prefix}1`)
        else tx.put(`${prefix}1`, digest + value)
      }
    } else if (type === 'nest') {
      const nested = tx.nest(keys, (own) => runTask(own, prefixes, inner, digest))
      const answer = await answerOf(nested.then((all) => all.flat()))
      seen.push(...('threw' in answer ? [-1, ...answer.threw] : answer.returned))
    } else if (type === 'nestTwo') {
      const add = async (own: Store) => own.put(key, ((await own.get(key)) ?? 0) + digest)
      await tx.nest(keys, add, add)
    } else if (seen.length < 2 || digest % 3 === 0) continue
    else if (type === 'throw') throw new Refusal(seen)
    else break
  }
  return seen
}

/** Returns the promises of the main task and of the forgotten ones. */
function start(tx: Store, { prefixes, main, forgotten, delayMs }: Callback) {
  const others = forgotten.map((steps, i) => runTask(tx, prefixes.slice(i, i + 1), steps, i + 1))
  return [runTask(tx, prefixes.slice(forgotten.length), main, delayMs), others] as const
}

const answerOf = (result: Promise<Seen>): Promise<Answer> =>
  result.then(
    (returned) => ({ returned }),
    (error) => {
      if (error instanceof Refusal) return { threw: error.seen }
      throw error
    }
  )

function storeOfMap(state: Map<string, number>, base = ''): Store {
  return {
    get: (key) => Promise.resolve(state.get(base + key)),
    getMany: (keys) => Promise.resolve(keys.map((key) => state.get(key))),
    async *scan({ prefix }) {
      for (const key of KEYS.filter((each) => each.startsWith(base + prefix))) {
        const value = await Promise.resolve(state.get(key))
        if (value !== undefined) yield { key, value }
      }
    },
    view: (prefix) => storeOfMap(state, prefix),
    async nest<R>(keys: readonly string[], ...runs: ((tx: Store) => Promise<R>)[]) {
      const results: R[] = []
      for (const run of runs) {
        const own = new Map(state)
        results.push(await run(storeOfMap(own)))
        for (const key of keys)
          own.has(key) ? state.set(key, own.get(key) as number) : state.delete(key)
      }
      return results
    },
    put: (key, value) => void state.set(key, value),
    delete: (key) => void state.delete(key),
    pause: () => Promise.resolve()
  }
}

function storeOfTx(kv: KeyMesh, tx: Tx): Store {
  return Object.assign(tx as Tx<number>, {
    pause: (ms: number) => kv.runtime.sleep(ms),
    view: (prefix: string) => kv.namespace<number>(prefix),
    nest: <R>(_: readonly string[], ...runs: ((own: Store) => Promise<R>)[]) =>
      Promise.all(runs.map((run) => kv.transaction((own) => run(storeOfTx(kv, own)))))
  })
}

async function runAlone(before: State, callback: Callback): Promise<[Answer, State]> {
  const state = new Map(before)
  const [main, others] = start(storeOfMap(state), callback)
  const answer = await answerOf(main)
  await Promise.all(others)
  return [answer, 'threw' in answer ? before : state]
}

async function hasSerialOrder(state: State, runs: readonly Run[], end: State): Promise<boolean> {
  if (runs.length === 0) return isDeepStrictEqual(state, end)
  for (const run of runs) {
    if (runs.some(({ answeredAt }) => answeredAt < run.calledAt)) continue
    const [answer, next] = await runAlone(state, run.callback)
    const rest = runs.filter((other) => other !== run)
    if (isDeepStrictEqual(answer, run.answer) && (await hasSerialOrder(next, rest, end)))
      return true
  }
  return false
}

async function runRound(simulation: Simulation, round: readonly Callback[]) {
  const { clients, sleep, monotonic } = simulation
  const runs = await Promise.all(
    round.map(async (callback, i): Promise<Run> => {
      await sleep(callback.delayMs)
      const kv = clients[i % clients.length] as KeyMesh
      const calledAt = monotonic()
      const run = (tx: Tx) => start(storeOfTx(kv, tx), callback)[0]
      const answer = await answerOf(kv.transaction(run, { timeout: 120_000 }))
      return { callback, answer, calledAt, answeredAt: monotonic() }
    })
  )
  const values = await clients[0].getMany<number>(KEYS)
  const entries = KEYS.map((key, i) => [key, values[i]] as const)
  return { runs, state: new Map(entries.filter(([, value]) => value !== undefined)) as State }
}

test.each([
  ['one log', { logs: 1 }],
  ['three logs and faults', { logs: 3, faults: 'all' }]
] as const)('generated callbacks have a serial order, with %s', async (_, options) => {
  const counts = { returned: 0, threw: 0 }
  for (let seed = 1; seed <= scaled(1, 40); seed++) {
    const rounds = await fc.sample(fc.array(callbacks, { minLength: 6, maxLength: 6 }), {
      seed,
      numRuns: 25
    })
    const cluster = { ...options, seed, partitions: 4, clients: 4, timeout: 120_000 }
    const { value: results } = await simulate(cluster, async (simulation) => {
      const all: Awaited<ReturnType<typeof runRound>>[] = []
      for (const round of rounds) all.push(await runRound(simulation, round))
      return all
    })
    let before: State = new Map()
    for (const [i, { runs, state }] of results.entries()) {
      const problem = `seed ${seed}, round ${i}: ${JSON.stringify([[...before], runs, [...state]])}`
      expect(await hasSerialOrder(before, runs, state), problem).toBe(true)
      for (const { answer } of runs) counts['threw' in answer ? 'threw' : 'returned']++
      before = state
    }
  }
  expect(Math.min(counts.returned, counts.threw)).toBeGreaterThan(10)
})
