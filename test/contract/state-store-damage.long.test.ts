import fs from 'node:fs'
import os from 'node:os'
import path from 'node:path'
import { ClassicLevel } from 'classic-level'
import { afterAll, expect, test } from 'vitest'
import { type DiskFault, isDiskDamage } from '../../src/base/platform/disk.ts'
import { type Random, seededRandom } from '../../src/base/platform/random.ts'
import type { StateStore, StateWrite } from '../../src/base/platform/state-store.ts'
import { utf8 } from '../../src/base/protocol/bytes.ts'
import { openLevel } from '../../src/core/storage/leveldb/database/open-level.ts'
import {
  BLOCK_BYTES,
  batchBytes,
  survivingBatches,
  type WalDamage,
  walBytes
} from '../../src/testing/simulation/leveldb-wal.ts'
import { Simulator } from '../../src/testing/simulation/simulator.ts'
import { SimulatedStore } from '../../src/testing/simulation/state-store.ts'
import { scaled } from '../scale.ts'

// Verifies that the simulated store reacts to corruption as LevelDB does, by writing the same
// batches to both and damaging them in the same way.

const root = fs.mkdtempSync(path.join(os.tmpdir(), 'keymesh-damage-'))
afterAll(() => fs.rmSync(root, { recursive: true }))
let directories = 0
const newDirectory = (): string => path.join(root, String(directories++))

const ALL = { gte: Uint8Array.of(), lt: Uint8Array.of(0xff, 0xff) }
const close = (store: StateStore): Promise<void> => new Promise((done) => store.close(done))

function writeBatch(store: StateStore, batch: readonly StateWrite[]): Promise<void> {
  return new Promise((resolve, reject) => {
    store.write(batch, (fault) => (fault === undefined ? resolve() : reject(fault)))
  })
}

/** Most batches are small; some span several blocks. Values contain no zero byte. */
function batchOf(number: number, random: Random): StateWrite[] {
  const most = [40, 700, 9_000, 80_000][random.below(4)] as number
  const value = random.bytes(1 + random.below(most)).map((byte) => byte | 1)
  const writes: StateWrite[] = [{ key: utf8(`batch ${number}`), value }]
  if (random.below(2) === 0) writes.push({ key: utf8('last'), value: utf8(String(number)) })
  if (random.below(3) === 0) writes.push({ key: utf8(`batch ${number - 1} `), value: undefined })
  return writes
}

function damageOf(size: number, random: Random): WalDamage {
  const at = random.below(size)
  const kind = random.below(3)
  if (kind === 0) return { type: 'flip', at }
  if (kind === 1) return { type: 'cut', length: at }
  return { type: 'zero', from: at, to: Math.min(size, at + 1 + random.below(5_000)) }
}

function damageFile(file: string, damage: WalDamage, random: Random): void {
  const bytes = fs.readFileSync(file)
  if (damage.type === 'cut') fs.truncateSync(file, damage.length)
  else {
    if (damage.type === 'zero') bytes.fill(0, damage.from, damage.to)
    else bytes[damage.at] = (bytes[damage.at] as number) ^ (1 << random.below(8))
    fs.writeFileSync(file, bytes)
  }
}

const logsOf = (directory: string): string[] =>
  fs
    .readdirSync(directory)
    .filter((name) => name.endsWith('.log'))
    .sort()
    .map((name) => path.join(directory, name))

/** Returns the numbers of the batches that the store still contains. */
function presentBatches(store: StateStore, count: number): number[] {
  const numbers = Array.from({ length: count }, (_, i) => i)
  return numbers.filter((number) => store.get(utf8(`batch ${number}`)) !== undefined)
}

test('a damaged log silently loses the batches that the model predicts', async () => {
  for (let seed = 0; seed < scaled(4, 12); seed++) {
    const random = seededRandom(`wal ${seed}`)
    const batches = Array.from({ length: 5 + random.below(60) }, (_, i) => batchOf(i, random))
    const sizes = batches.map(batchBytes)
    const original = newDirectory()
    const store = await openLevel(original)
    for (const batch of batches) await writeBatch(store, batch)
    const [log = ''] = logsOf(original)
    expect(fs.statSync(log).size).toBe(walBytes(sizes))
    for (let round = 0; round < 6; round++) {
      const copy = newDirectory()
      fs.cpSync(original, copy, { recursive: true })
      const damage = damageOf(walBytes(sizes), random)
      damageFile(path.join(copy, path.basename(log)), damage, random)
      const opened = await openLevel(copy)
      const expected = survivingBatches(sizes, damage)
      expect(presentBatches(opened, batches.length), `${seed}: ${JSON.stringify(damage)}`).toEqual(
        expected
      )
      const last = expected.findLast((number) => batches[number]?.[1]?.key.length === 4)
      const lastValue = opened.get(utf8('last'))
      expect(lastValue).toEqual(last === undefined ? undefined : utf8(String(last)))
      await close(opened)
    }
    await close(store)
  }
})

/** The manifest grows each time a log is converted to a table. */
function manifestBytes(directory: string): number {
  const name = fs.readdirSync(directory).find((file) => file.startsWith('MANIFEST'))
  return name === undefined ? 0 : fs.statSync(path.join(directory, name)).size
}

/** Returns undefined if LevelDB deleted a file during the copy. */
function copyOf(directory: string): string | undefined {
  const copy = newDirectory()
  try {
    fs.cpSync(directory, copy, { recursive: true })
    return copy
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code !== 'ENOENT') throw error
    return undefined
  }
}

/** Copies a running store while it has two logs. `sizes` describes the batches of the older log. */
async function twoLogs(): Promise<{ copy: string; sizes: number[]; count: number }> {
  for (let tries = 0; tries < 50; tries++) {
    const directory = newDirectory()
    const level = new ClassicLevel<Uint8Array, Uint8Array>(directory, {
      keyEncoding: 'view',
      valueEncoding: 'view',
      writeBufferSize: 256 * 1024
    })
    await level.open()
    const initialManifestBytes = manifestBytes(directory)
    const sizes: number[] = []
    let older = 0
    for (let number = 0; logsOf(directory).length < 2 && number < 200; number++) {
      const value = seededRandom(`two ${number}`).bytes(6_000)
      const write = { key: utf8(`batch ${number}`), value }
      await level.batch().put(write.key, value).write({ sync: true })
      older = sizes.length
      sizes.push(batchBytes([write]))
    }
    const copy = copyOf(directory)
    await level.close()
    if (copy === undefined) continue
    const [first, second, third] = logsOf(copy)
    const whole = first !== undefined && fs.statSync(first).size === walBytes(sizes.slice(0, older))
    // If the older log became a table during the copy, LevelDB would ignore that log.
    const isMoved = manifestBytes(copy) !== initialManifestBytes
    if (whole && second !== undefined && third === undefined && !isMoved) {
      return { copy, sizes: sizes.slice(0, older), count: sizes.length }
    }
  }
  throw new Error('the store never had two logs in 50 attempts')
}

test('the tail of an older log can be missing while a newer log is kept', async () => {
  const { copy, sizes, count } = await twoLogs()
  const [older = ''] = logsOf(copy)
  const length = walBytes(sizes) - 3 * BLOCK_BYTES
  damageFile(older, { type: 'cut', length }, seededRandom('two logs'))
  const opened = await openLevel(copy)
  const survivors = survivingBatches(sizes, { type: 'cut', length })
  expect(survivors.length).toBeGreaterThan(0)
  expect(survivors.length).toBeLessThan(sizes.length - 10)
  const newer = Array.from({ length: count - sizes.length }, (_, i) => sizes.length + i)
  expect(presentBatches(opened, count)).toEqual([...survivors, ...newer])
  await close(opened)
})

/** Reads every key and classifies the result. */
function read(store: StateStore, keys: number, valueAt: (i: number) => Uint8Array): string[] {
  return Array.from({ length: keys }, (_, i) => {
    try {
      const value = store.get(utf8(`key ${i}`))
      if (value === undefined) return 'absent'
      return Buffer.compare(value, valueAt(i)) === 0 ? 'right' : 'wrong'
    } catch (error) {
      if (!isDiskDamage(error)) throw error
      return 'damage'
    }
  })
}

const KEYS = 300

/** Creates a store with all its data in one table, and returns its directory. */
async function tableOf(valueAt: (i: number) => Uint8Array): Promise<string> {
  const directory = newDirectory()
  const store = await openLevel(directory)
  for (let i = 0; i < KEYS; i++)
    await writeBatch(store, [{ key: utf8(`key ${i}`), value: valueAt(i) }])
  await close(store)
  await close(await openLevel(directory))
  return directory
}

async function afterFlip(original: string, at: number, valueAt: (i: number) => Uint8Array) {
  const copy = newDirectory()
  fs.cpSync(original, copy, { recursive: true })
  const table = fs.readdirSync(copy).find((name) => name.endsWith('.ldb')) ?? ''
  const file = path.join(copy, table)
  const size = fs.statSync(file).size
  damageFile(file, { type: 'flip', at: Math.floor(size * at) }, seededRandom(`flip ${at}`))
  const store = await openLevel(copy)
  const seen = new Set(read(store, KEYS, valueAt))
  const all = await new Promise<DiskFault | number>((resolve) => {
    store.view().page(ALL, 10_000, (fault, entries) => resolve(fault ?? entries.length))
  })
  await close(store)
  return { seen, all }
}

test('a flipped bit in a table causes a wrong value, a missing key or an error', async () => {
  const random = (i: number): Uint8Array => seededRandom(`value ${i}`).bytes(300)
  const plain = (i: number): Uint8Array => new Uint8Array(300).fill(i)
  const seen = new Set<string>()
  for (const valueAt of [random, plain]) {
    const original = await tableOf(valueAt)
    for (let at = 0.05; at < 0.95; at += 0.1) {
      const one = await afterFlip(original, at, valueAt)
      for (const description of one.seen) seen.add(description)
      // A page read fails if and only if a point read fails.
      expect(isDiskDamage(one.all)).toBe(one.seen.has('damage'))
    }
  }
  expect([...seen].sort()).toEqual(['absent', 'damage', 'right', 'wrong'])
})

test('a damaged or missing store file is reported as damage', async () => {
  const original = await tableOf((i) => seededRandom(`value ${i}`).bytes(300))
  const corruptions: Record<string, (file: string) => void> = {
    CURRENT: (file) => fs.writeFileSync(file, 'MANIFEST,000009\n'),
    MANIFEST: (file) => fs.truncateSync(file, 20),
    '.ldb': (file) => fs.rmSync(file)
  }
  for (const [part, corrupt] of Object.entries(corruptions)) {
    const copy = newDirectory()
    fs.cpSync(original, copy, { recursive: true })
    corrupt(path.join(copy, fs.readdirSync(copy).find((name) => name.includes(part)) ?? ''))
    const opening = openLevel(copy)
    await expect(opening, part).rejects.toMatchObject({ isDamage: true })
    await expect(opening, part).rejects.toThrow('empty data directory')
  }
})

/** Creates a simulated store with KEYS keys. */
function simulated(seed: string) {
  const sim = new Simulator(seed)
  const store = new SimulatedStore(sim, 'a')
  const attach = (name: string): void => store.attach(sim.spawn(name))
  attach('first')
  const valueAt = (i: number): Uint8Array => seededRandom(`value ${i}`).bytes(300)
  for (let i = 0; i < KEYS; i++) {
    store.write([{ key: utf8(`key ${i}`), value: valueAt(i) }], () => {})
    sim.runUntil(sim.now + 100)
  }
  return { sim, store, attach, valueAt }
}

test('a damaged table of the simulated store has the same effects', () => {
  const seen = new Set<string>()
  for (let seed = 0; seed < 40; seed++) {
    const { sim, store, attach, valueAt } = simulated(`table ${seed}`)
    store.crash(sim.random)
    attach('second')
    store.crash(sim.random)
    expect(store.damageTable(seededRandom(`damage ${seed}`))).toBe(true)
    try {
      attach('third')
      const one = new Set(read(store, KEYS, valueAt))
      let all: DiskFault | undefined
      store.view().page(ALL, 10_000, (fault) => {
        all = fault
      })
      sim.runUntil(sim.now + 100)
      expect(isDiskDamage(all)).toBe(one.has('damage'))
      for (const description of one) seen.add(description)
    } catch (error) {
      if (!isDiskDamage(error)) throw error
      seen.add('refused')
    }
  }
  expect([...seen].sort()).toEqual(['absent', 'damage', 'refused', 'right', 'wrong'])
})

test('a damaged simulated log loses the batches that the model predicts', () => {
  const blockBytes = 1_024
  let runsWithTwoLogs = 0
  for (let seed = 0; seed < 60; seed++) {
    const random = seededRandom(`simulated ${seed}`)
    const sim = new Simulator(`simulated ${seed}`)
    const store = new SimulatedStore(sim, 'a', { blockBytes, walBytesMax: 4_096 })
    store.attach(sim.spawn('first'))
    const batches = Array.from({ length: 1 + random.below(60) }, (_, number) => [
      { key: utf8(`batch ${number}`), value: random.bytes(1 + random.below(400)) },
      { key: utf8('last'), value: utf8(String(number)) }
    ])
    for (const batch of batches) {
      let done = false
      store.write(batch, () => {
        done = true
      })
      sim.runWhile(sim.now + 1_000, () => done)
    }
    store.crash(random)
    const sizes = store.logSizes
    if (sizes.length > 1) runsWithTwoLogs++
    const inLogs = countIn(batches.map(batchBytes), sizes, blockBytes)
    const log = random.below(sizes.length)
    const damage = damageOf(Math.max(1, sizes[log] ?? 0), random)
    store.damageLog(log, damage)
    store.attach(sim.spawn('second'))
    const expected: number[] = []
    let number = batches.length - inLogs.reduce((sum, count) => sum + count, 0)
    for (let before = 0; before < number; before++) expected.push(before)
    for (const [i, count] of inLogs.entries()) {
      const own = batches.slice(number, number + count).map(batchBytes)
      const survivors = i === log ? survivingBatches(own, damage, blockBytes) : own.keys()
      for (const at of survivors) expected.push(number + at)
      number += count
    }
    expect(presentBatches(store, batches.length), `${seed}: ${JSON.stringify(damage)}`).toEqual(
      expected
    )
    const last = expected.at(-1)
    expect(store.get(utf8('last'))).toEqual(last === undefined ? undefined : utf8(String(last)))
  }
  expect(runsWithTwoLogs).toBeGreaterThan(5)
})

/** How many of the newest batches each log holds. */
function countIn(sizes: number[], logs: readonly number[], blockBytes: number): number[] {
  const counts: number[] = []
  let end = sizes.length
  for (const bytes of logs.toReversed()) {
    let from = end
    while (from > 0 && walBytes(sizes.slice(from, end), blockBytes) < bytes) from--
    counts.unshift(end - from)
    end = from
  }
  return counts
}
