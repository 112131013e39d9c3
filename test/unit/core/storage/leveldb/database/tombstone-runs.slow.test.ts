import { beforeEach, describe, expect, test } from 'vitest'
import type {
  KeysQuery,
  KeyTexts,
  StateWrite
} from '../../../../../../src/base/platform/state-store.ts'
import { utf8 } from '../../../../../../src/base/protocol/bytes.ts'
import { keyAfter } from '../../../../../../src/base/protocol/reads/scan.ts'
import { prefixRange } from '../../../../../../src/core/storage/layout/store-keys.ts'
import { TombstoneRuns } from '../../../../../../src/core/storage/leveldb/database/tombstone-runs.ts'
import { keyText } from '../../../../../../src/core/storage/structures/key-text.ts'
import { CountingLevel } from './counting-level.ts'

// These tests count an iterator's steps, which also serve as the clock. database.test.ts and
// views.test.ts compare the pages of real LevelDB with a model.

const DELETED = 2_000
const LIMITS = { tombstonesMin: 32, deletesPerSample: 7, readMsPerSearch: 200, runsMax: 4 }
let level: CountingLevel
let runs: TombstoneRuns

function restart(): void {
  level.flushMemtable()
  runs = new TombstoneRuns(level, { ...LIMITS, memtableBytes: 2 ** 20, now: () => level.steps })
}

beforeEach(() => {
  level = new CountingLevel()
  restart()
})

const keysOf = (prefix: string, from: number, count: number): string[] =>
  Array.from({ length: count }, (_, i) => prefix + String(from + i).padStart(6, '0'))

async function write(puts: readonly string[], deletes: readonly string[] = []): Promise<void> {
  const batch: StateWrite[] = [
    ...puts.map((key) => ({ key: utf8(key), value: Uint8Array.of() })),
    ...deletes.map((key) => ({ key: utf8(key), value: undefined }))
  ]
  await runs.write(batch, async () => level.write(batch))
  await runs.endSearch()
}

async function scan(prefix: string, reverse = false, limit = 5): Promise<string[]> {
  const page = await runs.page({ ...prefixRange(utf8(prefix)), reverse }, limit)
  await runs.endSearch()
  return page.map(([key]) => keyText(key))
}

async function stepsOf(work: () => Promise<unknown>): Promise<number> {
  const before = level.steps
  await work()
  return level.steps - before
}

describe.each([false, true])('reverse: %s', (reverse) => {
  const inOrder = (keys: string[]): string[] => (reverse ? keys.toReversed() : keys)

  test.each([
    { live: ['ka', 'kz'], isRestarted: false },
    { live: ['ka', 'kz'], isRestarted: true },
    { live: ['ka', 'km000700x', 'km001400x', 'kz'], isRestarted: true },
    { live: [], isRestarted: false }
  ])(
    'scans step over deleted keys only once after a restart: %j',
    async ({ live, isRestarted }) => {
      await write(live, keysOf('km', 0, DELETED))
      if (isRestarted) {
        restart()
        expect(await stepsOf(() => scan('k', reverse))).toBeGreaterThan(DELETED)
      }
      for (const prefix of ['k', 'ka', 'kb', 'kc', 'km', 'km0003', 'kx', 'ky', 'kz']) {
        const expected = inOrder(live.filter((key) => key.startsWith(prefix)))
        const check = async () => expect(await scan(prefix, reverse)).toEqual(expected)
        expect(await stepsOf(check)).toBeLessThan(20)
      }
    }
  )

  test('an empty scan reveals the deleted keys next to it', async () => {
    await write(['a', 'z'], keysOf('m', 0, DELETED))
    restart()
    await scan(reverse ? 'n' : 'b', reverse)
    expect(await stepsOf(() => scan(reverse ? 'o' : 'c', reverse))).toBe(0)
  })

  test.each([0, 50])(
    'a queue with a backlog of %i costs what passes through it',
    async (backlog) => {
      const keys = inOrder(keysOf('q', 0, 2 * DELETED))
      await write(['a', ...keys.slice(DELETED, DELETED + backlog), 'z'], keys.slice(0, DELETED))
      await scan('q', reverse)
      for (let head = DELETED; head < DELETED + 1_000; head += 10) {
        const steps = await stepsOf(async () => {
          await write(keys.slice(head + backlog, head + backlog + 10))
          const taken = await scan('q', reverse, 10)
          expect(taken).toEqual(keys.slice(head, head + 10))
          await write([], taken)
        })
        expect(steps).toBeLessThan(150)
      }
    }
  )

  test('keys that come and go among deleted keys cost only themselves', async () => {
    await write(['a', 'b', 'y', 'z'], keysOf('m', 0, DELETED))
    await scan('m', reverse)
    const added = ['m000500', 'm001000', 'm001001']
    const steps = await stepsOf(async () => {
      await write(added)
      expect(await scan('m', reverse)).toEqual(inOrder(added))
      await write([], ['b', ...added, 'y'])
      expect(await scan('m', reverse)).toEqual([])
    })
    expect(steps).toBeLessThan(50)
  })
})

test.each([1, 2, 3, 99])('lists of %i keys avoid the runs, and lose no key', async (countMax) => {
  const live = ['ka', 'kb', 'km000700x', 'km001400x', 'ky', 'kz']
  await write(live, keysOf('km', 0, DELETED))
  await scan('k', false, 99)
  const list = async (part: KeysQuery): Promise<KeyTexts> => {
    const keys = (await level.page(part, part.countMax)).map(([key]) => key)
    const last = keys[part.countMax - 1]
    return { texts: keys.map(keyText), next: last && keyAfter(last) }
  }
  const lists: (readonly string[])[] = []
  const steps = await stepsOf(async () => {
    for (let gte: Uint8Array | undefined = utf8('k'); gte !== undefined;) {
      const query: KeysQuery = { gte, lt: utf8('l'), countMax, bytesMax: 999 }
      const { texts, next } = await runs.listKeys(query, list)
      lists.push(texts)
      gte = next
    }
  })
  expect(lists.flat()).toEqual(live)
  expect(lists.length).toBeLessThanOrEqual(Math.ceil((live.length + 1) / countMax))
  expect(steps).toBeLessThan(30)
})

test('the least recently read run is forgotten first', async () => {
  for (const prefix of 'abcde') await write([prefix], keysOf(prefix, 0, 300))
  restart()
  for (const prefix of 'abcdae') await scan(prefix)
  expect(await stepsOf(() => scan('a'))).toBeLessThan(5)
  expect(await stepsOf(() => scan('b'))).toBeGreaterThan(300)
})

test('a row that a page skips is not taken for deleted', async () => {
  await write(['ka', 'kb', 'kz'], keysOf('km', 0, DELETED))
  restart()
  const skip = (key: Uint8Array) => (keyText(key) === 'ka' ? utf8('kc') : undefined)
  expect(await runs.page({ ...prefixRange(utf8('k')), skip }, 5)).toHaveLength(2)
  await runs.endSearch()
  expect(await scan('k')).toEqual(['ka', 'kb', 'kz'])
})

test('a row that a search cannot read is not taken for deleted', async () => {
  await write(['a', 'b', 'z'], keysOf('m', 0, DELETED))
  restart()
  level.unreadableKey = 'b'
  expect(await scan('m')).toEqual([])
  level.unreadableKey = undefined
  expect(await scan('b')).toEqual(['b'])
})

test.each(['b', 'y'])('a run does not grow over the unreadable row %s', async (key) => {
  await write([...'abcxyz'], keysOf('m', 0, DELETED))
  await scan('m')
  level.unreadableKey = key
  await write([], ['c', 'x'])
  level.unreadableKey = undefined
  expect(await scan(key)).toEqual([key])
})

test('the rows of a batch that fails after it was written are found', async () => {
  await write([], keysOf('m', 0, DELETED))
  await scan('m')
  const batch = [{ key: utf8('m'), value: utf8('') }]
  const commit = (): Promise<void> => {
    level.write(batch)
    return Promise.reject(new Error('failed'))
  }
  await expect(runs.write(batch, commit)).rejects.toThrow('failed')
  expect(await scan('m')).toEqual(['m'])
})
