import fs from 'node:fs'
import os from 'node:os'
import path from 'node:path'
import { afterAll, expect, test } from 'vitest'
import { DiskFault } from '../../../../../../src/base/platform/disk.ts'
import { type Random, seededRandom } from '../../../../../../src/base/platform/random.ts'
import {
  type KeyRange,
  readLatestPage,
  type StateStore
} from '../../../../../../src/base/platform/state-store.ts'
import {
  compareBytes,
  concatBytes,
  Malformed,
  utf8
} from '../../../../../../src/base/protocol/bytes.ts'
import { keyAfter } from '../../../../../../src/base/protocol/reads/scan.ts'
import { OLD_STORES } from '../../../../../../src/core/migration/stores/old-stores.ts'
import { keyText } from '../../../../../../src/core/state/rows/row-keys.ts'
import {
  KEY_INDEX_PREFIX,
  prefixRange,
  statePrefix
} from '../../../../../../src/core/storage/layout/store-keys.ts'
import { uncompressed } from '../../../../../../src/core/storage/leveldb/formats/file-formats.ts'
import { fixed32At } from '../../../../../../src/core/storage/leveldb/formats/little-endian.ts'
import { BlockReader } from '../../../../../../src/core/storage/leveldb/formats/table-reader.ts'
import { openVerifiedLevel } from '../../../../../../src/core/storage/leveldb/verification/verified-store.ts'
import { closeStore } from '../../../../../../src/node/lifecycle.ts'
import { pick } from '../../../../../../src/testing/simulation/draws.ts'
import { scaled } from '../../../../../scale.ts'
import {
  blocksWith,
  changeBytes,
  type FilePart
} from '../../../../../support/storage/file-damage.ts'

// Goal: after a bit flips under an open store, a read is right, or the damage has been reported.
// Method: real LevelDB with several versions of its keys in several tables, and a model.

type Row = readonly [key: Uint8Array, value: Uint8Array]

const root = fs.mkdtempSync(path.join(os.tmpdir(), 'keymesh-reads-'))
afterAll(() => fs.rmSync(root, { recursive: true }))

const SHAPES = {
  'the key index': { prefix: KEY_INDEX_PREFIX, keys: 1_500, padding: 0 },
  records: { prefix: statePrefix(1, 0), keys: 1_500, padding: 0 },
  'long keys': { prefix: statePrefix(1, 0), keys: 150, padding: 3_000 }
}
const open = (directory: string) => openVerifiedLevel(directory, { migration: OLD_STORES })

/** Returns the rows of the store in order. */
async function fill(directory: string, shape: keyof typeof SHAPES): Promise<readonly Row[]> {
  const { prefix, keys, padding } = SHAPES[shape]
  const random = seededRandom(shape)
  const rows = new Map<string, Row>()
  // Each opening turns the previous batch into a table.
  for (const oneIn of [1, 3, 5, 0]) {
    const batch = Array.from({ length: keys }, (_, i) => ({
      key: concatBytes([prefix, utf8(`k${'p'.repeat(padding)}${10_000 + i}`)]),
      value: random.below(4) === 0 ? undefined : random.bytes(5)
    })).filter(() => oneIn > 0 && random.below(oneIn) === 0)
    for (const { key, value } of batch) {
      if (value === undefined) rows.delete(keyText(key))
      else rows.set(keyText(key), [key, value])
    }
    const store = await open(directory)
    await new Promise((done) => store.write(batch, done))
    await closeStore(store)
  }
  return [...rows.values()].sort(([a], [b]) => compareBytes(a, b))
}

/** Reads a random page, and returns it beside the right one. */
async function readSome(store: StateStore, rows: readonly Row[], random: Random) {
  const from = random.below(rows.length)
  const within = rows.slice(from, from + 1 + random.below(rows.length))
  const limit = 1 + random.below(200)
  const kind = pick(random, ['forward', 'reverse', 'skipping'] as const)
  const indexes = new Map(within.map(([key], i) => [keyText(key), i]))
  const range: KeyRange = {
    gte: (within[0] as Row)[0],
    lt: keyAfter((within.at(-1) as Row)[0]),
    reverse: kind === 'reverse',
    skip:
      kind === 'skipping'
        ? (key) =>
            within[(indexes.get(keyText(key)) ?? Number.NaN) + 40]?.[0] ?? Uint8Array.of(0xff)
        : undefined
  }
  const ordered = kind === 'reverse' ? within.toReversed() : within
  const expected = ordered.filter((_, i) => kind !== 'skipping' || i % 40 === 0).slice(0, limit)
  const found = await new Promise<DiskFault | readonly (readonly unknown[])[]>((done) =>
    readLatestPage(store, range, limit, (fault, entries) => done(fault ?? entries))
  )
  return { found, expected }
}

/** The lengths of a block's keys, and its restart points. Empty if it cannot be decompressed. */
function structureOf(block: Uint8Array): string {
  const lengths: number[] = []
  try {
    const contents = uncompressed(block)
    const restarts = contents.subarray(-4 * (fixed32At(contents, contents.length - 4) + 1))
    lengths.push(...restarts)
    for (const reader = new BlockReader().reset(contents); reader.next();)
      lengths.push(reader.key.length)
  } catch (error) {
    if (!(error instanceof Malformed)) throw error
  }
  return lengths.join()
}

/** Keeps the lengths of the keys, because LevelDB aborts the process at one that is too short. */
function flipBit(part: FilePart, random: Random): void {
  const { file, offset, length } = part
  const block = new Uint8Array(fs.readFileSync(file).subarray(offset, offset + length))
  // The first key of a block is the prefix of all others.
  const at = random.below(random.below(2) === 0 ? 24 : length)
  const byte = (block[at] as number) ^ (1 << random.below(8))
  if (!['', structureOf(block)].includes(structureOf(block.with(at, byte)))) flipBit(part, random)
  else changeBytes({ file, offset: offset + at, length: 1 }, () => byte)
}

function getOrFault(store: StateStore, key: Uint8Array): Uint8Array | DiskFault | undefined {
  try {
    return store.get(key)
  } catch (error) {
    if (error instanceof DiskFault) return error
    throw error
  }
}

const textOf = (rows: readonly (readonly unknown[])[]): string[] =>
  rows.map((row) => row.map((bytes) => keyText(bytes as Uint8Array).slice(-8)).join())

test.each(Object.keys(SHAPES) as (keyof typeof SHAPES)[])(
  'no page and no get of %s is wrong without a report',
  async (shape) => {
    const original = path.join(root, shape)
    const rows = await fill(original, shape)
    const { gte, lt } = prefixRange(SHAPES[shape].prefix)
    let reports = 0
    for (let seed = 0; seed < scaled(12, 300); seed++) {
      const random = seededRandom(`${shape} ${seed}`)
      const directory = `${original}-${seed}`
      fs.cpSync(original, directory, { recursive: true })
      const store = await open(directory)
      let isReported = false
      store.verification.confirm(() => {
        isReported = true
      })
      const intact = await readSome(store, rows, random)
      expect(textOf(intact.found as Row[])).toEqual(textOf(intact.expected))
      expect(isReported).toBe(false)
      const isInside = (key: Uint8Array) => compareBytes(gte, key) < 0 && compareBytes(key, lt) < 0
      flipBit(pick(random, [...blocksWith(directory, isInside)]), random)
      for (let reads = 0; reads < 12 && !isReported; reads++) {
        const { found, expected } = await readSome(store, rows, random)
        // LevelDB reports a block that it cannot decode by itself.
        if (found instanceof Error) isReported = true
        else if (!isReported) expect(textOf(found), `seed ${seed}`).toEqual(textOf(expected))
        const [key, value] = pick(random, rows)
        const got = getOrFault(store, key)
        if (got instanceof Error) isReported = true
        else if (!isReported) expect(got, `seed ${seed}`).toEqual(value)
      }
      reports += Number(isReported)
      await closeStore(store)
      fs.rmSync(directory, { recursive: true })
    }
    expect(reports).toBeGreaterThan(3)
  },
  120_000
)

const FILLER = 'a'.repeat(5_000)

// A key of 5,000 bytes ends its block. The range of the page has "mm", which is in no table.
test.each([
  ['block', 'after', [`mm${FILLER}`, 'zebra']],
  ['table', 'after', ['zebra']],
  ['block', 'before', [`bcd${FILLER}`, 'zebra']],
  ['table', 'before', ['bcd']]
])('a page notices a moved key in the %s %s its range', async (_, side, keys) => {
  const [text, damage] = side === 'after' ? ['zeb', ':'] : ['bcd', 'r']
  const directory = fs.mkdtempSync(path.join(root, 'moved-'))
  const keyOf = (name: string): Uint8Array => concatBytes([statePrefix(1, 0), utf8(name)])
  const write = (store: StateStore, names: readonly string[]) =>
    new Promise((done) =>
      store.write(
        names.map((one) => ({ key: keyOf(one), value: utf8('v') })),
        done
      )
    )
  const first = await open(directory)
  await write(first, keys)
  await closeStore(first)
  const store = await open(directory)
  await write(store, ['mm'])
  const file = path.join(
    directory,
    fs.readdirSync(directory).find((it) => it.endsWith('.ldb')) ?? ''
  )
  const descriptor = fs.openSync(file, 'r+')
  fs.writeSync(descriptor, damage, fs.readFileSync(file).indexOf(text))
  fs.closeSync(descriptor)
  const range = { gte: keyOf('mm'), lt: keyOf('mn'), reverse: side === 'before' }
  const fault = await new Promise((done) => readLatestPage(store, range, 9, done))
  await closeStore(store)
  expect(String(fault)).toMatch(/checksum/)
})
