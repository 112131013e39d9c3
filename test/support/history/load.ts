import assert from 'node:assert/strict'
import type { KeyMesh } from '../../../src/client/api/api.ts'
import { openFiles } from '../../../src/layers/files/files.ts'
import { contentOf } from '../files/workload.ts'
import { createBank, openBank, range, runStep, tolerate } from '../tables/bank.ts'
import { numberAt, type State } from './folded-feed.ts'

// This runs both in the simulator and on real processes.

interface LoadOptions {
  readonly fileBytes: number
  /** The longest pause of a writer between two steps. */
  readonly pauseMs: number
  /** Sends a Redis script. It may run any number of times. */
  evaluate(script: string, keys: readonly string[]): Promise<unknown>
}

/** The prefix of all keys but those of Redis. */
export const LIVE = 'live/'
export const REDIS = 'redis:0:'

/** Within LIVE, the prefix of the accounts and the sequence. */
export const COUNTERS = 'counters/'

const ACCOUNTS = range(16).map((i) => `${COUNTERS}account/${i}`)
/** One client writes 1, 2, 3, … to these keys in turn. */
const SEQUENCE = range(8).map((i) => `${COUNTERS}sequence/${i}`)
const FILES = 4
const TAGS = ['{a}', '{b}', '{c}']
const REDIS_NAMES = ['version', 'list', 'hash', 'zset']
/** A full collection has several pages. */
const ELEMENTS = 12
const PADDING_BYTES = 700

/** Keeps the latest versions in each collection, so the version determines their contents. */
const SCRIPT = `
  local version = redis.call('INCR', KEYS[1])
  local element = version .. string.rep('.', ${PADDING_BYTES})
  redis.call('RPUSH', KEYS[2], element)
  redis.call('LTRIM', KEYS[2], -${ELEMENTS}, -1)
  redis.call('HSET', KEYS[3], version % ${ELEMENTS}, element)
  redis.call('ZADD', KEYS[4], version, element)
  redis.call('ZREMRANGEBYSCORE', KEYS[4], 0, version - ${ELEMENTS})`

/** Repeats `call` after each error that a fault can cause. */
export async function persist<T>(kv: KeyMesh, call: () => Promise<T>): Promise<T> {
  const attempt = async () => ({ result: await call() })
  for (;;) {
    const outcome = await tolerate(kv, attempt())
    if (outcome !== undefined) return outcome.result
  }
}

/** Writes keys, tables, files and Redis collections, so that every moment can be checked alone. */
export class HistoryLoad {
  /** The last acknowledged number of the sequence. */
  acknowledged = 0
  readonly #kv: KeyMesh
  readonly #options: LoadOptions
  #isRunning = false

  /** The timeout of `kv` must outlast the faults, so that no write takes effect after `run`. */
  constructor(kv: KeyMesh, options: LoadOptions) {
    this.#kv = kv.namespace(LIVE)
    this.#options = options
  }

  async prepare(): Promise<void> {
    await createBank(this.#kv)
    await (await openFiles(this.#kv)).write('kept', contentOf('kept', this.#options.fileBytes))
    await this.runOnce()
    // These collections have pages from the start. The others get theirs during the run.
    for (const tag of TAGS.slice(1))
      for (const _ of range(ELEMENTS)) await this.#options.evaluate(SCRIPT, redisKeysOf(tag))
  }

  /** Makes one write of each kind. */
  async runOnce(): Promise<void> {
    for (const step of await this.#openSteps()) await step()
  }

  /** Resolves after `stop`. */
  async run(): Promise<void> {
    this.#isRunning = true
    const repeat = async (step: () => Promise<unknown>): Promise<void> => {
      while (this.#isRunning) {
        await tolerate(this.#kv, step())
        await this.#kv.runtime.sleep(this.#draw(this.#options.pauseMs))
      }
    }
    await Promise.all((await persist(this.#kv, () => this.#openSteps())).map(repeat))
  }

  stop(): void {
    this.#isRunning = false
  }

  async #openSteps(): Promise<(() => Promise<unknown>)[]> {
    const kv = this.#kv
    const { fileBytes, evaluate } = this.#options
    const [bank, files] = [await openBank(kv), await openFiles(kv)]
    return [
      () => kv.batch([1, -1].map((by) => ({ increment: this.#pick(ACCOUNTS), by }))),
      () => this.#extendSequence(),
      () => runStep(kv, bank),
      async () => {
        await files.write(
          `file${this.#draw(FILES)}`,
          contentOf(`${kv.runtime.random()}`, fileBytes)
        )
        if (this.#draw(3) > 0) return
        await files.delete(`file${this.#draw(FILES)}`, { immediate: this.#draw(2) === 0 })
        await files.collect({ immediate: true })
      },
      () => evaluate(SCRIPT, redisKeysOf(this.#pick(TAGS)))
    ]
  }

  /** Writes several numbers without a pause, which would hide a clock that is behind. */
  async #extendSequence(): Promise<void> {
    for (let left = 3; left > 0; left--) {
      const next = this.acknowledged + 1
      await this.#kv.put(SEQUENCE[next % SEQUENCE.length] as string, next)
      this.acknowledged = next
    }
  }

  #draw(count: number): number {
    return Math.floor(this.#kv.runtime.random() * count)
  }

  #pick(from: readonly string[]): string {
    return from[this.#draw(from.length)] as string
  }
}

const redisKeysOf = (tag: string): string[] => REDIS_NAMES.map((name) => tag + name)

export const sequenceOf = (state: State): number[] => SEQUENCE.map((key) => numberAt(state, key))

export function checkTotal(state: State): void {
  const total = ACCOUNTS.reduce((sum, key) => sum + numberAt(state, key), 0)
  assert.equal(total, 0, `the accounts sum to ${total}`)
}

export function checkSequence(state: State): void {
  const numbers = sequenceOf(state)
  const span = Math.max(...numbers) - Math.min(...numbers)
  assert(span < SEQUENCE.length, `a moment lacks an earlier write of its client: ${numbers}`)
}

/** Compares the current collections with the versions in `state`, and counts their elements. */
export async function checkCollections(kv: KeyMesh, state: State): Promise<number> {
  const elementOf = (version: number): string => version + '.'.repeat(PADDING_BYTES)
  let elements = 0
  for (const tag of TAGS) {
    const latest = numberAt(state, `${REDIS}${tag}version`)
    const versions = range(latest + 1)
      .slice(1)
      .slice(-ELEMENTS)
    const expected = [
      String(latest),
      versions.map(elementOf),
      Object.fromEntries(versions.map((version) => [version % ELEMENTS, elementOf(version)])),
      versions.map((score) => ({ member: elementOf(score), score }))
    ]
    const actual = await Promise.all(redisKeysOf(tag).map((key) => kv.redis(0).get(key)))
    assert.deepEqual(actual, latest === 0 ? expected.map(() => undefined) : expected)
    elements += versions.length
  }
  return elements
}
