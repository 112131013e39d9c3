import { expect, test } from 'vitest'
import { utf8, utf8Text } from '../../../../../src/base/protocol/bytes.ts'
import { failure } from '../../../../../src/base/protocol/errors.ts'
import type {
  ScanEntry,
  ScanPage,
  ScanRequest
} from '../../../../../src/base/protocol/reads/scan.ts'
import {
  entriesFor,
  pageBytesOf,
  type ScanBatch,
  type ScanQuery,
  ScanStream
} from '../../../../../src/client/operations/scans/scan.ts'
import type { CallOperation, CallOutcome } from '../../../../../src/client/routing/calls/types.ts'
import { type Process, Simulator } from '../../../../../src/testing/simulation/simulator.ts'

// The model groups reply after random delays, with pages of random length.

class Groups {
  readonly sim: Simulator
  readonly process: Process
  readonly keys: readonly (readonly string[])[]
  readonly inFlight = new Map<number, number>()
  calls = 0
  cancelled = 0
  failed = false
  /** Whether some pages arrive before their call returns, as those of a node's own replicas can. */
  answersAtOnce = false
  /** A stream asks for the size of entries whenever it looks through its sources for work. */
  steps = 0
  readonly #random: Simulator['random']

  constructor(seed: string, groups: number) {
    this.sim = new Simulator(seed)
    this.process = this.sim.spawn('client')
    this.#random = this.sim.random.fork('groups')
    const all = Array.from({ length: groups }, (): string[] => [])
    const count = this.#random.below(120)
    for (let i = 0; i < count; i++) {
      all[this.#random.below(groups)]?.push(`k${String(i).padStart(3, '0')}`)
    }
    this.keys = all
  }

  readonly call = (
    operation: CallOperation,
    _options: object,
    done: (outcome: CallOutcome<'scan'>) => void
  ): (() => void) => {
    if (operation.kind !== 'scan') throw new Error(operation.kind)
    const { group, scan } = operation
    this.calls++
    if (this.answersAtOnce && this.#random.below(4) > 0) {
      done(this.#answer(group, scan))
      return () => {}
    }
    this.inFlight.set(group, (this.inFlight.get(group) ?? 0) + 1)
    expect(this.inFlight.get(group)).toBe(1)
    let isDone = false
    this.sim.schedule(this.process, this.#random.below(5), 'answer', () => {
      if (isDone) return
      isDone = true
      this.inFlight.set(group, 0)
      done(this.#answer(group, scan))
    })
    return () => {
      if (isDone) return
      isDone = true
      this.cancelled++
      this.inFlight.set(group, 0)
      done({ ok: false, failure: failure('timeout', 'cancelled') })
    }
  }

  #answer(group: number, scan: ScanRequest): CallOutcome<'scan'> {
    if (this.failed) return { ok: false, failure: failure('unavailable', 'no leader') }
    const page = this.#page(this.keys[group - 1] ?? [], scan)
    return { ok: true, kind: 'scan', page, group, applied: 1, stalenessMs: 0 }
  }

  /** Returns a page of random length, possibly empty. */
  #page(keys: readonly string[], { start, end, reverse, entriesMax }: ScanRequest): ScanPage {
    const from = utf8Text(start) ?? ''
    const to = end === undefined ? '~' : (utf8Text(end) ?? '')
    const remaining = keys.filter((key) => key >= from && key < to)
    if (reverse) remaining.reverse()
    const pageKeys = remaining.slice(0, Math.min(entriesMax, this.#random.below(8)))
    const entries = pageKeys.map(
      (key): ScanEntry => ({ key: utf8(key), value: utf8('v'), revision: 1 })
    )
    if (pageKeys.length === remaining.length) return { entries, next: undefined }
    const next = remaining[pageKeys.length] as string
    return { entries, next: utf8(reverse ? `${next}\0` : next) }
  }
}

function query(groups: number, more: Partial<ScanQuery> = {}): ScanQuery {
  return {
    groups: Array.from({ length: groups }, (_, i) => i + 1),
    span: { start: utf8('k'), end: utf8('l') },
    reverse: false,
    keysOnly: false,
    limit: undefined,
    consistency: 'strong',
    ...more
  }
}

/** Reads batches until the end, or until it has `max` entries. */
function consume(groups: Groups, expected: ScanQuery, max = Number.POSITIVE_INFINITY) {
  const { call, process } = groups
  const entryBytes = (): number => {
    groups.steps++
    return 0
  }
  const context = { call, clock: process.clock, timers: process.timers, entryBytes }
  const stream = new ScanStream(context, expected, { timeoutMs: 1_000 })
  const keys: string[] = []
  let last: ScanBatch | undefined
  const next = (): void => {
    stream.next((batch) => {
      last = batch
      if (!batch.ok || batch.entries.length === 0) return
      for (const { key } of batch.entries) keys.push(utf8Text(key) ?? '?')
      if (keys.length < max) next()
      else stream.stop()
    })
  }
  next()
  groups.sim.runUntil(groups.sim.now + 5_000)
  return { keys, last }
}

test('a scan returns every key once and in order, for any number of groups', () => {
  for (let seed = 0; seed < 200; seed++) {
    const count = 1 + (seed % 9)
    const groups = new Groups(`all ${seed}`, count)
    const reverse = seed % 2 === 0
    const end = seed % 3 === 0 ? undefined : utf8('k060')
    const limit = seed % 5 === 0 ? 1 + (seed % 17) : undefined
    const span = { start: utf8(seed % 4 === 0 ? '' : 'k020'), end }
    const { keys } = consume(groups, query(count, { reverse, limit, span }))
    const within = groups.keys
      .flat()
      .filter((key) => key >= (utf8Text(span.start) ?? '') && (!end || key < 'k060'))
    const expected = within.sort()
    if (reverse) expected.reverse()
    expect(keys).toEqual(expected.slice(0, limit))
    expect([...groups.inFlight.values()].every((inFlight) => inFlight === 0)).toBe(true)
  }
})

test('a scan loses no entries if pages arrive synchronously', () => {
  for (let seed = 0; seed < 100; seed++) {
    const count = 1 + (seed % 9)
    const groups = new Groups(`at once ${seed}`, count)
    groups.answersAtOnce = true
    expect(consume(groups, query(count)).keys).toEqual(groups.keys.flat().sort())
  }
})

test('the first round does not visit all groups for each page that arrives', () => {
  const groups = new Groups('many', 4_096)
  const { last } = consume(groups, query(4_096, { span: { start: utf8('x'), end: utf8('y') } }))
  expect([last, groups.calls]).toEqual([{ ok: true, entries: [] }, 4_096])
  expect(groups.steps).toBeLessThan(100)
})

test('stopping a scan cancels its requests', () => {
  for (let seed = 0; seed < 40; seed++) {
    const groups = new Groups(`early ${seed}`, 5)
    consume(groups, query(5), 3)
    const { calls } = groups
    groups.sim.runUntil(groups.sim.now + 1_000)
    expect(groups.calls).toBe(calls)
    expect([...groups.inFlight.values()].every((inFlight) => inFlight === 0)).toBe(true)
  }
})

test('a failed page ends the scan', () => {
  const failing = new Groups('gone', 4)
  failing.failed = true
  const { last } = consume(failing, query(4))
  expect(last).toMatchObject({ ok: false, failure: { code: 'unavailable' } })
  expect([...failing.inFlight.values()].every((inFlight) => inFlight === 0)).toBe(true)
})

test('an empty span sends no requests', () => {
  const groups = new Groups('none', 3)
  expect(consume(groups, query(0)).last).toEqual({ ok: true, entries: [] })
  expect(groups.calls).toBe(0)
})

test('page sizes shrink with more groups and with a limit', () => {
  for (const groups of [1, 3, 64, 1_024, 4_096]) {
    expect(2 * groups * pageBytesOf(groups)).toBeLessThanOrEqual(
      Math.max(16 * 1024 * 1024, groups * 16 * 1024)
    )
  }
  expect(entriesFor(10, 1)).toBe(10)
  expect(entriesFor(100, 64)).toBeLessThan(20)
  expect(entriesFor(10_000, 64)).toBeLessThan(300)
})
