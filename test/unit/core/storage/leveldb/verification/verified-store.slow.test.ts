import fs from 'node:fs'
import os from 'node:os'
import path from 'node:path'
import { afterAll, beforeAll, expect, test } from 'vitest'
import type { Timers } from '../../../../../../src/base/platform/clock.ts'
import type { DiskFault } from '../../../../../../src/base/platform/disk.ts'
import { seededRandom } from '../../../../../../src/base/platform/random.ts'
import type {
  KeyRange,
  RowCheck,
  StateStore
} from '../../../../../../src/base/platform/state-store.ts'
import { Malformed, utf8 } from '../../../../../../src/base/protocol/bytes.ts'
import { OLD_STORES } from '../../../../../../src/core/migration/stores/old-stores.ts'
import { StoreLocked } from '../../../../../../src/core/storage/errors.ts'
import { openLevel } from '../../../../../../src/core/storage/leveldb/database/open-level.ts'
import {
  checkTable,
  checkWriteAheadLogs,
  Manifest,
  readManifest
} from '../../../../../../src/core/storage/leveldb/formats/file-formats.ts'
import { fileName } from '../../../../../../src/core/storage/leveldb/formats/file-names.ts'
import { openVerifiedLevel } from '../../../../../../src/core/storage/leveldb/verification/verified-store.ts'
import { closeStore } from '../../../../../../src/node/lifecycle.ts'

// The store has one table for the keys `a…` and one for `b…`. The keys `c…` are in its log.

const root = fs.mkdtempSync(path.join(os.tmpdir(), 'keymesh-verified-'))
const original = path.join(root, 'original')
const logs: Uint8Array[] = []
const valueAt = (key: string): Uint8Array => seededRandom(key).bytes(5_000)
const open = (directory: string) =>
  openVerifiedLevel(directory, { migration: OLD_STORES, inheritBytesMin: 0 })

function fail(fault: DiskFault): never {
  throw fault
}

function filesOf(directory: string, pattern: RegExp): string[] {
  const names = fs.readdirSync(directory).filter((name) => pattern.test(name))
  return names.sort().map((name) => path.join(directory, name))
}

beforeAll(async () => {
  for (const letter of ['a', 'b', 'c']) {
    const store = await openVerifiedLevel(original, { migration: OLD_STORES })
    store.verification.confirm(fail)
    for (let i = 10; i < 30; i++) {
      const batch = [{ key: utf8(letter + i), value: valueAt(letter + i) }]
      expect(await new Promise((done) => store.write(batch, done))).toBeUndefined()
    }
    await closeStore(store)
    logs.push(fs.readFileSync(filesOf(original, /\.log$/)[0] as string))
  }
})
afterAll(() => fs.rmSync(root, { recursive: true }))

function copyOf(directory = original): string {
  const copy = fs.mkdtempSync(path.join(root, 'copy-'))
  fs.cpSync(directory, copy, { recursive: true })
  return copy
}

/** In a table, each key has its own block, and this damages that of the sixth key. */
function flipBit(file: string): void {
  const bytes = fs.readFileSync(file)
  bytes[27_000] = (bytes[27_000] as number) ^ 1
  fs.writeFileSync(file, bytes)
}

function withDamagedB(): string {
  const directory = copyOf()
  flipBit(filesOf(directory, /\.ldb$/)[1] as string)
  return directory
}

async function isInherited(directory: string): Promise<boolean> {
  const store = await open(directory)
  await closeStore(store)
  return store.verification.isInherited
}

const pageFault = (store: StateStore, range: KeyRange, limit: number): Promise<unknown> =>
  new Promise((done) => store.view().page(range, limit, done))

const compact = (store: StateStore): Promise<unknown> =>
  new Promise((done) => store.compact(utf8('a'), utf8('z'), done))

test('opening verifies no table, and a read only the blocks that may hold its key', async () => {
  const directory = withDamagedB()
  const store = await open(directory)
  expect(store.verification.isInherited).toBe(true)
  for (const key of ['a29', 'b13', 'b16', 'c10']) expect(store.get(utf8(key))).toEqual(valueAt(key))
  expect(filesOf(directory, /^unverified.*ldb/)).toHaveLength(2)
  await closeStore(store)
  expect(filesOf(directory, /^unverified/)).toEqual([])
})

test('every read that depends on a damaged block fails', async () => {
  const all = { gte: utf8('a'), lt: utf8('z') }
  for (const [range, upToDamage] of [
    [all, 26],
    [{ ...all, reverse: true }, 35]
  ] as const) {
    const store = await open(withDamagedB())
    expect(await pageFault(store, range, upToDamage - 3)).toBeUndefined()
    expect(await pageFault(store, range, upToDamage)).toMatchObject({ isDamage: true })
    expect(await pageFault(store, range, 100)).toMatchObject({ isDamage: true })
    await closeStore(store)
  }
  const store = await open(withDamagedB())
  // The filter rules this key out, so its block is not read.
  expect(store.get(utf8('b14 absent'))).toBeUndefined()
  expect(() => store.get(utf8('b15'))).toThrow(/\.ldb is damaged.*empty data directory/)
  await closeStore(store)
})

test('a damaged table that nobody reads is found in the background', async () => {
  const store = await open(withDamagedB())
  const fault = await new Promise((done) => store.verification.confirm(done))
  expect(fault).toMatchObject({ isDamage: true })
  await closeStore(store)
})

test('a compaction hides damage neither from this process nor from the next', async () => {
  const directory = withDamagedB()
  const store = await open(directory)
  expect(await compact(store)).toBeUndefined()
  // A get may still read the replaced tables, but a page relies on the new one.
  const range = { gte: utf8('c10'), lt: utf8('c11') }
  expect(await pageFault(store, range, 1)).toMatchObject({ isDamage: true })
  expect(() => store.get(utf8('c10'))).toThrow('is damaged')
  expect(await new Promise((done) => store.verification.confirm(done))).toMatchObject({
    isDamage: true
  })
  await closeStore(store)
  expect(await isInherited(directory)).toBe(false)
})

/** Opens a copy as a small store, which looks for compactions only when it writes or closes. */
async function openUnwatched(verifyRows?: RowCheck) {
  const directory = copyOf()
  const scheduled: (() => void)[] = []
  const after: Timers['after'] = (_, run) => {
    scheduled.push(run)
    return () => {}
  }
  const store = await openVerifiedLevel(directory, {
    migration: OLD_STORES,
    timers: { after, soon: setImmediate, afterOutput: setImmediate, nextTurn: setImmediate }
  })
  store.verification.confirm(fail, verifyRows)
  return { directory, store, scheduled }
}

/** Renames the key `b15` to `b14`, in the way that a failing disk could. */
function damageKey(directory: string): void {
  const file = filesOf(directory, /^\d+\.ldb$/)[1] as string
  const bytes = fs.readFileSync(file)
  bytes.write('b14', bytes.indexOf('b15'))
  fs.writeFileSync(file, bytes, { flag: 'r+' })
}

const write = (store: StateStore, ...keys: string[]): Promise<unknown> =>
  new Promise((done) =>
    store.write(
      keys.map((key) => ({ key: utf8(key), value: valueAt(key) })),
      done
    )
  )

test.each([true, false])(
  'a stop or crash after a compaction passes the verification on: %s',
  async (isIntact) => {
    const { directory, store } = await openUnwatched()
    if (!isIntact) damageKey(directory)
    await compact(store)
    const crashed = copyOf(directory)
    await closeStore(store)
    expect([await isInherited(directory), await isInherited(crashed)]).toEqual([isIntact, isIntact])
    expect(filesOf(crashed, /^unverified/)).toEqual([])
  }
)

test('a running store reports damage that arose after it had verified the table', async () => {
  const directory = copyOf()
  const store = await open(directory)
  const fault = new Promise<DiskFault>((done) => store.verification.confirm(done))
  await expect.poll(() => filesOf(directory, /^unverified.*ldb/), { timeout: 20_000 }).toEqual([])
  damageKey(directory)
  await compact(store)
  expect((await fault).message).toMatch(/\d\.ldb is damaged/)
  await closeStore(store)
})

test('a missed table counts until a row check that began after it has succeeded', async () => {
  const checks: ((isVerified: boolean) => void)[] = []
  const { directory, store, scheduled } = await openUnwatched((done) => checks.push(done))
  const missTables = async (): Promise<void> => {
    await write(store, 'b10')
    await new Promise(setImmediate)
    for (const link of filesOf(directory, /^unverified/)) fs.rmSync(link)
    await compact(store)
    await write(store, 'b10')
    // Each turn of the event loop handles one table.
    for (let turn = 0; turn < 20; turn++) await new Promise(setImmediate)
  }
  await missTables()
  for (const outcome of ['postponed', 'outdated', 'verified']) {
    for (const run of scheduled.splice(0)) run()
    expect(checks).toHaveLength(1)
    if (outcome === 'outdated') await missTables()
    checks.pop()?.(outcome !== 'postponed')
    expect(await isInherited(copyOf(directory))).toBe(outcome === 'verified')
  }
  expect(scheduled).toEqual([])
  await closeStore(store)
})

test('a manifest can be read while it grows', async () => {
  const { directory, store } = await openUnwatched()
  // The manifest contains these keys, so its records span several blocks.
  await write(store, 'a'.padEnd(20_000, '0'), 'd'.repeat(20_000))
  await compact(store)
  await closeStore(store)
  const file = fs.readFileSync(filesOf(directory, /^MANIFEST/)[0] as string)
  const manifest = new Manifest()
  let compacted = 0
  for (let end = 0; manifest.bytes < file.length; end += 4_999) {
    compacted += manifest.append(file.subarray(manifest.bytes, end)).compacted.length
  }
  const tables = [...manifest.tables.keys()].map((n) => path.join(directory, fileName(n, 'ldb')))
  expect([compacted, tables]).toEqual([4, filesOf(directory, /\.ldb$/)])
})

test('a second attempt to open the store does not disturb its owner', async () => {
  const directory = copyOf()
  const store = await open(directory)
  await expect(open(directory)).rejects.toThrow(StoreLocked)
  expect(store.get(utf8('b10'))).toEqual(valueAt('b10'))
  await closeStore(store)
})

test.each<[string, (directory: string) => unknown]>([
  ['its log is damaged', (directory) => flipBit(filesOf(directory, /\.log$/)[0] as string)],
  [
    'its log has more damage than can be corrected',
    (directory) => {
      const file = filesOf(directory, /\.log$/)[0] as string
      fs.writeFileSync(file, fs.readFileSync(file).fill(0x55, 30, 40))
    }
  ],
  ['its log is missing', (directory) => fs.rmSync(filesOf(directory, /\.log$/)[0] as string)],
  ['another program has opened it', async (directory) => closeStore(await openLevel(directory))],
  ['the last process did not confirm it', isInherited],
  [
    'the last process found damage',
    async (directory) => {
      const store = await openVerifiedLevel(directory, { migration: OLD_STORES })
      store.verification.confirm(fail)
      store.verification.revoke()
      await closeStore(store)
    }
  ],
  [
    'the last process revoked the verification before it confirmed the rows',
    async (directory) => {
      const store = await openVerifiedLevel(directory, { migration: OLD_STORES })
      store.verification.revoke()
      store.verification.confirm(fail)
      await closeStore(store)
    }
  ],
  [
    'the last process ended while the verification was suspended',
    async (directory) => {
      const store = await openVerifiedLevel(directory, { migration: OLD_STORES })
      store.verification.confirm(fail)
      store.verification.suspend()
      store.verification.suspend()()
      await closeStore(store)
    }
  ]
])('the rows of a store must be verified if %s', async (_, change) => {
  const directory = copyOf()
  await change(directory)
  expect([await isInherited(directory), await isInherited(directory)]).toEqual([false, false])
})

test('a store counts as verified again once a suspension has ended', async () => {
  const directory = copyOf()
  const store = await open(directory)
  const end = store.verification.suspend()
  store.verification.confirm(fail)
  end()
  await closeStore(store)
  expect(await isInherited(directory)).toBe(true)
})

test('only the newest log may end early', () => {
  const [a, b, c] = logs as [Uint8Array, Uint8Array, Uint8Array]
  checkWriteAheadLogs([a, b, c.subarray(0, 50_000)])
  for (const older of [a, b.subarray(0, 50_000), b.subarray(0, 0)]) {
    expect(() => checkWriteAheadLogs([older, c])).toThrow(Malformed)
  }
})

test('a flipped bit is found in the data, the filter and the indexes of a table', () => {
  const { tables } = readManifest(fs.readFileSync(filesOf(original, /^MANIFEST/)[0] as string))
  expect(tables.size).toBe(2)
  for (const table of tables.values()) {
    const file = fs.readFileSync(path.join(original, fileName(table.number, 'ldb')))
    checkTable(file, table)
    expect(() => checkTable(file.subarray(0, -1), table)).toThrow(Malformed)
    // The last 40 bytes are padding and a constant, which LevelDB checks.
    for (let fromEnd = 44; fromEnd < file.length; fromEnd = Math.ceil(fromEnd * 1.1)) {
      const damaged = Uint8Array.from(file)
      damaged[file.length - fromEnd] = (file.at(-fromEnd) as number) ^ 4
      expect(() => checkTable(damaged, table)).toThrow(Malformed)
    }
  }
})
