import assert from 'node:assert/strict'
import * as fc from 'fast-check'
import { expect, test } from 'vitest'
import type { SnapshotWriter } from '../../../../../src/core/storage/write-back-cache.ts'
import { scaled } from '../../../../scale.ts'
import { asEntries, CacheHarness } from './cache-harness.ts'

type Content = Record<string, string>

type Step =
  | { type: 'set'; group: number; key: string; value: string | undefined }
  | { type: 'flush' }
  | { type: 'wait'; ms: number }
  | { type: 'crash' }
  | { type: 'put' | 'finish' | 'abort'; group: number; key: string }
  | { type: 'drop'; group: number }

const GROUPS = [1, 2, 3]
const group = fc.constantFrom(...GROUPS)
const key = fc.constantFrom('a', 'b', 'c', 'd', '\u00ff')
const step: fc.Arbitrary<Step> = fc.oneof(
  {
    weight: 12,
    arbitrary: fc.record({
      type: fc.constant('set' as const),
      group,
      key,
      value: fc.option(fc.string({ maxLength: 3 }), { nil: undefined })
    })
  },
  { weight: 4, arbitrary: fc.constant({ type: 'flush' as const }) },
  {
    weight: 4,
    arbitrary: fc.record({ type: fc.constant('wait' as const), ms: fc.constantFrom(0.5, 2, 10) })
  },
  { weight: 1, arbitrary: fc.constant({ type: 'crash' as const }) },
  {
    weight: 4,
    arbitrary: fc.record({ type: fc.constantFrom('put', 'put', 'finish', 'abort'), group, key })
  },
  { weight: 1, arbitrary: fc.record({ type: fc.constant('drop' as const), group }) }
)

const empty = (): Content[] => GROUPS.map(() => ({}))
const at = (states: Content[], group: number): Content => states[group - 1] as Content

/** Runs steps against the cache and a model of plain objects. */
class Run {
  readonly harness: CacheHarness
  /** The expected contents of the tables. */
  current = empty()
  readonly dirty = new Set<number>()
  /** Groups whose state is being replaced and must not be written. */
  readonly switching = new Set<number>()
  /** The expected store contents after each queued write. */
  planned: Content[][] = [empty()]
  /** The last index in `planned` that is known to be durable. */
  durable = 0
  readonly receivers = new Map<number, { receiver: SnapshotWriter; content: Content }>()
  flushing = false
  flushes = 0

  constructor(seed: number) {
    // In half of the runs, every lookup of a flushed key depends on the filter of stored keys.
    const options = seed % 2 === 0 ? {} : { cacheBytes: 0, keyFilterMisses: 1 + (seed % 9) }
    this.harness = new CacheHarness(`cache-crash ${seed}`, options)
  }

  step(step: Step): void {
    switch (step.type) {
      case 'set':
        if (this.switching.has(step.group)) return
        this.#set(step.group, step.key, step.value)
        return
      case 'flush':
        this.#flush()
        return
      case 'wait':
        this.harness.run(step.ms)
        return
      case 'crash':
        this.crash()
        return
      case 'drop':
        this.#drop(step.group)
        return
      default:
        this.#receive(step.type, step.group, step.key)
    }
  }

  check(): void {
    for (const group of GROUPS) {
      const content = at(this.current, group)
      for (const key of ['a', 'b', 'c', 'd', '\u00ff', 'meta']) {
        assert.equal(this.harness.get(group, key), content[key])
      }
    }
  }

  /** Cuts the power and checks that all groups are at the same write, `durable` or later. */
  crash(): void {
    this.harness.crash()
    const found = JSON.stringify(GROUPS.map((group) => sorted(this.harness.scan(group))))
    const candidates = this.planned.map((states) => JSON.stringify(states.map(sorted)))
    const kept = candidates.lastIndexOf(found)
    expect(kept, `the store lost, tore or invented a write: ${found}`).toBeGreaterThanOrEqual(
      this.durable
    )
    this.current = structuredClone(this.planned[kept] ?? [])
    this.planned = [structuredClone(this.current)]
    this.durable = 0
    this.dirty.clear()
    this.switching.clear()
    this.receivers.clear()
    this.flushing = false
  }

  #set(group: number, key: string, value: string | undefined): void {
    const content = at(this.current, group)
    if (value === undefined) delete content[key]
    else content[key] = value
    this.dirty.add(group)
    this.harness.set(group, key, value)
  }

  #flush(): void {
    if (this.flushing || this.dirty.size === 0) return
    this.flushing = true
    const planned = structuredClone(this.planned.at(-1) ?? [])
    const dirty = new Set(this.dirty)
    expect(new Set(this.harness.cache.dirtyGroups)).toEqual(dirty)
    const finished = this.#plan(planned)
    const meta = String(++this.flushes)
    for (const group of dirty) this.#set(group, 'meta', meta)
    this.dirty.clear()
    this.harness.cache.flush(() => {
      finished()
      this.flushing = false
    })
    for (const group of dirty) planned[group - 1] = structuredClone(at(this.current, group))
  }

  #receive(type: 'put' | 'finish' | 'abort', group: number, key: string): void {
    if (this.switching.has(group)) return
    let open = this.receivers.get(group)
    if (open === undefined) {
      open = { receiver: this.harness.cache.receive(group), content: {} }
      this.receivers.set(group, open)
    }
    const { receiver, content } = open
    if (type === 'put') {
      content[key] = `received ${key}`
      receiver.put(asEntries({ [key]: content[key] }), () => {})
      return
    }
    this.receivers.delete(group)
    if (type === 'abort') {
      receiver.abort()
      return
    }
    content.meta = 'received'
    receiver.put(asEntries({ meta: 'received' }), () => {})
    this.#replace(group, content, (done) => receiver.finish([], done))
  }

  #drop(group: number): void {
    if (this.switching.has(group) || this.receivers.has(group)) return
    this.#replace(group, {}, (done) => this.harness.cache.drop([group], done))
  }

  #replace(group: number, content: Content, start: (done: () => void) => void): void {
    const planned = structuredClone(this.planned.at(-1) ?? [])
    planned[group - 1] = content
    this.switching.add(group)
    this.dirty.delete(group)
    const finished = this.#plan(planned)
    start(() => {
      finished()
      this.switching.delete(group)
      this.current[group - 1] = structuredClone(content)
    })
  }

  /** Records a queued write. Call the returned function when the write is durable. */
  #plan(state: Content[]): () => void {
    this.planned.push(state)
    const number = this.planned.length - 1
    return () => {
      expect(this.durable).toBe(number - 1)
      this.durable = number
    }
  }
}

const sorted = (content: Content): [string, string][] =>
  Object.entries(content).sort(([a], [b]) => (a < b ? -1 : 1))

test('tables behave like maps, and a power cut never tears a write', async () => {
  await fc.assert(
    fc.property(fc.nat(), fc.array(step, { minLength: 5, maxLength: 100 }), (seed, steps) => {
      const run = new Run(seed)
      for (const each of steps) {
        run.step(each)
        run.check()
      }
      run.crash()
      run.check()
      // Cleanup eventually leaves only the version, the pointers and the live entries.
      run.harness.run(60_000)
      const entries = run.current.reduce((sum, content) => sum + Object.keys(content).length, 0)
      const keys = run.harness.keys()
      expect(keys.filter((key) => key.startsWith('01'))).toHaveLength(entries)
      expect(keys.filter((key) => key.startsWith('0067'))).toEqual([])
      expect(run.harness.faults).toEqual([])
    }),
    { numRuns: scaled(150, 300) }
  )
})
