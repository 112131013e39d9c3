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
    | 'put'
    | 'delete'
    | 'unused'
    | 'pause'
    | 'throw'
    | 'return'
  readonly at: number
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
  scan(options: { prefix: string }): AsyncIterable<{ readonly value: number }>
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
const COMMON = ['get', 'get', 'getMany', 'scan', 'put', 'put', 'put', 'delete', 'return'] as const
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
  main: fc.oneof(stepsOf(...COMMON, 'unused', 'pause', 'throw'), doubtful),
  forgotten: fc.array(stepsOf(...COMMON), { maxLength: 2 }),
  delayMs: fc.nat(10)
})

async function runTask(tx: Store, prefixes: readonly string[], steps: readonly Step[], id: number) {
  const keys = KEYS.filter((key) => prefixes.some((prefix) => key.startsWith(prefix)))
  const seen: (number | undefined)[] = []
  for (const { type, at } of steps) {
    const key = keys[at % keys.length] as string
    const digest = seen.reduce<number>((sum, value) => (sum * 31 + (value ?? 7)) % 1_000_003, id)
    if (type === 'get') seen.push(await tx.get(key))
    else if (type === 'getMany') seen.push(...(await tx.getMany(keys)))
    else if (type === 'unused') void tx.get(key)
    else if (type === 'pause') await tx.pause(5 * at)
    else if (type === 'put') tx.put(key, digest)
    else if (type === 'delete') tx.delete(key)
    else if (type === 'scan') {
      const prefix = prefixes[at % prefixes.length] as string
      for await (const { value } of tx.scan({ prefix })) seen.push(value)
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

async function runAlone(before: State, callback: Callback): Promise<[Answer, State]> {
  const state = new Map(before)
  const [main, others] = start(
    {
      get: (key) => Promise.resolve(state.get(key)),
      getMany: (keys) => Promise.resolve(keys.map((key) => state.get(key))),
      scan: ({ prefix }) =>
        ReadableStream.from(
          KEYS.filter((key) => key.startsWith(prefix) && state.has(key)).map((key) => ({
            value: state.get(key) as number
          }))
        ),
      put: (key, value) => void state.set(key, value),
      delete: (key) => void state.delete(key),
      pause: () => Promise.resolve()
    },
    callback
  )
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
      const run = (tx: Tx) => start(Object.assign(tx as Tx<number>, { pause: sleep }), callback)[0]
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
