import fs from 'node:fs'
import path from 'node:path'
import { expect, test } from 'vitest'
import { isOutOfSpace } from '../../../../../src/base/platform/disk.ts'
import type { Logger } from '../../../../../src/base/platform/logger.ts'
import { type Random, seededRandom } from '../../../../../src/base/platform/random.ts'
import { utf8, utf8Text } from '../../../../../src/base/protocol/bytes.ts'
import { OLD_STORES } from '../../../../../src/core/migration/stores/old-stores.ts'
import { StoreLocked } from '../../../../../src/core/storage/errors.ts'
import { openLevel } from '../../../../../src/core/storage/leveldb/database/open-level.ts'
import {
  checkTable,
  readManifest
} from '../../../../../src/core/storage/leveldb/formats/file-formats.ts'
import {
  currentManifest,
  fileName
} from '../../../../../src/core/storage/leveldb/formats/file-names.ts'
import { openSafeLevel } from '../../../../../src/core/storage/leveldb/repair/safe-level.ts'
import { realStoreFiles } from '../../../../../src/core/storage/leveldb/repair/store-files.ts'
import { openVerifiedLevel } from '../../../../../src/core/storage/leveldb/verification/verified-store.ts'
import { closeStore } from '../../../../../src/node/lifecycle.ts'
import {
  compact,
  fail,
  type Layout,
  storeWith,
  temporaryDirectory,
  type Version,
  valueAt,
  wrongKeys
} from '../../../../support/storage/layouts.ts'
import { splitKeysIn } from '../../../../support/storage/split-keys-in.ts'
import { crashingFiles } from './crashes.ts'

/** Reads versions such as `a1 b-2`. */
const table = (text: string): Version[] =>
  text.split(' ').map((version) => [version.slice(0, 1), Number(version.slice(1))])

const SPLIT: Layout = {
  1: [table('a1 k-9'), table('k8 k7'), table('k6 m2 n3 o4 p5 q10 r11')],
  3: [table('b12')]
}
/** The newer version of `k` was compacted alone, and the older one has since got new neighbors. */
const INVERTED: Layout = { 1: [table('a1 b2 k3 m4')], 2: [table('c5 k-9')], 3: [table('k6 z7')] }

async function expectRepaired(directory: string, layout: Layout): Promise<void> {
  const store = await openSafeLevel(directory, { migration: OLD_STORES })
  expect([splitKeysIn(directory), wrongKeys(store, layout)]).toEqual([[], []])
  await compact(store, 'a', 'b')
  expect(wrongKeys(store, layout)).toEqual([])
  await closeStore(store)
}

async function eventsOfOpening(directory: string): Promise<string[]> {
  const events: string[] = []
  const logger: Logger = { log: (_, event) => events.push(event) }
  const store = await openVerifiedLevel(directory, {
    migration: OLD_STORES,
    logger,
    inheritBytesMin: 0
  })
  store.verification.confirm(fail)
  await closeStore(store)
  return store.verification.isInherited ? events : [...events, 'rows must be verified']
}

function damagedTables(directory: string): number {
  const { tables } = readManifest(fs.readFileSync(path.join(directory, currentManifest(directory))))
  return [...tables.values()].filter((one) => {
    try {
      checkTable(fs.readFileSync(path.join(directory, fileName(one.number, 'ldb'))), one)
      return false
    } catch {
      return true
    }
  }).length
}

function damageValue(directory: string, number: number, sequence: number): void {
  const file = path.join(directory, fileName(number, 'ldb'))
  const bytes = fs.readFileSync(file)
  const at = bytes.indexOf((valueAt(sequence) as Uint8Array).subarray(100, 120))
  fs.writeFileSync(file, bytes.fill(0, at, at + 20))
}

const contentsOf = (directory: string): [string, Buffer][] =>
  fs
    .readdirSync(directory)
    .filter((name) => /\.ldb$|^MANIFEST/.test(name))
    .map((name) => [name, fs.readFileSync(path.join(directory, name))])

test.each([
  ['is split', SPLIT, ['k', 'k']],
  ['has its older version in an upper level', INVERTED, []]
])('a deleted key that %s comes back, unless the store is repaired', async (_, layout, split) => {
  const directory = storeWith(layout)
  expect(splitKeysIn(directory).map(({ key }) => utf8Text(key))).toEqual(split)
  const store = await openLevel(directory)
  if (split.length > 0) await compact(store, 'a', 'b')
  expect(wrongKeys(store, layout)).toEqual(['k'])
  await closeStore(store)
  await expectRepaired(storeWith(layout), layout)
})

/** Puts the versions of each key into random levels, and ends tables at random places. */
function randomLayout(random: Random): Layout {
  const levels: Version[][][] = [[[]], [[]], [[]], [[]]]
  for (let number = 0; number < 80; number++) {
    const key = String(number).padStart(2, '0') + 'x'.repeat(random.below(4) === 0 ? 4_000 : number)
    for (let age = 0, count = random.below(6); age < count; age++) {
      const tables = levels[random.below(levels.length)] as Version[][]
      const sequence = (9 - age) * 100 + number
      tables.at(-1)?.push([key, random.below(3) === 0 ? -sequence : sequence])
      if (random.below(6) === 0) tables.push([])
    }
  }
  return Object.fromEntries(
    levels.map((tables, i) => [i + 1, tables.filter((one) => one.length > 0)])
  )
}

test('every key has its newest version, however the versions were spread', async () => {
  for (let seed = 0; seed < 5; seed++) {
    const layout = randomLayout(seededRandom(`layout ${seed}`))
    const directory = storeWith(layout)
    const store = await openSafeLevel(directory, { migration: OLD_STORES })
    expect([splitKeysIn(directory), wrongKeys(store, layout)]).toEqual([[], []])
    for (const first of ['6', '1', '4', '0']) {
      await compact(store, first, `${first}5`)
      expect(wrongKeys(store, layout)).toEqual([])
    }
    await closeStore(store)
    expect(damagedTables(directory)).toBe(0)
  }
})

test('versions within one table, in level 0 or in the log are never split later', async () => {
  const directory = temporaryDirectory()
  const keys = Array.from({ length: 8 }, (_, i) => utf8(`key ${i}`))
  const value = seededRandom('large').bytes(150_000)
  let store = await openLevel(directory)
  for (let round = 0; round < 6; round++) {
    const batch = keys.map((key) => ({ key, value: round < 5 ? value : undefined }))
    await new Promise((done) => store.write(batch, done))
  }
  await closeStore(store)
  // The log becomes several overlapping tables, each with several versions of a key.
  store = await openSafeLevel(directory, { migration: OLD_STORES, writeBufferBytes: 3_000_000 })
  await compact(store, 'key 0', 'key 0')
  expect([splitKeysIn(directory), keys.filter((key) => store.get(key))]).toEqual([[], []])
  await closeStore(store)
})

test('writes that are only in the log stay newer than the repaired tables', async () => {
  const directory = storeWith(SPLIT)
  const store = await openLevel(directory)
  await new Promise((done) => store.write([{ key: utf8('k'), value: valueAt(99) }], done))
  await closeStore(store)
  await expectRepaired(directory, { ...SPLIT, 0: [table('k99')] })
})

test('the repair continues after a crash or a power cut at any step', async () => {
  const layout = { ...SPLIT, 2: [table('c13 n20')] }
  const directory = storeWith(layout)
  const copies: string[] = []
  await closeStore(
    await openSafeLevel(directory, {
      migration: OLD_STORES,
      files: crashingFiles(directory, copies)
    })
  )
  expect(copies).toHaveLength(11)
  for (const copy of copies) {
    await expectRepaired(copy, layout)
    expect(damagedTables(copy)).toBe(0)
  }
})

test('a store is checked once, and again after an older version has opened it', async () => {
  const directory = storeWith({ ...SPLIT, 4: [table('b0')] })
  const check = 'checking the state store for split keys'
  expect(await eventsOfOpening(directory)).toEqual([
    check,
    'repairing split keys',
    'split keys repaired',
    'rows must be verified'
  ])
  expect(await eventsOfOpening(directory)).toEqual([])
  await closeStore(await openLevel(directory))
  // This is the marker of an older version.
  fs.writeFileSync(path.join(directory, 'VERIFIED'), `${currentManifest(directory)} 0`.padEnd(48))
  expect(await eventsOfOpening(directory)).toEqual([check, 'rows must be verified'])
  expect(await eventsOfOpening(directory)).toEqual([])
})

test('a damaged block keeps its wrong checksum, and the other keys stay readable', async () => {
  const directory = storeWith(SPLIT)
  damageValue(directory, 12, 5)
  const store = await openSafeLevel(directory, { migration: OLD_STORES })
  expect([splitKeysIn(directory), wrongKeys(store, SPLIT)]).toEqual([[], ['p']])
  await closeStore(store)
  expect(damagedTables(directory)).toBe(1)
})

test('a store is refused unchanged if the block of a split key is damaged', async () => {
  const directory = storeWith(SPLIT)
  damageValue(directory, 12, 2)
  const before = contentsOf(directory)
  const message = expect.stringContaining('000012.ldb is damaged')
  await expect(openSafeLevel(directory, { migration: OLD_STORES })).rejects.toMatchObject({
    isDamage: true,
    message
  })
  expect(contentsOf(directory)).toEqual(before)
})

test('a damaged table without a split key is left to the check of the rows', async () => {
  const directory = storeWith(INVERTED)
  damageValue(directory, 12, 6)
  const events: string[] = []
  const logger: Logger = { log: (_, event) => events.push(event) }
  await closeStore(await openSafeLevel(directory, { migration: OLD_STORES, logger }))
  expect(events).toContain('damaged table skipped')
  expect(damagedTables(directory)).toBe(1)
})

test.each([
  ['zeros', new Uint8Array(100)],
  ['part of a record', Uint8Array.of(1, 2, 3, 4, 50, 0, 1, 7)]
])('a manifest may end with %s', async (_, tail) => {
  const directory = storeWith(SPLIT)
  fs.appendFileSync(path.join(directory, currentManifest(directory)), tail)
  await expectRepaired(directory, SPLIT)
})

test('a damaged manifest is not replaced by its intact part', async () => {
  const directory = storeWith(SPLIT)
  fs.appendFileSync(
    path.join(directory, currentManifest(directory)),
    Uint8Array.of(1, 2, 3, 4, 1, 0, 1, 7)
  )
  const before = contentsOf(directory)
  await expect(openSafeLevel(directory, { migration: OLD_STORES })).rejects.toMatchObject({
    isDamage: true
  })
  expect(contentsOf(directory)).toEqual(before)
})

test('without enough space, the repair says how much it needs and changes nothing', async () => {
  const directory = storeWith(SPLIT)
  const before = contentsOf(directory)
  const files = { ...realStoreFiles, freeBytes: () => 4096 }
  const error = await openSafeLevel(directory, { migration: OLD_STORES, files }).catch(
    (thrown: unknown) => thrown
  )
  expect([isOutOfSpace(error), String(error)]).toEqual([
    true,
    expect.stringContaining('needs 1 MiB, and 0 MiB are free')
  ])
  expect(contentsOf(directory)).toEqual(before)
  await expectRepaired(directory, SPLIT)
})

test('a store that is in use is not touched', async () => {
  const directory = storeWith(SPLIT)
  const owner = await openLevel(directory)
  const before = contentsOf(directory)
  await expect(openSafeLevel(directory, { migration: OLD_STORES })).rejects.toThrow(StoreLocked)
  expect(contentsOf(directory)).toEqual(before)
  await closeStore(owner)
})
