import fs from 'node:fs'
import os from 'node:os'
import path from 'node:path'
import { setImmediate as nextTurn } from 'node:timers/promises'
import { afterEach, beforeEach, expect, test } from 'vitest'
import { seededRandom } from '../../../src/base/platform/random.ts'
import { limitsForDisk } from '../../../src/core/runtime/limits.ts'
import { Database } from '../../../src/core/storage/leveldb/database/database.ts'
import { LINK_PREFIX } from '../../../src/core/storage/leveldb/formats/file-names.ts'
import { CompactionVerifier } from '../../../src/core/storage/leveldb/verification/compaction-verifier.ts'
import { TableLinks } from '../../../src/core/storage/leveldb/verification/table-links.ts'
import { SmallDisk } from '../node/small-disk.ts'

const MIB = 1024 * 1024
const BATCH_MIB = 32
const VALUE = seededRandom('value').bytes(MIB / 16)
const [FIRST, LAST] = [Uint8Array.of(0), Uint8Array.of(0xff)]
let directory = ''
let database: Database

beforeEach(async () => {
  directory = fs.mkdtempSync(path.join(os.tmpdir(), 'keymesh-compactions-'))
  database = await Database.open(directory, { writeBufferBytes: BATCH_MIB * MIB, sync: false })
})
afterEach(async () => {
  await database.close()
  fs.rmSync(directory, { recursive: true })
})

/** Writes batches whose key ranges overlap. Each becomes one table. */
async function load(batchCount: number): Promise<void> {
  for (let batch = 0; batch < batchCount; batch++) {
    const keyOf = (i: number): Uint8Array => Uint8Array.of(1, i >> 8, i, batch)
    const length = (BATCH_MIB * MIB) / VALUE.length
    await database.write(Array.from({ length }, (_, i) => ({ key: keyOf(i), value: VALUE })))
  }
}

/** The number of tables in level 1 after each of LevelDB's own compactions. */
function firstLevelSizes(): number[] {
  const [log = ''] = fs.readFileSync(path.join(directory, 'LOG'), 'utf8').split('Manual compaction')
  return [...log.matchAll(/files\[ \d+ (\d+) /g)].map(([, count]) => Number(count))
}

test('a large compaction is verified a few tables at a time', async () => {
  await load(7)
  await database.compact(FIRST, LAST)
  const links = new TableLinks({ directory, prefix: LINK_PREFIX, freeBytesMin: 0 })
  const perTurn: number[] = []
  let count = 0
  const verifier = new CompactionVerifier({
    directory,
    links,
    layoutBytesMax: 0,
    openFilesMax: 1,
    onProgress: () => count++,
    confine: () => false
  })
  verifier.poll()
  do {
    count = 0
    await nextTurn()
    perTurn.push(count)
  } while (count > 0)
  await links.stopWatching()
  expect(perTurn.length).toBeGreaterThan(40)
  expect(Math.max(...perTurn)).toBeLessThanOrEqual(8)
})

test('a range is compacted only after LevelDB has shrunk level 1', async () => {
  await load(7)
  await expect.poll(() => Math.max(...firstLevelSizes()), { interval: 2 }).toBeGreaterThan(50)
  await database.compact(FIRST, LAST)
  expect(firstLevelSizes().at(-1)).toBeLessThanOrEqual(17)
})

test('a bulk load can go on until a small disk is low', async ({ skip, onTestFinished }) => {
  const { writeBufferBytes, diskLowBytes } = limitsForDisk(256 * MIB)
  const disk = SmallDisk.open(256)
  if (typeof disk === 'string') return skip(disk)
  onTestFinished(() => disk[Symbol.dispose]())
  await database.close()
  database = await Database.open(disk.directory, { writeBufferBytes, sync: false })
  const chunks = (256 * MIB - diskLowBytes) / VALUE.length
  const keyOf = (chunk: number): Uint8Array => Uint8Array.of(1, chunk >> 8, chunk)
  // The chunks of a snapshot ascend, while the node's own records make all tables overlap.
  const records = [FIRST, LAST].map((key) => ({ key, value: key }))
  for (let chunk = 1; chunk <= chunks; chunk += 8) {
    const rows = Array.from({ length: 8 }, (_, i) => ({ key: keyOf(chunk + i), value: VALUE }))
    await database.write([...records, ...rows])
  }
  expect(database.get(keyOf(chunks))).toHaveLength(VALUE.length)
})
