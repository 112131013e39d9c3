import { expect, test } from 'vitest'
import {
  type GroupView,
  NEXT_GROUP,
  type StateEntry
} from '../../../../../src/core/storage/cache/group-view.ts'
import type { SnapshotWriter } from '../../../../../src/core/storage/write-back-cache.ts'
import { asEntries, CacheHarness } from './cache-harness.ts'

// The partitions of one log are read from one view, and are replaced or dropped in one batch.

type Content = Record<string, string>

const GROUPS = [1, 2, 3, 4]
const OLD = { a: 'old', b: 'old', c: 'old' }
const NEW = { b: 'new', d: 'new' }

function start(seed: string, groups = GROUPS): CacheHarness {
  const harness = new CacheHarness(seed)
  for (const group of groups) for (const key of Object.keys(OLD)) harness.set(group, key, 'old')
  harness.flush()
  return harness
}

const rowsOf = (...groups: readonly Content[]): StateEntry[] =>
  groups.flatMap((content, i) => [...(i === 0 ? [] : [NEXT_GROUP]), ...asEntries(content)])

const stored = (harness: CacheHarness): Content[] => GROUPS.map((group) => harness.scan(group))

function readAll(harness: CacheHarness, view: GroupView, limit: number): StateEntry[] {
  const all: StateEntry[] = []
  for (;;) {
    const page = harness.wait<readonly StateEntry[]>((done) =>
      view.next(limit, (_, entries) => done(entries.map(([key, value]) => [key, value])))
    )
    if (page.length === 0) return all
    expect(page.length).toBeLessThanOrEqual(limit)
    all.push(...page)
  }
}

test.each([1, 2, 3, 4, 100])('a view has just its groups, in pages of %i rows', (limit) => {
  const harness = start('view', [1, 2, 3, 4, 5, 6])
  harness.set(3, 'b', 'new')
  harness.flush()
  const view = harness.cache.snapshotToSend(2, 3, 5)
  harness.set(2, 'a', 'later')
  harness.set(5, 'c', undefined)
  harness.flush()
  expect(readAll(harness, view, limit)).toEqual(rowsOf(OLD, { ...OLD, b: 'new' }, OLD))
})

test('a view marks the end of an empty group', () => {
  const harness = start('empty', [2])
  expect(readAll(harness, harness.cache.snapshotToSend(1, 2, 3, 4), 2)).toEqual(
    rowsOf({}, OLD, {}, {})
  )
})

test('a view omits a snapshot that one of its groups is receiving', () => {
  const harness = start('generations')
  harness.wait((done) => harness.cache.receive(1, 2).put(rowsOf(NEW, NEW), done))
  expect(readAll(harness, harness.cache.snapshotToSend(1, 2), 2)).toEqual(rowsOf(OLD, OLD))
})

test.each([1, 2, 3, 100])('a snapshot in pages of %i rows replaces and drops groups', (size) => {
  const harness = start('receive')
  const writer = harness.cache.receive(1, 3)
  const rows = rowsOf(NEW, { e: 'new' })
  for (let i = 0; i < rows.length; i += size)
    harness.wait((done) => writer.put(rows.slice(i, i + size), done))
  expect(stored(harness)).toEqual([OLD, OLD, OLD, OLD])
  for (const group of [3, 4]) harness.set(group, 'a', 'unflushed')
  expect(harness.wait((done) => writer.finish([4], done))).toBeUndefined()
  expect([harness.cache.dirtyGroups, harness.cache.isReceivingSnapshot]).toEqual([[], false])
  expect(GROUPS.map((group) => harness.get(group, 'a'))).toEqual([
    undefined,
    'old',
    undefined,
    undefined
  ])
  harness.run(1_000)
  // The version, four pointers and six rows.
  expect(harness.keys()).toHaveLength(11)
  harness.crash()
  expect(stored(harness)).toEqual([NEW, OLD, { e: 'new' }, {}])
  expect(GROUPS.map((group) => harness.cache.isStored(group))).toEqual([true, true, true, false])
})

test.each<[string, (harness: CacheHarness, writer: SnapshotWriter) => void]>([
  ['an abort', (_, writer) => writer.abort()],
  ['a power cut', (harness) => harness.crash()]
])('after %s, the received rows of all groups are deleted', (_, interrupt) => {
  const harness = start('interrupted')
  const clean = harness.keys()
  const writer = harness.cache.receive(1, 2, 3)
  harness.wait((done) => writer.put(rowsOf(NEW, NEW), done))
  interrupt(harness, writer)
  harness.run(10_000)
  expect([harness.keys(), harness.cache.isReceivingSnapshot]).toEqual([clean, false])
})

test.each<[string, (harness: CacheHarness) => void, Content[]]>([
  [
    'a snapshot',
    (harness) => {
      const writer = harness.cache.receive(1, 3)
      harness.wait((done) => writer.put(rowsOf(NEW, NEW), done))
      writer.finish([4], () => {})
    },
    [NEW, OLD, NEW, {}]
  ],
  ['a drop', ({ cache }) => cache.drop([1, 3, 4], () => {}), [{}, OLD, {}, {}]]
])('despite a power cut, %s changes all of its groups or none', (_, change, expected) => {
  const outcomes = new Set<string>()
  for (let i = 0; i < 40; i++) {
    const harness = start(`power cut ${i}`)
    change(harness)
    harness.run((i * i) / 40)
    harness.crash()
    harness.run(1_000)
    outcomes.add(JSON.stringify(stored(harness)))
  }
  const allowed = [expected, [OLD, OLD, OLD, OLD]]
  expect(outcomes).toEqual(new Set(allowed.map((state) => JSON.stringify(state))))
})
