import fs from 'node:fs'
import os from 'node:os'
import path from 'node:path'
import { afterAll, beforeAll, expect, test } from 'vitest'
import type { DiskFault } from '../../../../../../src/base/platform/disk.ts'
import { seededRandom } from '../../../../../../src/base/platform/random.ts'
import {
  readLatestPage,
  type StateStore,
  type StateWrite
} from '../../../../../../src/base/platform/state-store.ts'
import { compareBytes, utf8 } from '../../../../../../src/base/protocol/bytes.ts'
import { OLD_STORES } from '../../../../../../src/core/migration/stores/old-stores.ts'
import { StateDamaged } from '../../../../../../src/core/state/rows/damage.ts'
import {
  ALL_STATES,
  GROUP_POINTER,
  pointerKey,
  prefixRange,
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
import { scaled } from '../../../../../scale.ts'

// The store has one table with the rows of three groups, about ten to a block.

const GROUPS = [1, 2, 3]
const NAMES = Array.from({ length: 60 }, (_, i) => `row${100 + i}`)
const EVERYTHING = { gte: Uint8Array.of(), lt: Uint8Array.of(0xff) }
const root = fs.mkdtempSync(path.join(os.tmpdir(), 'keymesh-blocks-'))
const original = path.join(root, 'original')
const keyOf = (group: number, name: string): Uint8Array =>
  stateKey(statePrefix(group, 0), utf8(name)).slice()
const valueAt = (group: number, name: string): Uint8Array =>
  seededRandom(`${group} ${name}`).bytes(400)
const open = (directory: string) =>
  openVerifiedLevel(directory, { migration: OLD_STORES, inheritBytesMin: 0 })
const write = (store: StateStore, batch: readonly StateWrite[]): Promise<unknown> =>
  new Promise((done) => store.write(batch, done))
const compact = (store: StateStore): Promise<unknown> =>
  new Promise((done) => store.compact(ALL_STATES.gte, ALL_STATES.lt, done))
const describe = (fault: DiskFault): number | string =>
  fault instanceof StateDamaged ? fault.group : 'store'

function fail(fault: DiskFault): never {
  throw fault
}

beforeAll(async () => {
  const rows = GROUPS.flatMap((group) =>
    NAMES.map((name) => ({ key: keyOf(group, name), value: valueAt(group, name) }))
  )
  for (const batch of [rows, [{ key: keyOf(2, 'later'), value: utf8('') }]]) {
    const store = await openVerifiedLevel(original, { migration: OLD_STORES })
    store.verification.confirm(fail)
    await write(store, batch)
    await closeStore(store)
  }
})
afterAll(() => fs.rmSync(root, { recursive: true }))

function copyOf(source: string, isVerified: boolean): string {
  const directory = fs.mkdtempSync(path.join(root, 'copy-'))
  fs.cpSync(source, directory, { recursive: true })
  if (!isVerified) fs.rmSync(path.join(directory, 'VERIFIED'), { force: true })
  return directory
}

function changeTable(directory: string, change: (table: Buffer) => void): void {
  const [name = ''] = fs.readdirSync(directory).filter((one) => one.endsWith('.ldb'))
  const table = fs.readFileSync(path.join(directory, name))
  change(table)
  fs.writeFileSync(path.join(directory, name), table, { flag: 'r+' })
}

/** Opens a copy of the store whose table was passed through `change`. */
function openDamaged(change: (table: Buffer) => void, isVerified = true, source = original) {
  const directory = copyOf(source, isVerified)
  changeTable(directory, change)
  return open(directory)
}

/** Flips two bits, because opening the store would correct one. */
function flipValue(table: Buffer): void {
  const at = table.indexOf(valueAt(2, 'row130'))
  table[at] = (table[at] as number) ^ 3
}

test('a read reports a damaged value for its group, and other groups stay readable', async () => {
  const store = await openDamaged(flipValue)
  const faults: DiskFault[] = []
  store.verification.confirm((fault) => faults.push(fault))
  expect(() => store.get(keyOf(2, 'row130'))).toThrow(StateDamaged)
  expect(await compact(store)).toBeUndefined()
  expect(store.get(keyOf(1, 'row159'))).toEqual(valueAt(1, 'row159'))
  expect(faults.map(describe)).toEqual([2])
  expect(faults[0]?.message).toMatch(/partition 1 is damaged \(\d+\.ldb at offset \d+ does not/)
  await closeStore(store)
})

test('damage that is found before the store is confirmed is reported then', async () => {
  const store = await openDamaged(flipValue)
  store.get(keyOf(2, 'row130'))
  const faults: DiskFault[] = []
  store.verification.confirm((fault) => faults.push(fault))
  expect(faults.map(describe)).toEqual([2])
  await closeStore(store)
})

test('damage in a state that was replaced is not reported', async () => {
  const store = await openDamaged(flipValue)
  await write(store, [
    { key: pointerKey(2), value: GROUP_POINTER.encode({ generation: 1, live: true }) }
  ])
  store.verification.confirm(fail)
  expect(store.get(keyOf(2, 'row130'))).toHaveLength(400)
  await closeStore(store)
})

test('a page reports a row that was lost after the store was verified', async () => {
  const directory = copyOf(original, false)
  const store = await open(directory)
  // The byte after a key says whether the row is a put or a delete.
  changeTable(directory, (table) => table.writeUint8(0, table.indexOf(valueAt(2, 'row130')) - 8))
  const faults: DiskFault[] = []
  store.verification.confirm((fault) => faults.push(fault))
  const range = prefixRange(statePrefix(2, 0))
  const fault = await new Promise((done) => readLatestPage(store, range, 1_000, done))
  expect(fault).toBeInstanceOf(StateDamaged)
  expect(faults.map(describe)).toEqual([2])
  await closeStore(store)
})

test('the files of an unverified store show whether its damage is confined', async () => {
  const confined = await openDamaged(flipValue, false)
  expect(confined.verification.verifyFiles()).toBeUndefined()
  const directory = copyOf(original, false)
  const destroyed = await open(directory)
  changeTable(directory, (table) => table.fill(0xff, table.length >> 1))
  expect(destroyed.verification.verifyFiles()?.message).toMatch(/ldb is damaged.*empty data/)
  await Promise.all([confined, destroyed].map(closeStore))
})

/** Damages a verified store, which must then fail, and opens it again. */
async function restartDamaged(change: (table: Buffer) => void) {
  const directory = copyOf(original, true)
  changeTable(directory, change)
  const running = await open(directory)
  expect(describe(await new Promise((done) => running.verification.confirm(done)))).toBe('store')
  await closeStore(running)
  expect(awaitsTableRepair(directory)).toBe(true)
  const store = await open(directory)
  expect(awaitsTableRepair(directory)).toBe(false)
  const found = new Set<number | string>()
  store.verification.confirm((fault) => found.add(describe(fault)))
  return { store, found: [...found] }
}

const filterEnd = (table: Buffer): number => table.indexOf('filter.leveldb') - 8

test.each<[string, (table: Buffer) => void, number[]]>([
  ['index', (table) => table.write('bad', table.length - 80), []],
  ['filter', (table) => table.fill(0, filterEnd(table) - 300, filterEnd(table)), []],
  ['footer', (table) => table.fill(0, table.length - 48), []],
  ['magic number', (table) => table.fill(0, table.length - 1), []],
  [
    'filter and row',
    (table) => flipValue(table.fill(0, filterEnd(table) - 9, filterEnd(table))),
    [2]
  ]
])('a table with a damaged %s is rebuilt by a restart', async (_, change, damaged) => {
  const { store, found } = await restartDamaged(change)
  expect(found).toEqual(damaged)
  expect(NAMES.filter((name) => store.get(keyOf(3, name)) === undefined)).toEqual([])
  await expectIntact(store, damaged)
  await closeStore(store)
})

test.each([
  ['length', 5],
  ['contents', 20]
])('a manifest with damage in the %s of a record is written again', async (_, at) => {
  const directory = copyOf(original, false)
  const running = await open(directory)
  const file = path.join(directory, currentManifest(directory))
  fs.writeFileSync(file, fs.readFileSync(file).fill(0x40, at, at + 1), { flag: 'r+' })
  expect(() => running.verification.tableChecks()).toThrow(/MANIFEST.*Start the node again/)
  expect(await compact(running)).toBeUndefined()
  await closeStore(running)
  const store = await open(directory)
  await expectIntact(store, [])
  await closeStore(store)
})

test.each([6, 80, -1])('a compressed block whose length is off by %i is erased', async (error) => {
  const directory = fs.mkdtempSync(path.join(root, 'compressed-'))
  for (const name of ['first', 'later']) {
    const store = await open(directory)
    await write(store, [{ key: keyOf(2, name), value: new Uint8Array(1_000) }])
    await closeStore(store)
  }
  changeTable(directory, (table) => table.writeUint8(table.readUint8(0) + error))
  const store = await open(directory)
  expect(store.get(keyOf(2, 'first'))).toBeUndefined()
  await closeStore(store)
})

test('a crash between a rebuilt table and its manifest loses nothing', async () => {
  const directory = copyOf(original, false)
  const manifest = path.join(directory, currentManifest(directory))
  const before = fs.readFileSync(manifest)
  changeTable(directory, (table) => table.write('bad', table.length - 80))
  await repairTables(directory, { migration: OLD_STORES })
  expect(fs.readFileSync(manifest)).not.toEqual(before)
  fs.writeFileSync(manifest, before)
  const store = await open(directory)
  await expectIntact(store, [])
  await closeStore(store)
})

test.each<[string, (table: Buffer, valueAt: number) => void]>([
  ['keys out of order', (table, at) => table.write('z', at - 9)],
  ['the sequence number of a future write', (table, at) => table.writeUint8(3, at - 4)],
  ['a lost sector', (table, at) => table.fill(0xff, at, at + 4_096)]
])('a block with %s is erased by a restart, and costs only its own rows', async (_, change) => {
  const damage = (table: Buffer): void => change(table, table.indexOf(valueAt(2, 'row133')))
  const { store, found } = await restartDamaged(damage)
  expect(found).toEqual([2])
  await expectIntact(store, [2])
  expect(['row133', 'row159'].map((name) => store.get(keyOf(2, name))?.length)).toEqual([
    undefined,
    400
  ])
  await closeStore(store)
})

test.each([
  ['one file', 1, [2]],
  ['several files', 200, [1, 2, 3]]
])(
  'damage in the index of %s is reported for the groups that it may list',
  async (_, files, groups) => {
    const directory = fs.mkdtempSync(path.join(root, 'index-'))
    // Random names keep the blocks from being compressed.
    const indexKeyOf = (group: number, i: number) =>
      valueIndexKey(1 + (i % files), stateKey(statePrefix(group, 0), valueAt(group, `${i}`)))
    const batch = GROUPS.flatMap((group) => [
      { key: pointerKey(group), value: GROUP_POINTER.encode({ generation: 0, live: true }) },
      ...Array.from({ length: 60 }, (_, i) => ({ key: indexKeyOf(group, i), value: utf8('') }))
    ])
    for (const writes of [batch, [{ key: keyOf(2, 'later'), value: utf8('') }]]) {
      const store = await openVerifiedLevel(directory, { migration: OLD_STORES })
      await write(store, writes)
      await closeStore(store)
    }
    const sorted = Array.from({ length: 60 }, (_, i) => indexKeyOf(2, i)).sort(compareBytes)
    const end = (sorted[30] as Uint8Array).subarray(-100)
    const store = await openDamaged(
      (table) => table.fill(0, table.indexOf(end), table.indexOf(end) + 8),
      false,
      directory
    )
    expect(store.verification.verifyFiles()).toBeUndefined()
    const faults: DiskFault[] = []
    store.verification.confirm((fault) => faults.push(fault))
    expect(faults.map(describe)).toEqual(groups)
    await closeStore(store)
  }
)

test('a flipped bit harms only the reported groups, or is reported for the store', async () => {
  const outcomes = new Set<number | string>()
  const step = scaled(11, 1)
  // These bytes hold the lengths, the key and its suffix of the first row of group 2.
  for (let bit = 0; bit < 8 * 24; bit += step) {
    const store = await openDamaged((table) => {
      const at = table.indexOf(valueAt(2, 'row100')) - 24 + (bit >> 3)
      table[at] = (table[at] as number) ^ (1 << (bit % 8))
    })
    const found: (number | string)[] = []
    await new Promise<void>((done) =>
      store.verification.confirm((fault) => {
        found.push(describe(fault))
        done()
      })
    )
    for (const outcome of found) outcomes.add(outcome)
    if (!found.includes('store')) await expectIntact(store, found)
    await closeStore(store)
  }
  expect(outcomes).toEqual(new Set([1, 2, 'store']))
}, 120_000)

async function expectIntact(store: StateStore, damaged: readonly unknown[]): Promise<void> {
  // LevelDB aborts the process if it compacts keys that are out of order.
  const keys = await new Promise<Uint8Array[]>((done) =>
    readLatestPage(store, EVERYTHING, 1_000, (_, rows) => done(rows.map(([key]) => key)))
  )
  expect(keys).toEqual(keys.toSorted(compareBytes))
  expect(await compact(store)).toBeUndefined()
  for (const group of GROUPS.filter((one) => !damaged.includes(one))) {
    const values = NAMES.map((name) => Buffer.from(store.get(keyOf(group, name)) ?? []))
    expect(
      Buffer.concat(values).equals(Buffer.concat(NAMES.map((name) => valueAt(group, name))))
    ).toBe(true)
  }
}
