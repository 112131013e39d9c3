import { randomBytes } from 'node:crypto'
import fs from 'node:fs'
import os from 'node:os'
import path from 'node:path'
import { afterAll, afterEach, describe, expect, test } from 'vitest'
import type { Disk } from '../../src/base/platform/disk.ts'
import type { StateStore, StateWrite } from '../../src/base/platform/state-store.ts'
import { openFiles } from '../../src/core/storage/disk/files.ts'
import { StoreLocked } from '../../src/core/storage/errors.ts'
import { openLevel } from '../../src/core/storage/leveldb/database/open-level.ts'
import { SeparatedStore, VALUE_LIMITS } from '../../src/core/storage/values/separated-store.ts'
import { SimulatedDisk } from '../../src/testing/simulation/disk.ts'
import { Simulator } from '../../src/testing/simulation/simulator.ts'
import { SimulatedStore } from '../../src/testing/simulation/state-store.ts'
import { type StoreHarness, stateStoreContract } from './state-store.contract.ts'

const root = fs.mkdtempSync(path.join(os.tmpdir(), 'keymesh-store-'))
const opened: StateStore[] = []
let directories = 0

const close = (store: StateStore): Promise<void> => new Promise((done) => store.close(done))
afterEach(async () => {
  for (const store of opened.splice(0)) await close(store)
})
afterAll(() => fs.rmSync(root, { recursive: true }))

async function openAt(directory: string): Promise<StateStore> {
  const store = await openLevel(directory)
  opened.push(store)
  return store
}

function manifest(directory: string): string {
  const [name = ''] = fs.readdirSync(directory).filter((one) => one.startsWith('MANIFEST'))
  return path.join(directory, name)
}

function zeroCurrentFile(directory: string, end: string): void {
  const file = path.join(directory, 'CURRENT')
  fs.writeFileSync(file, `${'\0'.repeat(15)}${end}`)
}

function asDirectory(file: string): void {
  fs.rmSync(file)
  fs.mkdirSync(file)
}

describe('classic-level', () => {
  stateStoreContract(async (): Promise<StoreHarness> => {
    const directory = path.join(root, String(directories++))
    const store = await openAt(directory)
    return {
      store,
      wait: (start) => new Promise(start),
      reopen: async () => {
        opened.splice(opened.indexOf(store), 1)
        await close(store)
        return openAt(directory)
      }
    }
  })

  test('compaction frees the disk space of deleted keys', async () => {
    const directory = path.join(root, String(directories++))
    const store = await openLevel(directory, { writeBufferBytes: 256 * 1024 })
    opened.push(store)
    const write = (batch: readonly StateWrite[]): Promise<unknown> =>
      new Promise((done) => store.write(batch, done))
    const key = (i: number): Uint8Array => Uint8Array.of(1, i)
    for (let i = 0; i < 40; i++) {
      await write([{ key: key(i), value: new Uint8Array(randomBytes(100_000)) }])
    }
    await write(Array.from({ length: 30 }, (_, i) => ({ key: key(i), value: undefined })))
    const bytes = (): number =>
      fs.readdirSync(directory).reduce((sum, name) => {
        return sum + (fs.statSync(path.join(directory, name), { throwIfNoEntry: false })?.size ?? 0)
      }, 0)
    expect(bytes()).toBeGreaterThan(4_000_000)
    await new Promise((done) => store.compact(key(0), key(29), done))
    expect(bytes()).toBeLessThan(1_500_000)
  })

  test('opening a store that is in use throws StoreLocked', async () => {
    const directory = path.join(root, String(directories++))
    await openAt(directory)
    await expect(openLevel(directory)).rejects.toThrow(StoreLocked)
  })

  const zeros = new Uint8Array(16)
  test.each<[string, (directory: string) => void]>([
    ['a truncated CURRENT', (at) => fs.writeFileSync(path.join(at, 'CURRENT'), 'MANIF')],
    ['an empty CURRENT', (at) => fs.writeFileSync(path.join(at, 'CURRENT'), '')],
    ['a zeroed CURRENT', (at) => fs.writeFileSync(path.join(at, 'CURRENT'), zeros)],
    ['a CURRENT that is zeroed up to its newline', (at) => zeroCurrentFile(at, '\n')],
    [
      'a CURRENT that names a missing manifest',
      (at) => fs.writeFileSync(path.join(at, 'CURRENT'), 'MANIFEST-9\n')
    ],
    ['a directory in place of CURRENT', (at) => asDirectory(path.join(at, 'CURRENT'))],
    ['a missing manifest', (at) => fs.rmSync(manifest(at))],
    ['an empty manifest', (at) => fs.writeFileSync(manifest(at), '')],
    ['a zeroed manifest', (at) => fs.writeFileSync(manifest(at), zeros)]
  ])('%s is reported as damage, with advice', async (_name, corrupt) => {
    const directory = path.join(root, String(directories++))
    await close(await openLevel(directory))
    corrupt(directory)
    const error = await openLevel(directory).catch((reason: unknown) => reason)
    expect(error).toMatchObject({ name: 'DiskFault', isDamage: true })
    expect(error).toHaveProperty('message', expect.stringMatching(/empty data directory/))
  })

  test('reading a truncated table reports damage', async () => {
    const directory = path.join(root, String(directories++))
    const store = await openAt(directory)
    const value = new Uint8Array(1024 * 1024)
    for (let i = 0; i < 40; i++) {
      const batch = [{ key: Uint8Array.of(i), value }]
      await new Promise<void>((done) => store.write(batch, () => done()))
    }
    opened.splice(opened.indexOf(store), 1)
    await close(store)
    const [table = ''] = fs.readdirSync(directory).filter((name) => name.endsWith('.ldb'))
    fs.truncateSync(path.join(directory, table), 100)
    const view = (await openAt(directory)).view()
    const faults: unknown[] = []
    for (let i = 0; i < 40; i++) {
      const range = { gte: Uint8Array.of(i), lt: Uint8Array.of(i + 1) }
      const fault = await new Promise((done) => view.page(range, 1, done))
      if (fault !== undefined) faults.push(fault)
    }
    view.release()
    expect(faults).not.toEqual([])
    for (const fault of faults) expect(fault).toMatchObject({ name: 'DiskFault', isDamage: true })
  })

  test('an inaccessible directory is not reported as damage', async () => {
    const file = path.join(root, 'a-file')
    fs.writeFileSync(file, '')
    const error = await openLevel(path.join(file, 'state')).catch((reason: unknown) => reason)
    expect(error).toMatchObject({ name: 'DiskFault', isDamage: false })
  })
})

/** Stores every value but an empty one in a file, and begins a new file after a few bytes. */
function withValueFiles(rows: StateStore, disk: Disk): StateStore {
  const limits = { ...VALUE_LIMITS, largeValueBytes: 1, valueFileBytes: 3 }
  return new SeparatedStore(rows, {
    disk,
    limits,
    onFault: (fault) => expect.unreachable(fault.message)
  })
}

describe('classic-level with value files', () => {
  stateStoreContract(async (): Promise<StoreHarness> => {
    const directory = path.join(root, String(directories++))
    const open = async (): Promise<StateStore> => {
      const store = withValueFiles(await openLevel(directory), openFiles(directory))
      opened.push(store)
      return store
    }
    const store = await open()
    const reopen = async (): Promise<StateStore> => {
      await close(opened.pop() as StateStore)
      return open()
    }
    return { store, wait: (start) => new Promise(start), reopen }
  })
})

describe.each([
  ['simulated store', (rows: StateStore) => rows],
  ['simulated store with value files', withValueFiles]
])('%s', (_name, wrap) => {
  stateStoreContract(() => {
    const sim = new Simulator('store contract')
    const rows = new SimulatedStore(sim, 'a')
    const disk = new SimulatedDisk(sim, 'a')
    const open = (name: string): StateStore => {
      const process = sim.spawn(name)
      rows.attach(process)
      disk.attach(process)
      return wrap(rows, disk)
    }
    const store = open('first')
    const wait: StoreHarness['wait'] = (start) =>
      new Promise((resolve) => {
        start(resolve)
        sim.runUntil(sim.now + 1000)
      })
    const reopen = async (): Promise<StateStore> => {
      await wait<void>((done) => store.close(() => done()))
      return open('second')
    }
    return Promise.resolve({ store, wait, reopen })
  })
})
