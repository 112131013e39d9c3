import { expect, test } from 'vitest'
import type { DiskFault } from '../../../../../src/base/platform/disk.ts'
import { type PageEntry, ViewExpired } from '../../../../../src/base/platform/state-store.ts'
import { StateDamaged } from '../../../../../src/core/state/rows/damage.ts'
import { GroupView } from '../../../../../src/core/storage/cache/group-view.ts'
import { statePrefix, subKeyOf } from '../../../../../src/core/storage/layout/store-keys.ts'
import { keyText } from '../../../../../src/core/storage/structures/key-text.ts'
import { numbers, recordOf } from '../values/records.ts'
import { keyOf, LIMITS, SeparatedHarness } from '../values/store-harness.ts'
import { CacheHarness } from './cache-harness.ts'

const GROUPS = [1, 2]
const [FLUSHES, KEYS_PER_FLUSH] = [10, 20]
const RECORD_BYTES = 1_000
const MIB = 1024 * 1024

/** Neighbouring keys are written by different flushes. Every seventh value stays in its row. */
function scattered(valueFileBytes = MIB) {
  const harness = new SeparatedHarness('views', { limits: { ...LIMITS, valueFileBytes } })
  const written = numbers(FLUSHES).flatMap((flush) => {
    const batch = GROUPS.flatMap((group) =>
      numbers(KEYS_PER_FLUSH).map((i) => {
        const key = keyOf(`${i}/${flush}`, group)
        return { key, value: recordOf(key, 'old', i % 7 === 0 ? 10 : undefined) }
      })
    )
    harness.write(batch)
    return batch
  })
  const expected = GROUPS.map((group) =>
    byKey(
      written.filter(({ key }) => key[4] === group).map((w) => textOf(subKeyOf(w.key), w.value))
    )
  )
  const prefixes = GROUPS.map((group) => statePrefix(group, 0))
  const view = new GroupView(harness.store, prefixes, harness.store.sortedBytesMax)
  return { harness, written, expected, view }
}

const textOf = (key: Uint8Array, value: Uint8Array): string => `${keyText(key)} ${keyText(value)}`
const byKey = (rows: readonly string[]): string[] => rows.toSorted()

function nextPage({ sim }: SeparatedHarness, view: GroupView, limit: number): readonly PageEntry[] {
  let result: DiskFault | readonly PageEntry[] | undefined
  view.next(limit, (fault, entries) => {
    result = fault ?? entries
  })
  expect(result).toBeUndefined()
  sim.runWhile(sim.now + 10_000, () => result !== undefined)
  if (!Array.isArray(result)) throw result
  expect(result.length).toBeLessThanOrEqual(limit)
  return result
}

/** The rows of each group, in the order of the view. */
function readAll(harness: SeparatedHarness, view: GroupView, limit: number, between = () => {}) {
  const groups: string[][] = [[]]
  for (let page = nextPage(harness, view, limit); page.length > 0;) {
    for (const [key, value] of page) {
      if (key.length === 0) groups.push([])
      else groups.at(-1)?.push(textOf(key, value))
    }
    between()
    page = nextPage(harness, view, limit)
  }
  return groups
}

function countReads({ disk }: SeparatedHarness): () => number {
  const read = disk.read.bind(disk)
  let reads = 0
  disk.read = (...args) => {
    reads++
    return read(...args)
  }
  return () => reads
}

test('scattered keys are read in about one call per flush and group', () => {
  const { harness, view, expected } = scattered()
  const reads = countReads(harness)
  expect(readAll(harness, view, 34).map(byKey)).toEqual(expected)
  expect(reads()).toBeLessThanOrEqual(1.5 * FLUSHES * GROUPS.length)
})

test.each([1, 2, 17, 200, 500].flatMap((limit) => [4_000, 40_000].map((bytes) => [limit, bytes])))(
  'pages of %i rows have each row once, with files of %i bytes that are overwritten meanwhile',
  (limit, valueFileBytes) => {
    const { harness, view, written, expected } = scattered(valueFileBytes)
    const overwrite = (): void => {
      const some = written.splice(0, 40)
      if (some.length === 0) return
      harness.write(some.map(({ key }) => ({ key, value: recordOf(key, 'new') })))
      harness.collect(300)
    }
    expect(readAll(harness, view, limit, overwrite).map(byKey)).toEqual(expected)
  }
)

test('a view holds back a bounded number of references', () => {
  const { harness, view } = scattered(40_000)
  const all = readAll(harness, view, 1)[0] ?? []
  const places = byKey(all).map((row, i) => Math.abs(all.indexOf(row) - i))
  // A sixteenth of a file has room for 28 references, and up to 20 short rows lie between them.
  expect(Math.max(...places)).toBeGreaterThan(1)
  expect(Math.max(...places)).toBeLessThanOrEqual(48)
})

test('a view does not return to a group whose rows it has read', () => {
  const { harness } = scattered()
  const starts: Uint8Array[] = []
  const open = harness.rows.view.bind(harness.rows)
  harness.rows.view = () => {
    const rows = open()
    const page: typeof rows.page = (range, ...rest) => {
      starts.push(range.gte)
      rows.page(range, ...rest)
    }
    return { page, release: () => rows.release() }
  }
  readAll(harness, new GroupView(harness.store, [statePrefix(1, 0)], MIB), 10)
  // New keys at the end of the group, such as blocks of the history, would be passed each time.
  expect(starts.slice(-10).map((key) => [...subKeyOf(key)])).toEqual(Array(10).fill([0xff]))
})

test('a background check reads one page of rows at a time', () => {
  const harness = new CacheHarness('check', { valueLimits: { ...LIMITS, valueFileBytes: MIB } })
  harness.run(100)
  for (const i of numbers(50)) harness.set(1, `x${99 - i}`, 'v'.repeat(200))
  harness.flush()
  const firstKey = (view: GroupView): string =>
    harness.wait((done) => view.next(5, (_, [first]) => done(keyText(first?.[0] as Uint8Array))))
  expect(firstKey(harness.cache.snapshot(1))).toBe('x50')
  expect(firstKey(harness.cache.snapshotToSend(1))).toBe('x99')
})

test('a damaged value in a run is named', () => {
  const { harness, view } = scattered()
  const [file = ''] = harness.disk.list()
  const bytes = harness.disk.read(file, 0, harness.disk.size(file)).slice()
  harness.disk.replace(file, bytes.fill(0, RECORD_BYTES + 500, RECORD_BYTES + 510))
  expect(() => readAll(harness, view, 34)).toThrow(StateDamaged)
  expect(() => readAll(harness, view, 34)).toThrow(
    expect.objectContaining({ place: { row: subKeyOf(keyOf('2/0')) } })
  )
})

test('a view that holds references back expires when a full disk needs their files', () => {
  const { harness, view, written } = scattered(40_000)
  nextPage(harness, view, 5)
  harness.write(written.map(({ key }) => ({ key, value: undefined })))
  harness.collect(60_000)
  harness.level = 'full'
  harness.collect(60_000)
  expect(() => readAll(harness, view, 5)).toThrow(ViewExpired)
})

test('a view that is released during a page of several reads starts no further read', () => {
  const { harness, view } = scattered()
  // The rows after these hold only references.
  nextPage(harness, view, FLUSHES)
  let pages = 0
  view.next(1, () => pages++)
  view.release()
  harness.sim.runWhile(harness.sim.now + 1_000, () => false)
  expect(pages).toBe(0)
})
