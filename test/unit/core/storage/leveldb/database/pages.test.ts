import fs from 'node:fs'
import os from 'node:os'
import path from 'node:path'
import { afterEach, beforeEach, describe, expect, test } from 'vitest'
import { DiskFault } from '../../../../../../src/base/platform/disk.ts'
import {
  type KeyRange,
  type KeyTexts,
  PAGE_BYTES
} from '../../../../../../src/base/platform/state-store.ts'
import { utf8 } from '../../../../../../src/base/protocol/bytes.ts'
import { Database } from '../../../../../../src/core/storage/leveldb/database/database.ts'
import { keyText } from '../../../../../../src/core/storage/structures/key-text.ts'

const ALL = { gte: utf8('a'), lt: utf8('z') }
const OPTIONS = { writeBufferBytes: 16 * PAGE_BYTES, sync: false }
let directory = ''
let database: Database

beforeEach(async () => {
  directory = fs.mkdtempSync(path.join(os.tmpdir(), 'keymesh-pages-'))
  database = await Database.open(directory, OPTIONS)
})
afterEach(async () => {
  await database.close()
  fs.rmSync(directory, { recursive: true })
})

/** Puts the row `c` into a table that is not open yet, and the other rows into the memtable. */
async function writeAroundTable(valueBytes: number): Promise<string> {
  const write = (keys: string): Promise<void> =>
    database.write([...keys].map((key) => ({ key: utf8(key), value: new Uint8Array(valueBytes) })))
  await write('c')
  await database.compact(ALL.gte, ALL.lt)
  await database.close()
  database = await Database.open(directory, OPTIONS)
  await write('abde')
  return path.join(directory, ...fs.readdirSync(directory).filter((name) => name.endsWith('.ldb')))
}

async function keysOf(range: KeyRange, limit: number): Promise<string> {
  const page = await database.read((readPage) => readPage(range, limit))
  return page.map(([key]) => keyText(key)).join('')
}

describe.each([
  { page: 'the last page', range: ALL, limit: 9, valueBytes: 1 },
  { page: 'a full page', range: ALL, limit: 3, valueBytes: 1 },
  { page: 'a page of ASCII rows', range: { ...ALL, isAscii: true }, limit: 3, valueBytes: 1 },
  {
    page: 'a page of large ASCII rows',
    range: { ...ALL, isAscii: true },
    limit: 4,
    valueBytes: Math.ceil(PAGE_BYTES / 3)
  },
  { page: 'a full reverse page', range: { ...ALL, reverse: true }, limit: 3, valueBytes: 1 },
  { page: 'a page of large rows', range: ALL, limit: 9, valueBytes: Math.ceil(PAGE_BYTES / 3) },
  {
    page: 'a page that skips rows',
    range: { ...ALL, skip: (key: Uint8Array) => (keyText(key) === 'a' ? utf8('c') : ALL.lt) },
    limit: 9,
    valueBytes: 1
  }
])('$page', ({ range, limit, valueBytes }) => {
  test('fails as long as a table cannot be opened', async () => {
    const table = await writeAroundTable(valueBytes)
    fs.renameSync(table, `${table}.moved`)
    await expect(keysOf(range, limit)).rejects.toThrow(DiskFault)
    fs.renameSync(`${table}.moved`, table)
    expect(await keysOf(range, limit)).toContain('c')
  })

  test('fails if a block cannot be decoded', async () => {
    const table = await writeAroundTable(valueBytes)
    fs.writeFileSync(table, fs.readFileSync(table).fill(0x7f, 0, 8))
    await expect(keysOf(range, limit)).rejects.toMatchObject({ isDamage: true })
  })
})

test.each([[[0, 0x7f]], [[0xc3, 0xa4]], [[0xff]], [[0xef, 0xbb, 0xbf]]])(
  'the hint `isAscii` changes no row or bound with the bytes %j',
  async (bytes) => {
    const key = Uint8Array.of(0x62, ...bytes)
    const rows = [
      [utf8('a'), Uint8Array.from(bytes)],
      [key, utf8('')],
      [utf8('c'), utf8('c')]
    ] as const
    await database.write(rows.map((row) => ({ key: row[0], value: row[1] })))
    const read = (range: Partial<KeyRange>) =>
      database.read((readPage) => readPage({ ...ALL, ...range, isAscii: true }, 9))
    expect(await read({ lt: utf8('b') })).toEqual(rows.slice(0, 1))
    expect(await read({ gte: utf8('b') })).toEqual(rows.slice(1))
    expect(await read({ gte: key })).toEqual(rows.slice(1))
    expect(await read({ lt: key })).toEqual(rows.slice(0, 1))
    expect(await read({ reverse: true })).toEqual(rows.toReversed())
  }
)

/** The lists in which `ALL` is read. */
async function listsOf(countMax: number, bytesMax = PAGE_BYTES): Promise<(readonly string[])[]> {
  const lists: (readonly string[])[] = []
  for (let gte: Uint8Array | undefined = ALL.gte; gte !== undefined;) {
    const { texts, next }: KeyTexts = await database.listKeys({ ...ALL, gte, countMax, bytesMax })
    lists.push(texts)
    gte = next
  }
  return lists
}

test.each([[[0, 0x7f]], [[0xc3, 0xa4]], [[0xff]]])(
  'a list keeps a key with the bytes %j, wherever it ends',
  async (bytes) => {
    const keys = [utf8('a'), Uint8Array.of(0x62, ...bytes), utf8('c')]
    await database.write(keys.map((key) => ({ key, value: Uint8Array.of(0xff) })))
    for (const countMax of [1, 2, 3, 4])
      expect((await listsOf(countMax)).flat()).toEqual(keys.map(keyText))
  }
)

test('a list of long keys ends soon after its limit of bytes', async () => {
  const texts = Array.from({ length: 100 }, (_, i) => `k${100 + i}`.padEnd(1_000, 'x'))
  await database.write(texts.map((text) => ({ key: utf8(text), value: utf8('v') })))
  for (const bytesMax of [0, 8_000]) {
    const lists = await listsOf(4_096, bytesMax)
    expect(lists.flat()).toEqual(texts)
    expect(Math.max(...lists.map(({ length }) => length))).toBe(1 + bytesMax / 1_000)
  }
})

test.each([3, 9])('a list of %i keys fails as long as a table cannot be opened', async (count) => {
  const table = await writeAroundTable(1)
  const list = () => database.listKeys({ ...ALL, countMax: count, bytesMax: PAGE_BYTES })
  fs.renameSync(table, `${table}.moved`)
  await expect(list()).rejects.toThrow(DiskFault)
  fs.renameSync(`${table}.moved`, table)
  expect((await list()).texts).toContain('c')
})

test.each([3, 200])('a database may close while it reads %i ASCII rows', async (limit) => {
  await writeAroundTable(PAGE_BYTES / 16)
  const reads = Array.from({ length: 8 }, () =>
    keysOf({ ...ALL, isAscii: true }, limit).catch((error) => error.name)
  )
  await database.close()
  for (const keys of await Promise.all(reads)) expect(keys).toMatch(/^abc|^DiskFault$/)
})
