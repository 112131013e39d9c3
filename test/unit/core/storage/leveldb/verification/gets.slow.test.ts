import fs from 'node:fs'
import os from 'node:os'
import path from 'node:path'
import { afterAll, beforeAll, expect, test } from 'vitest'
import { DiskFault } from '../../../../../../src/base/platform/disk.ts'
import { seededRandom } from '../../../../../../src/base/platform/random.ts'
import type { StateStore, StateWrite } from '../../../../../../src/base/platform/state-store.ts'
import { utf8 } from '../../../../../../src/base/protocol/bytes.ts'
import { OLD_STORES } from '../../../../../../src/core/migration/stores/old-stores.ts'
import { UNCOMPRESSED_FILE } from '../../../../../../src/core/storage/leveldb/database/table-options.ts'
import { TableIndex } from '../../../../../../src/core/storage/leveldb/formats/file-formats.ts'
import { openVerifiedLevel } from '../../../../../../src/core/storage/leveldb/verification/verified-store.ts'
import { closeStore } from '../../../../../../src/node/lifecycle.ts'
import { changeBytes } from '../../../../../support/storage/file-damage.ts'

// Goal: no point read returns an older version when the table with the newest one is damaged.
// Method: tables are not compressed, so that LevelDB reads every part from the file each time. A
// part is damaged after the table has been verified, and a plain LevelDB would be wrong.

const root = fs.mkdtempSync(path.join(os.tmpdir(), 'keymesh-gets-'))
afterAll(() => fs.rmSync(root, { recursive: true }))

const original = path.join(root, 'original')
const [OVERWRITTEN, DELETED, CREATED] = ['k-overwritten', 'l-deleted', 'm-created']
const NEWEST = new Map([
  [OVERWRITTEN, utf8('new')],
  [DELETED, undefined],
  [CREATED, utf8('new')]
])
const open = (directory: string) => openVerifiedLevel(directory, { migration: OLD_STORES })

beforeAll(async () => {
  fs.mkdirSync(original)
  fs.writeFileSync(path.join(original, UNCOMPRESSED_FILE), '')
  const random = seededRandom('gets')
  // Each of these ends a block.
  const fillers = ['a', 'x', 'z'].map((key) => [key, random.bytes(70_000)] as const)
  const old = [OVERWRITTEN, DELETED].map((key) => [key, utf8('old')] as const)
  // Each opening turns the previous batch into a table.
  for (const rows of [[...fillers, ...old], [...fillers, ...NEWEST], []]) {
    const batch: StateWrite[] = rows.map(([key, value]) => ({ key: utf8(key), value }))
    const store = await open(original)
    await new Promise((done) => store.write(batch, done))
    await closeStore(store)
  }
})

type Damage = (table: Buffer, key: string) => readonly [offset: number, bytes: Uint8Array]

function partsOf(table: Buffer) {
  const index = new TableIndex(table.length, (start, end) => table.subarray(start, end))
  const filter = index.filter as Uint8Array
  const filterAt = filter.byteOffset - table.byteOffset
  const offsetsAt = filterAt + table.readUInt32LE(filterAt + filter.length - 5)
  return { index, filterAt, offsetsAt, offsetsEnd: filterAt + filter.length - 5 }
}

const DAMAGE: Record<string, Damage> = {
  'its name': (table, key) => [table.indexOf(key) + key.length - 1, utf8('e')],
  'its filter': (table) => {
    const { filterAt, offsetsAt } = partsOf(table)
    // The last byte of a filter, its number of probes, is kept.
    return [filterAt, table.subarray(filterAt, offsetsAt).map((byte) => (byte === 6 ? 6 : 0))]
  },
  'the offsets of the filters': (table) => {
    const { offsetsAt, offsetsEnd } = partsOf(table)
    return [offsetsAt, new Uint8Array(offsetsEnd - offsetsAt)]
  },
  'the index': (table) => [
    partsOf(table).index.separator(0).byteOffset - table.byteOffset,
    utf8('r')
  ]
}

const READS: Record<string, (store: StateStore, key: Uint8Array) => Promise<unknown>> = {
  get: async (store, key) => store.get(key),
  'prefetched get': async (store, key) => {
    await new Promise((done) => store.prefetch(key, done))
    return store.get(key)
  }
}

const CASES = Object.keys(READS).flatMap((read) =>
  Object.keys(DAMAGE).flatMap((part) => [...NEWEST.keys()].map((key) => [read, key, part] as const))
)

test.each(CASES)('a %s of %s is right or fails after damage to %s', async (read, key, part) => {
  const directory = fs.mkdtempSync(path.join(root, 'copy-'))
  fs.cpSync(original, directory, { recursive: true })
  const store = await open(directory)
  for (const [one, value] of NEWEST) expect(store.get(utf8(one))).toEqual(value)
  const tables = fs.readdirSync(directory).filter((name) => /^\d+\.ldb$/.test(name))
  const file = path.join(directory, tables.sort().at(-1) as string)
  const [offset, bytes] = (DAMAGE[part] as Damage)(fs.readFileSync(file), key)
  const next = bytes.values()
  changeBytes({ file, offset, length: bytes.length }, () => next.next().value as number)

  const found = await READS[read]?.(store, utf8(key)).catch((error: unknown) => error)
  await closeStore(store)

  // An iterator uses no filter.
  if (read !== 'get' && !(found instanceof DiskFault) && part.includes('filter'))
    expect(found).toEqual(NEWEST.get(key))
  else
    expect(found).toMatchObject({
      isDamage: true,
      message: expect.stringMatching(/\.ldb is damaged/)
    })
})

test('a list of keys fails after damage to a name', async () => {
  const directory = fs.mkdtempSync(path.join(root, 'copy-'))
  fs.cpSync(original, directory, { recursive: true })
  const store = await open(directory)
  const query = { gte: utf8('k'), lt: utf8('n'), countMax: 9, bytesMax: 999 }
  const list = () => new Promise((done) => store.listKeys?.(query, done))
  expect(await list()).toEqual({ texts: [OVERWRITTEN, CREATED], next: undefined })
  const tables = fs.readdirSync(directory).filter((name) => /^\d+\.ldb$/.test(name))
  const file = path.join(directory, tables.sort().at(-1) as string)
  changeBytes({ file, offset: fs.readFileSync(file).indexOf(DELETED), length: 1 }, () => 0x6d)
  expect(await list()).toMatchObject({ isDamage: true })
  await closeStore(store)
})
