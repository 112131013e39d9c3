import fs from 'node:fs'
import os from 'node:os'
import path from 'node:path'
import * as fc from 'fast-check'
import { afterEach, beforeEach, expect, test } from 'vitest'
import { usedBytes } from '../../../../../../cluster/disk-usage.ts'
import type { DiskFault } from '../../../../../../src/base/platform/disk.ts'
import { seededRandom } from '../../../../../../src/base/platform/random.ts'
import {
  CONSECUTIVE_PAGES_MAX,
  isLastPage,
  type KeyRange,
  type PageEntry,
  type StateStore,
  type StateView,
  type StateWrite,
  ViewExpired
} from '../../../../../../src/base/platform/state-store.ts'
import { rangeAfter } from '../../../../../../src/core/storage/layout/store-keys.ts'
import {
  type LevelOptions,
  openLevel
} from '../../../../../../src/core/storage/leveldb/database/open-level.ts'
import { closeStore } from '../../../../../../src/node/lifecycle.ts'
import { scaled } from '../../../../../scale.ts'
import { splitKeysIn } from '../../../../../support/storage/split-keys-in.ts'

type Entries = readonly PageEntry[]

const ALL: KeyRange = { gte: Uint8Array.of(), lt: Uint8Array.of(0xff) }
let directory = ''
let store: StateStore

beforeEach(async () => {
  directory = fs.mkdtempSync(path.join(os.tmpdir(), 'keymesh-views-'))
  store = await openLevel(directory)
})
afterEach(async () => {
  await closeStore(store)
  fs.rmSync(directory, { recursive: true })
})

async function reopen(options: LevelOptions): Promise<void> {
  await closeStore(store)
  store = await openLevel(directory, options)
}

const write = (batch: readonly StateWrite[]): Promise<void> =>
  new Promise((resolve, reject) =>
    store.write(batch, (fault) => (fault ? reject(fault) : resolve()))
  )
const page = (view: StateView, range: KeyRange, limit: number): Promise<Entries> =>
  new Promise((resolve, reject) =>
    view.page(range, limit, (fault, entries) => (fault ? reject(fault) : resolve(entries)))
  )
const keyOf = (number: number): Uint8Array => Uint8Array.of(number >> 8, number & 0xff)
const put = (number: number, byte: number, length = 1): StateWrite => ({
  key: keyOf(number),
  value: new Uint8Array(length).fill(byte)
})
const numbers = (count: number): number[] => Array.from({ length: count }, (_, i) => i)
const savedDirectories = (): string[] =>
  fs.readdirSync(directory).filter((name) => name.startsWith('view-'))
const describeEntry = ([key, value]: Entries[number]): string =>
  `${key.join('.')}=${value[0]}x${value.length}`

async function readAll(view: StateView, range: KeyRange, limit: number): Promise<string[]> {
  const found: string[] = []
  for (let rest = range; ;) {
    const entries = await page(view, rest, limit)
    expect(entries.length).toBeLessThanOrEqual(limit)
    found.push(...entries.map(describeEntry))
    const last = entries.at(-1)
    if (last === undefined || isLastPage(entries, limit)) return found
    rest = rangeAfter(rest, last[0])
  }
}

test('compactions split no key over two files, although a view is open', async () => {
  await reopen({ writeBufferBytes: 1024 * 1024 })
  const random = seededRandom('split keys')
  const value = random.bytes(100_000)
  await write([put(0, 0)])
  const view = store.view(ALL)
  for (let round = 0; round < 8; round++) {
    const keys = numbers(5).map(() => random.bytes(8))
    for (let i = 0; i < 4; i++) await write(keys.map((key) => ({ key, value })))
    await new Promise((done) => store.compact(ALL.gte, ALL.lt, done))
    expect(splitKeysIn(directory)).toEqual([])
  }
  expect(await readAll(view, ALL, 10)).toEqual(['0.0=0x1'])
})

test('neither scans nor writes starve', async () => {
  await write(numbers(600).map((i) => put(i, 0)))
  let [writes, scans] = [0, 0]
  const isDone = (): boolean => writes >= 10 && scans >= 10
  const scan = async (): Promise<void> => {
    for (; !isDone(); scans++) {
      const view = store.view(ALL)
      expect(await readAll(view, ALL, 200)).toHaveLength(600)
      view.release()
    }
  }
  const scanning = numbers(4).map(scan)
  for (; !isDone(); writes++) await write([put(599, writes)])
  await Promise.all(scanning)
})

const KEYS = 40
const changeOf = (lengths: readonly number[]) =>
  fc.record({
    key: fc.nat(KEYS - 1),
    length: fc.constantFrom(...lengths)
  })
const stepOf = (lengths: readonly number[]) =>
  fc.record({
    changes: fc.array(changeOf(lengths), { minLength: 1, maxLength: 25 }),
    reader: fc.option(
      fc.record({
        from: fc.nat(KEYS / 2),
        to: fc.integer({ min: KEYS / 2, max: KEYS }),
        reverse: fc.boolean(),
        limit: fc.constantFrom(1, 2, 5, 100),
        /** How many batches are written before the view is read. */
        delay: fc.nat(3)
      })
    )
  })

/** Compares views with a model, while values of these lengths are written. -1 deletes a key. */
async function checkViews(lengths: readonly number[]): Promise<void> {
  const model = new Map<number, Uint8Array>()
  let version = 0
  const property = fc.property(fc.array(stepOf(lengths), { maxLength: 8 }), async (steps) => {
    const written = steps.map(() => Promise.withResolvers<void>())
    const checks: Promise<unknown>[] = []
    for (const [i, { changes, reader }] of steps.entries()) {
      if (reader !== null) {
        const { from, to, reverse, limit, delay } = reader
        const range = { gte: keyOf(from), lt: keyOf(to), reverse }
        const rows = [...model].filter(([key]) => key >= from && key < to)
        const sorted = rows.sort(([a], [b]) => (reverse ? b - a : a - b))
        const expected = sorted.map(([key, value]) => describeEntry([keyOf(key), value]))
        const view = store.view(range)
        const start = delay === 0 ? undefined : written[i + delay - 1]?.promise
        const found = Promise.resolve(start).then(() => readAll(view, range, limit))
        checks.push(expect(found.finally(() => view.release())).resolves.toEqual(expected))
      }
      const batch = changes.map(({ key, length }) => {
        const value = length < 0 ? undefined : new Uint8Array(length).fill(version++)
        if (value === undefined) model.delete(key)
        else model.set(key, value)
        return { key: keyOf(key), value }
      })
      await write(batch)
      written[i]?.resolve()
    }
    await Promise.all(checks)
  })
  await fc.assert(property, { numRuns: scaled(20, 150), endOnFailure: true })
}

test('a view shows the moment of its creation, whatever is written meanwhile', async () => {
  // Three of the large values fill a page.
  await checkViews([-1, -1, 0, 3, 3, 3, 400_000])
}, 120_000)

test('a view misses no key, although every tombstone counts as a run to avoid', async () => {
  await reopen({
    runLimits: { tombstonesMin: 1, deletesPerSample: 1, readMsPerSearch: 0, runsMax: 8 }
  })
  await checkViews([-1, -1, -1, 0, 3])
}, 120_000)

test('a view that is opened during a write shows all of it or nothing', async () => {
  const count = 2_000
  await write(numbers(count).map((i) => put(i, 0)))
  const views: StateView[] = []
  let isWriting = true
  const writing = write(numbers(count).map((i) => put(i, 1))).finally(() => {
    isWriting = false
  })
  const firstPages: Promise<Entries>[] = []
  while (isWriting && views.length < 8) {
    const view = store.view()
    views.push(view)
    firstPages.push(page(view, ALL, 1))
    await new Promise(setImmediate)
  }
  await writing
  for (const [i, view] of views.entries()) {
    const entries = [...((await firstPages[i]) ?? []), ...(await page(view, ALL, count))]
    expect(new Set(entries.map(([, value]) => value[0])).size).toBe(1)
  }
})

test('only keys that a view has yet to read are saved, and only until its release', async () => {
  await write(numbers(10).map((i) => put(i, 0)))
  const view = store.view({ gte: keyOf(2), lt: keyOf(8) })
  await page(view, { gte: keyOf(4), lt: keyOf(8) }, 1)
  await write([put(0, 1), put(3, 1), put(8, 1)])
  expect(savedDirectories()).toEqual([])
  await write([put(7, 1)])
  expect(savedDirectories()).toHaveLength(1)
  view.release()
  await expect.poll(savedDirectories).toEqual([])
})

test.each([false, true])(
  'a view skips keys that are appended meanwhile (reverse: %s)',
  async (reverse) => {
    await write([put(0, 0), put(50, 0), put(60_000, 0)])
    const range = { ...ALL, reverse }
    const view = store.view(range)
    await write([{ key: keyOf(50), value: undefined }])
    let isRead = false
    let next = 1
    const append = (): Promise<void> => write(numbers(2_000).map(() => put(next++, 1)))
    for (let i = 0; i < 3; i++) await append()
    const [name = ''] = savedDirectories()
    expect(usedBytes(path.join(directory, name))).toBeLessThan(2_000)
    const reading = readAll(view, range, 2).finally(() => {
      isRead = true
    })
    while (!isRead && next < 50_000) await append()
    expect(isRead).toBe(true)
    const expected = ['0.0=0x1', '0.50=0x1', '234.96=0x1']
    expect(await reading).toEqual(reverse ? expected.reverse() : expected)
  }
)

/** Reads one row per page, each from the callback of the one before, while a write waits. */
function readConsecutively(pageCount: number): Promise<DiskFault | undefined> {
  const view = store.view(ALL)
  return new Promise((resolve) => {
    const read = (number: number): void =>
      view.page({ ...ALL, gte: keyOf(number) }, 1, (fault) => {
        if (fault === undefined && number + 1 < pageCount) return read(number + 1)
        view.release()
        resolve(fault)
      })
    read(0)
  })
}

test('without disk space a long read expires, while short reads and writes succeed', async () => {
  await reopen({ diskFullBytes: Number.MAX_SAFE_INTEGER })
  const batch = numbers(100).map((i) => put(i, 0))
  await write(batch)
  const [short, long] = await Promise.all([
    readConsecutively(CONSECUTIVE_PAGES_MAX),
    readConsecutively(CONSECUTIVE_PAGES_MAX + 1),
    write(batch)
  ])
  expect(short).toBeUndefined()
  expect(long).toBeInstanceOf(ViewExpired)
  expect(savedDirectories()).toEqual([])
})

test('at most eight views keep old values', async () => {
  const views = numbers(9).map(() => store.view())
  await write([put(0, 1)])
  const results = await Promise.allSettled(views.map((view) => page(view, ALL, 1)))
  expect(results.filter(({ status }) => status === 'rejected')).toMatchObject([
    { reason: expect.any(ViewExpired) }
  ])
})

test('closing removes old values, and opening removes those that a crash left', async () => {
  store.view()
  await write([put(0, 1)])
  await closeStore(store)
  expect(savedDirectories()).toEqual([])
  fs.mkdirSync(path.join(directory, 'view-1/nested'), { recursive: true })
  store = await openLevel(directory)
  expect(savedDirectories()).toEqual([])
})
