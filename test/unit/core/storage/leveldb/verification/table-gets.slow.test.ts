import fs from 'node:fs'
import os from 'node:os'
import path from 'node:path'
import { afterAll, expect, test } from 'vitest'
import { seededRandom } from '../../../../../../src/base/platform/random.ts'
import type { StateStore, StateWrite } from '../../../../../../src/base/platform/state-store.ts'
import { utf8 } from '../../../../../../src/base/protocol/bytes.ts'
import { OLD_STORES } from '../../../../../../src/core/migration/stores/old-stores.ts'
import { AFTER_ALL_KEYS } from '../../../../../../src/core/storage/layout/store-keys.ts'
import { MemtableKeys } from '../../../../../../src/core/storage/leveldb/database/memtable-keys.ts'
import { openVerifiedLevel } from '../../../../../../src/core/storage/leveldb/verification/verified-store.ts'
import { closeStore } from '../../../../../../src/node/lifecycle.ts'
import { scaled } from '../../../../../scale.ts'

// Goal: a get that reads the tables itself returns what LevelDB would, and causes no compaction.

const root = fs.mkdtempSync(path.join(os.tmpdir(), 'keymesh-table-gets-'))
afterAll(() => fs.rmSync(root, { recursive: true }))

const open = (name: string): Promise<StateStore> =>
  openVerifiedLevel(path.join(root, name), { migration: OLD_STORES, writeBufferBytes: 64 * 1024 })
const keyOf = (n: number): Uint8Array => utf8(`key/${n}`)
const textOf = (value: Uint8Array | undefined) => value && Buffer.from(value).toString('latin1')

async function write(store: StateStore, batch: readonly StateWrite[]): Promise<void> {
  expect(await new Promise((done) => store.write(batch, done))).toBeUndefined()
}

async function compact(store: StateStore, first: Uint8Array, last = first): Promise<void> {
  expect(await new Promise((done) => store.compact(first, last, done))).toBeUndefined()
}

test('gets return the last write while memtables fill and tables move', async () => {
  const name = 'model'
  const random = seededRandom(name)
  const model = new Map<number, string | undefined>()
  let store = await open(name)
  const drawValue = (): Uint8Array | undefined => {
    const length = random.below(400) === 0 ? 40_000 : random.below(300)
    if (random.below(5) === 0) return undefined
    return random.below(2) === 0 ? random.bytes(length) : new Uint8Array(length).fill(length)
  }
  const check = (keys: Iterable<number>): void => {
    const wrong = [...keys].filter((n) => textOf(store.get(keyOf(n))) !== model.get(n))
    expect(wrong).toEqual([])
  }
  const drawKeys = (count: number) => Array.from({ length: count }, () => random.below(2_000))
  let recent: number[] = []
  for (let step = 1; step <= scaled(120, 3_000); step++) {
    const keys = drawKeys(1 + random.below(200))
    const batch = keys.map((n) => ({ key: keyOf(n), value: drawValue() }))
    const compacting = random.below(10) === 0 && compact(store, keyOf(1), keyOf(5))
    await write(store, batch)
    for (const [i, n] of keys.entries()) model.set(n, textOf(batch[i]?.value))
    check([...keys, ...recent, ...drawKeys(50)])
    await compacting
    recent = [...keys.slice(0, 20), ...recent.slice(0, 100)]
    if (step % 50 !== 0) continue
    await closeStore(store)
    store = await open(name)
  }
  check(model.keys())
  await closeStore(store)
})

test('gets that pass newer tables do not have them compacted', async () => {
  const store = await open('seeks')
  const keys = Array.from({ length: 1_000 }, (_, n) => keyOf(n))
  const writes = (some: readonly Uint8Array[]) => some.map((key) => ({ key, value: key }))
  for (const batch of [keys, [keyOf(0), keyOf(999)], [keyOf(0), keyOf(999)]]) {
    await write(store, writes(batch))
    await compact(store, AFTER_ALL_KEYS)
  }
  // This get finds its key in the last memtable, and reads the manifest.
  store.get(keyOf(0))
  expect(keys.map((key) => textOf(store.get(key)))).toEqual(keys.map(textOf))
  expect(store.get(keyOf(1_000))).toBeUndefined()
  // This waits for a running compaction.
  await compact(store, AFTER_ALL_KEYS)
  await closeStore(store)
  expect(fs.readFileSync(path.join(root, 'seeks', 'LOG'), 'latin1')).not.toContain('Compacting')
})

test('a key whose log is unknown counts as unflushed until a later log is known', async () => {
  const directory = path.join(root, 'unlisted')
  const memtables = new MemtableKeys(directory, 64 * 1024)
  const writeTo = (log: string | undefined, n: number): Promise<void> =>
    memtables.write([{ key: keyOf(n), value: undefined }], async () => {
      if (log === undefined) return
      fs.mkdirSync(directory, { recursive: true })
      await fs.promises.appendFile(path.join(directory, log), 'batch')
    })
  await writeTo(undefined, 0)
  const lastLogs: number[] = []
  for (const log of ['000003.log', '000003.log', '000005.log', '000007.log']) {
    await writeTo(log, 1)
    lastLogs.push(memtables.lastLogOf(keyOf(0)))
  }
  expect(lastLogs).toEqual([Infinity, Infinity, Infinity, 3])
})
