import fs from 'node:fs'
import { join, relative } from 'node:path'
import { Redis } from 'ioredis'
import { afterAll, beforeAll, expect, test } from 'vitest'
import { seededRandom } from '../../../src/base/platform/random.ts'
import { hex } from '../../../src/base/protocol/ids.ts'
import { stageRecovery } from '../../../src/cli/node/recovery-files.ts'
import { openLevel } from '../../../src/core/storage/leveldb/database/open-level.ts'
import { TableIndex } from '../../../src/core/storage/leveldb/formats/file-formats.ts'
import { fileName } from '../../../src/core/storage/leveldb/formats/file-names.ts'
import { createNode } from '../../../src/node/index.ts'
import { closeStore } from '../../../src/node/lifecycle.ts'
import { scaled } from '../../scale.ts'
import { NodeSandbox } from '../../support/processes/harness.ts'
import { changeBytes, type FilePart, locate, tablesIn } from '../../support/storage/file-damage.ts'

// Goal: a single node loses nothing to a flipped bit. After heavier damage it serves the intact
// keys, or names a way to get them.

const sandbox = new NodeSandbox()
afterAll(() => sandbox[Symbol.asyncDispose]())

const original = join(sandbox.directory, 'original')
const random = seededRandom('only replica')
const VALUES = new Map(
  Array.from({ length: 400 }, (_, i) => [`key${i}`, hex(random.bytes(i === 0 ? 20_000 : 50))])
)
const FIELDS = Object.fromEntries([...VALUES].slice(1).map(([key, text]) => [key, `in ${text}`]))

/** Runs `use` on a node in this process. Rejects with the fault that ends the node. */
async function withNode<T>(data: string, use: (node: Node) => Promise<T>, events: string[] = []) {
  const failure = Promise.withResolvers<never>()
  await using node = await createNode({
    data,
    bootstrap: true,
    partitions: 4,
    scrubInterval: 1_000,
    listen: ['/ip4/127.0.0.1/tcp/0'],
    http: '127.0.0.1:0',
    redis: '127.0.0.1:0',
    logger: { log: (_, event) => void events.push(event) },
    onFatal: failure.reject
  })
  const ready = node.ready.catch(() => failure.promise)
  return await Promise.race([failure.promise, ready.then(() => use(node))])
}
type Node = Awaited<ReturnType<typeof createNode>>

beforeAll(async () => {
  // A start moves the first half to a table. The second stays in LevelDB's write-ahead log.
  for (const half of [[...VALUES].slice(0, 200), [...VALUES].slice(200)]) {
    await withNode(original, async ({ kv, redis: url }) => {
      await Promise.all(half.map(([key, value]) => kv.put(key, value, { ttl: 3_600_000 })))
      const redis = new Redis(`${url}`)
      await redis.hset('hash', FIELDS)
      redis.disconnect()
    })
  }
})

function copyOf(source = original): string {
  const copy = fs.mkdtempSync(join(sandbox.directory, 'copy-'))
  fs.cpSync(source, copy, { recursive: true, filter: (file) => !file.includes('reserve-') })
  return copy
}

/** Evenly spaced places in the files of `original` whose names match. */
function* placesIn(pattern: RegExp, count: number, length: number): Generator<FilePart> {
  const names = fs.readdirSync(original, { recursive: true, encoding: 'utf8' })
  const files = names.filter((name) => pattern.test(name)).map((name) => join(original, name))
  expect(files).not.toEqual([])
  for (const file of files) {
    const last = fs.statSync(file).size - length
    for (let i = 0; i < count; i++)
      yield {
        file: relative(original, file),
        offset: Math.floor((last * (i + 0.1)) / count),
        length
      }
  }
}

/** The keys that are not served. A wrong value fails the test. */
async function missingKeys({ kv }: Node): Promise<string[]> {
  const isServed = async ([key, value]: readonly [string, string]): Promise<boolean> => {
    const found = await kv.get(key).catch((error: Error) => {
      expect(error.message).toContain('damaged')
    })
    expect(found ?? value).toBe(value)
    return found !== undefined
  }
  const served = await Promise.all([...VALUES].map(isServed))
  return [...VALUES.keys()].filter((_, i) => !served[i])
}

async function hashOf(node: Node): Promise<unknown> {
  const redis = new Redis(`${node.redis}`)
  return await redis.hgetall('hash').finally(() => redis.disconnect())
}

const FILES: readonly (readonly [name: RegExp, places: number])[] = [
  [/\.ldb$/, scaled(6, 12)],
  [/\d\.log$/, scaled(3, 6)],
  [/value-/, 1],
  [/MANIFEST/, 2],
  [/CURRENT/, 1],
  [/node\.key/, 2],
  [/identity/, 2],
  [/cluster-map/, 1],
  [/founding-map/, 1]
]

test.each(FILES)('a flipped bit in %s costs nothing', async (pattern, count) => {
  for (const place of placesIn(pattern, count, 1)) {
    const data = copyOf()
    changeBytes({ ...place, file: join(data, place.file) }, (byte) => byte ^ 4)
    await withNode(data, async (node) => {
      expect(await missingKeys(node), JSON.stringify(place)).toEqual([])
      expect(await hashOf(node)).toEqual(FIELDS)
    })
    fs.rmSync(data, { recursive: true })
  }
})

test('a bit that flips in a table of a running node is corrected by a restart', async () => {
  const data = copyOf()
  const events: string[] = []
  const check = async (node: Node) => {
    flipBitInTable(data)
    const opened = () => events.filter((event) => event === 'data directory opened')
    await expect.poll(opened, { timeout: 30_000 }).toHaveLength(2)
    expect(events).toContain('restarting to repair the store')
    expect(await missingKeys(node)).toEqual([])
    expect(await hashOf(node)).toEqual(FIELDS)
  }
  await withNode(data, check, events)
})

function flipBitInTable(data: string): void {
  const ends = [...VALUES.values()].slice(1).map((value) => Buffer.from(value.slice(-20)))
  const part = ends.map((end) => locate(join(data, 'state'), end)).find(Boolean) as FilePart
  changeBytes({ ...part, length: 1 }, (byte) => byte ^ 1)
}

/** Returns the keys that are missing once the node serves again, if necessary after a recovery. */
async function missingKeysAfter(
  place: FilePart,
  change: (byte: number) => number,
  source = original
) {
  const data = copyOf(source)
  changeBytes({ ...place, file: join(data, place.file) }, change)
  const missing = await withNode(data, missingKeys).catch(async (fault: Error) => {
    expect(fault.message).toContain('`keymesh recover')
    const recovery = await stageRecovery(data, [])
    await recovery.commit('{}')
    return await withNode(data, missingKeys)
  })
  fs.rmSync(data, { recursive: true })
  return missing
}

/** A block of a table has at most so many of the keys. */
const BLOCK_KEYS_MAX = 35

test.each(FILES)('overwritten bytes in %s cost only the keys there', async (pattern, count) => {
  for (const place of placesIn(pattern, count, 8)) {
    const { length } = await missingKeysAfter(place, (byte) => byte ^ 0x55)
    const countMax = place.file.endsWith('.ldb') ? BLOCK_KEYS_MAX : Number(/value/.test(place.file))
    expect(length, JSON.stringify(place)).toBeLessThanOrEqual(countMax)
  }
})

test('a lost block costs only its keys, also if it has the meta row of a partition', async () => {
  // Opening the store leaves the latest meta rows in a table.
  const source = copyOf()
  await closeStore(await openLevel(join(source, 'state')))
  const table = Math.max(...tablesIn(join(source, 'state')).keys())
  const file = join('state', fileName(table, 'ldb'))
  const contents = fs.readFileSync(join(source, file))
  const read = (start: number, end: number): Uint8Array => contents.subarray(start, end)
  const index = new TableIndex(contents.length, read)
  for (let i = 0; i < index.blockCount; i++) {
    const { byteOffset, length } = index.uncheckedBlock(read, i)
    const place = { file, offset: byteOffset - contents.byteOffset, length }
    const missing = await missingKeysAfter(place, () => 0xff, source)
    expect(missing.length, `block ${i}`).toBeLessThanOrEqual(BLOCK_KEYS_MAX)
  }
})
