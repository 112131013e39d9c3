import fs from 'node:fs'
import os from 'node:os'
import path from 'node:path'
import { expect, onTestFinished, test } from 'vitest'
import { type StateStore, ViewExpired } from '../../../../../../src/base/platform/state-store.ts'
import { utf8 } from '../../../../../../src/base/protocol/bytes.ts'
import { OLD_STORES } from '../../../../../../src/core/migration/stores/old-stores.ts'
import { isOldValuesDirectory } from '../../../../../../src/core/storage/leveldb/database/old-values.ts'
import { openLevel } from '../../../../../../src/core/storage/leveldb/database/open-level.ts'
import { openVerifiedLevel } from '../../../../../../src/core/storage/leveldb/verification/verified-store.ts'

const key = utf8('key')

const put = (store: StateStore, value: string): Promise<unknown> =>
  new Promise((resolve) => store.write([{ key, value: utf8(value) }], resolve))

async function open(openStore: (directory: string) => Promise<StateStore> = openLevel) {
  const directory = fs.mkdtempSync(path.join(os.tmpdir(), 'keymesh-prefetch-'))
  const store = await openStore(directory)
  onTestFinished(async () => {
    await new Promise<void>((resolve) => store.close(resolve))
    fs.rmSync(directory, { recursive: true })
  })
  await put(store, 'old')
  return { store, directory }
}

test('a batch does not wait for the prefetches that are queued', async () => {
  const { store } = await open()
  const prefetch = () => new Promise((resolve) => store.prefetch(key, resolve))
  const prefetches = Array.from({ length: 500 }, prefetch)
  await put(store, 'new')
  const values = await Promise.all(prefetches)
  expect([values[0], values.at(-1)]).toEqual([utf8('old'), utf8('new')])
})

test('a brief view that waits between its pages expires, and keeps no old values', async () => {
  const { store, directory } = await open()
  const range = { gte: utf8('a'), lt: utf8('z'), isBrief: true }
  const view = store.view(range)
  const page = () => new Promise((resolve) => view.page(range, 1, resolve))
  expect(await page()).toBeUndefined()
  await put(store, 'new')
  expect(fs.readdirSync(directory).filter(isOldValuesDirectory)).toEqual([])
  expect(await page()).toBeInstanceOf(ViewExpired)
})

const prefetched = (store: StateStore, one: Uint8Array): Promise<unknown> =>
  new Promise((resolve) => store.prefetch(one, resolve))

test('a get after a prefetch has its own bytes, and sees every batch', async () => {
  const { store } = await open()
  const absent = utf8('absent')
  await Promise.all([prefetched(store, key), prefetched(store, absent)])
  store.get(key)?.fill(0)
  expect([store.get(key), store.get(absent)]).toEqual([utf8('old'), undefined])
  const batch = [
    { key, value: undefined },
    { key: absent, value: utf8('new') }
  ]
  await new Promise((resolve) => store.write(batch, resolve))
  expect([store.get(key), store.get(absent)]).toEqual([undefined, utf8('new')])
})

test('a prefetched row that has outlasted one batch does not hide the next', async () => {
  const { store } = await open()
  await prefetched(store, key)
  await new Promise((resolve) => store.write([{ key: utf8('other'), value: key }], resolve))
  await put(store, 'new')
  expect(store.get(key)).toEqual(utf8('new'))
})

/** Writes each batch to a table of its own, so that the later tables lie above the earlier. */
async function writeTables(store: StateStore, ...batches: readonly string[][]): Promise<void> {
  for (const [i, keys] of batches.entries()) {
    const batch = keys.map((one) => ({ key: utf8(one), value: utf8(`${i}`.repeat(200)) }))
    await new Promise((resolve) => store.write(batch, resolve))
    await new Promise((resolve) => store.compact(utf8('~'), utf8('~'), resolve))
  }
}

test('prefetched gets cause no compaction, unlike plain ones', async () => {
  const { store, directory } = await open()
  await writeTables(store, ['a', 'z'], ['a', 'z'])
  const log = (): string => fs.readFileSync(path.join(directory, 'LOG'), 'utf8')
  for (let i = 0; i < 300; i++) {
    await prefetched(store, utf8(`key${i}`))
    expect(store.get(utf8(`key${i}`))).toBeUndefined()
  }
  expect(log()).not.toMatch(/Compacting/)
  for (let i = 0; i < 300; i++) store.get(utf8('l'))
  await expect.poll(log).toMatch(/Compacting/)
})

test('a prefetch does not replace an unreadable row by an older one', async () => {
  const { store, directory } = await open()
  await writeTables(store, ['key'], ['key'])
  const tables = fs.readdirSync(directory).filter((name) => name.endsWith('.ldb'))
  // This changes the uncompressed length of the first block.
  fs.writeFileSync(path.join(directory, tables.sort().at(-1) ?? ''), '\x01', { flag: 'r+' })
  expect(await prefetched(store, key)).toBeUndefined()
  expect(() => store.get(key)).toThrow(/Corruption/)
})

test('a damaged key in a table of other rows does not hide a prefetched row', async () => {
  const { store, directory } = await open((at) => openVerifiedLevel(at, { migration: OLD_STORES }))
  // The first key fills a block. The row lies between that key and the block's separator, "b".
  await writeTables(store, ['key'], ['a'.repeat(5_000), 'zebra'])
  const row = { key: utf8('ab'), value: utf8('intact') }
  await new Promise((resolve) => store.write([row], resolve))
  const tables = fs.readdirSync(directory).filter((name) => name.endsWith('.ldb'))
  const file = path.join(directory, tables.sort().at(-1) ?? '')
  const descriptor = fs.openSync(file, 'r+')
  // One wrong bit makes the first key of the next block sort before the row.
  fs.writeSync(descriptor, ':', fs.readFileSync(file).indexOf('zeb'))
  fs.closeSync(descriptor)
  expect(store.get(row.key)).toEqual(row.value)
  await prefetched(store, row.key)
  expect(() => store.get(row.key)).toThrow('is damaged')
})
