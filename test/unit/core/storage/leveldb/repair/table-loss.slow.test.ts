import fs from 'node:fs'
import os from 'node:os'
import path from 'node:path'
import { afterAll, expect, test } from 'vitest'
import { seededRandom } from '../../../../../../src/base/platform/random.ts'
import type { StateWrite } from '../../../../../../src/base/platform/state-store.ts'
import { utf8 } from '../../../../../../src/base/protocol/bytes.ts'
import { OLD_STORES } from '../../../../../../src/core/migration/stores/old-stores.ts'
import { encodeReference } from '../../../../../../src/core/storage/layout/reference.ts'
import {
  currentGeneration,
  GROUP_POINTER,
  pointerKey,
  staleMarkerKey,
  stateKey,
  statePrefix,
  valueIndexKey
} from '../../../../../../src/core/storage/layout/store-keys.ts'
import { currentManifest } from '../../../../../../src/core/storage/leveldb/formats/file-names.ts'
import {
  awaitsTableRepair,
  repairTables
} from '../../../../../../src/core/storage/leveldb/repair/table-repair.ts'
import { openVerifiedLevel } from '../../../../../../src/core/storage/leveldb/verification/verified-store.ts'
import { closeStore } from '../../../../../../src/node/lifecycle.ts'

// Goal: a table that is shortened or deleted costs only its own rows, and is always noticed.

const root = fs.mkdtempSync(path.join(os.tmpdir(), 'keymesh-tables-'))
afterAll(() => fs.rmSync(root, { recursive: true }))

const NO_BYTES = new Uint8Array(0)
const keyOf = (group: number, generation: number, name: string): Uint8Array =>
  stateKey(statePrefix(group, generation), utf8(name)).slice()
const ROWS = Array.from({ length: 100 }, (_, i) => ({
  key: keyOf(1, 0, `row${100 + i}`),
  value: seededRandom(`${i}`).bytes(400)
}))
const open = (directory: string) =>
  openVerifiedLevel(directory, { migration: OLD_STORES, inheritBytesMin: 0 })
const pointer = (group: number, generation: number): StateWrite => ({
  key: pointerKey(group),
  value: GROUP_POINTER.encode({ generation, live: true })
})

/** Creates a verified store with one table for each batch, and returns their paths. */
async function storeWith(...batches: readonly (readonly StateWrite[])[]) {
  const directory = fs.mkdtempSync(path.join(root, 'store-'))
  for (const batch of [...batches, [{ key: keyOf(9, 0, 'last'), value: NO_BYTES }]]) {
    const store = await open(directory)
    store.verification.confirm((fault) => expect.unreachable(fault.message))
    await new Promise((done) => store.write(batch, done))
    await closeStore(store)
  }
  const names = fs.readdirSync(directory).filter((name) => name.endsWith('.ldb'))
  return { directory, tables: names.sort().map((name) => path.join(directory, name)) }
}

test.each([
  [0, 0],
  [100, 0],
  [20_000, 40]
])('a table that is cut to %i bytes keeps its first %i rows', async (bytes, count) => {
  const { directory, tables } = await storeWith(ROWS)
  fs.truncateSync(tables[0] as string, bytes)
  const store = await open(directory)
  expect(store.verification.isInherited).toBe(false)
  expect(ROWS.filter(({ key }) => store.get(key))).toEqual(ROWS.slice(0, count))
  expect(store.verification.verifyFiles()).toBeUndefined()
  await closeStore(store)
})

test('a crash between the manifest and the shortened table loses no more rows', async () => {
  const { directory, tables } = await storeWith(ROWS)
  const file = tables[0] as string
  fs.truncateSync(file, 20_000)
  const shortened = fs.readFileSync(file)
  await repairTables(directory, { migration: OLD_STORES })
  fs.writeFileSync(file, shortened)
  const store = await open(directory)
  expect(ROWS.filter(({ key }) => store.get(key))).toHaveLength(40)
  await closeStore(store)
})

test('a scrub reports a deleted table, and the next start repairs the store', async () => {
  const { directory, tables } = await storeWith(ROWS)
  fs.rmSync(path.join(directory, 'VERIFIED'))
  const running = await open(directory)
  fs.rmSync(tables[0] as string)
  const checks = running.verification.tableChecks()
  const faults = await Promise.all(checks.map((check) => new Promise((done) => check(done))))
  expect(faults.filter(Boolean).join()).toContain(`${tables[0]} is missing`)
  await closeStore(running)
  expect(awaitsTableRepair(directory)).toBe(true)
  const store = await open(directory)
  expect(store.get(keyOf(9, 0, 'last'))).toEqual(NO_BYTES)
  await closeStore(store)
})

test('the records of the store are derived from the rows after their table is lost', async () => {
  const large = keyOf(1, 2, 'large')
  const reference = encodeReference(large, NO_BYTES, { file: 7, offset: 0, length: 0, checksum: 0 })
  const rowsOf = (group: number, ...generations: number[]) =>
    generations.map((generation) => ({ key: keyOf(group, generation, 'row'), value: NO_BYTES }))
  const { directory, tables } = await storeWith(
    [pointer(1, 1), { key: staleMarkerKey(2, 4), value: NO_BYTES }],
    [pointer(1, 2), pointer(2, 3), { key: valueIndexKey(7, large), value: NO_BYTES }],
    [...rowsOf(1, 1, 2), ...rowsOf(2, 3, 4), { key: large, value: reference }]
  )
  fs.rmSync(tables[1] as string)
  const store = await open(directory)
  expect([1, 2].map((group) => currentGeneration(store, group))).toEqual([2, 3])
  expect(store.get(staleMarkerKey(1, 1))).toBeDefined()
  expect(store.get(valueIndexKey(7, large))).toBeDefined()
  await closeStore(store)
})

test('a manifest that lacks its last records does not cost the newer tables', async () => {
  const { directory } = await storeWith(ROWS)
  const store = await open(directory)
  const manifest = path.join(directory, currentManifest(directory))
  const outdated = fs.readFileSync(manifest)
  await new Promise((done) => store.write(ROWS, done))
  await new Promise((done) => store.compact(keyOf(1, 0, ''), keyOf(10, 0, ''), done))
  await closeStore(store)
  fs.writeFileSync(manifest, outdated)
  const tables = () => fs.readdirSync(directory).filter((name) => /^\d+\.ldb$/.test(name))
  const before = tables()
  await expect(open(directory)).rejects.toThrow(/missing files/)
  expect(tables()).toEqual(before)
})
