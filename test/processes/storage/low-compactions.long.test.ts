import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, test } from 'vitest'
import { seededRandom } from '../../../src/base/platform/random.ts'
import { Database } from '../../../src/core/storage/leveldb/database/database.ts'
import { SmallDisk } from '../node/small-disk.ts'

// Goal: compacting a range needs no more than the space that the store asks for. Method: real
// LevelDB on a small file system, with a few deletes spread over all its tables.

const MIB = 2 ** 20
const [FIRST, LAST] = [Uint8Array.of(0), Uint8Array.of(2)]
const BATCH_ROWS = 250
const DELETED_ONE_IN = 5

test.for([
  { keyBytes: 40, mebibytes: 60 },
  { keyBytes: 1_000, mebibytes: 140 }
])(
  '$mebibytes MiB with keys of $keyBytes bytes are compacted in a fraction of that space',
  { timeout: 180_000 },
  async ({ keyBytes, mebibytes }, { skip, onTestFinished }) => {
    const disk = SmallDisk.open(512)
    if (typeof disk === 'string') return skip(disk)
    const directory = join(disk.directory, 'state')
    const database = await Database.open(directory, { writeBufferBytes: MIB, sync: false })
    onTestFinished(() => database.close().finally(() => disk[Symbol.dispose]()))
    const random = seededRandom('keys')
    const newKey = (): Uint8Array => random.bytes(keyBytes).with(0, 1)
    const keys = Array.from({ length: mebibytes * BATCH_ROWS }, newKey).sort(Buffer.compare)
    const value = random.bytes(4_200)
    for (let i = 0; i < keys.length; i += BATCH_ROWS)
      await database.write(keys.slice(i, i + BATCH_ROWS).map((key) => ({ key, value })))
    await database.compact(FIRST, LAST)
    const deleted = keys.filter((_, i) => i % DELETED_ONE_IN === 0)
    await database.write(deleted.map((key) => ({ key, value: undefined })))

    const { compactionBytes = Number.NaN } = database.space()
    expect(compactionBytes).toBe(14 * MIB)
    disk.fill(disk.freeBytes - compactionBytes)
    await database.compact(FIRST, LAST)
    expect(readFileSync(join(directory, 'LOG'), 'latin1').match(/Compaction error.*/)).toBeNull()
    const freedBytes = disk.freeBytes - compactionBytes
    expect(freedBytes).toBeGreaterThan(0.9 * deleted.length * value.length)
    expect(keys.filter((key) => database.get(key) === undefined)).toHaveLength(deleted.length)
  }
)
