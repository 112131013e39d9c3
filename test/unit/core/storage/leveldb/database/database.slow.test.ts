import fs from 'node:fs'
import os from 'node:os'
import path from 'node:path'
import { afterEach, beforeEach, expect, test } from 'vitest'
import { seededRandom } from '../../../../../../src/base/platform/random.ts'
import type { KeysQuery } from '../../../../../../src/base/platform/state-store.ts'
import { Database } from '../../../../../../src/core/storage/leveldb/database/database.ts'
import { keyText } from '../../../../../../src/core/storage/structures/key-text.ts'
import { scaled, seeds } from '../../../../../scale.ts'

const KEY = Uint8Array.of(1)
const ALL = { gte: Uint8Array.of(), lt: Uint8Array.of(0xff) }
let directory = ''
let database: Database

beforeEach(async () => {
  directory = fs.mkdtempSync(path.join(os.tmpdir(), 'keymesh-database-'))
  database = await Database.open(directory, { writeBufferBytes: 1024 * 1024, sync: true })
})
afterEach(async () => {
  await database.close()
  fs.rmSync(directory, { recursive: true })
})

test('a batch waits for the running reads, and later reads run before the next batch', async () => {
  const events: string[] = []
  const isWaiting = Promise.withResolvers<void>()
  const write = (byte: number): Promise<void> =>
    database.write([{ key: KEY, value: Uint8Array.of(byte) }], {
      onWaiting: isWaiting.resolve,
      beforeBatch: async () => void events.push(`write ${byte}`)
    })
  const read = (): Promise<void> =>
    database.read(async (readPage) => {
      await isWaiting.promise
      const [entry] = await readPage(ALL, 1)
      events.push(`read ${entry?.[1][0]}`)
    })
  const earlier = read()
  const writes = write(1).then(() => write(2))
  const later = isWaiting.promise.then(read)
  await Promise.all([earlier, writes, later])
  expect(events).toEqual(['read undefined', 'write 1', 'read 1', 'write 2'])
})

test('a failed read or write does not block the next one', async () => {
  const fail = (): Promise<void> => Promise.reject(new Error('failed'))
  const batch = [{ key: KEY, value: KEY }]
  await expect(database.read(fail)).rejects.toThrow('failed')
  await expect(database.write(batch, { onWaiting() {}, beforeBatch: fail })).rejects.toThrow(
    'failed'
  )
  expect(await database.read((readPage) => readPage(ALL, 1))).toEqual([])
  await database.write(batch)
  expect(database.get(KEY)).toEqual(KEY)
})

test.each(seeds(scaled(2, 40)))(
  'pages match a model among runs of tombstones, seed %i',
  async (seed) => {
    await database.close()
    const runLimits = { tombstonesMin: seed, deletesPerSample: 1, readMsPerSearch: 0, runsMax: 12 }
    database = await Database.open(directory, { writeBufferBytes: 65_536, sync: false, runLimits })
    const random = seededRandom(`runs ${seed}`)
    // Each odd key is the immediate successor of the one before.
    const keyOf = (n: number): Uint8Array =>
      n % 2 === 0 ? Uint8Array.of(n) : Uint8Array.of(n - 1, 0)
    const model = new Array<Uint8Array | undefined>(40).fill(undefined)
    const check = (): Promise<void> => {
      const from = random.below(model.length)
      const to = from + random.below(model.length)
      const [reverse, limit] = [random.below(2) === 0, 1 + random.below(10)]
      const rows = model.flatMap((value, n) =>
        value && n >= from && n < to ? [[keyOf(n), value]] : []
      )
      const expected = (reverse ? rows.reverse() : rows).slice(0, limit)
      return database.read(async (readPage) => {
        const page = await readPage({ gte: keyOf(from), lt: keyOf(to), reverse }, limit)
        expect(page.join(' ')).toBe(expected.join(' '))
      })
    }
    for (let round = 0; round < 100; round++) {
      const earlier = [check(), check()]
      const batch = Array.from({ length: 1 + random.below(30) }, () => {
        const n = random.below(model.length)
        model[n] = random.below(4) === 0 ? Uint8Array.of(round) : undefined
        return { key: keyOf(n), value: model[n] }
      })
      const later: Promise<void>[] = []
      const hooks = { onWaiting: () => later.push(check(), check()), beforeBatch: async () => {} }
      await Promise.all([...earlier, database.write(batch, hooks)])
      await Promise.all(later)
      const listed: string[] = []
      for (let gte: Uint8Array | undefined = keyOf(0); gte !== undefined;) {
        const query: KeysQuery = { gte, lt: keyOf(40), countMax: 1 + (round % 9), bytesMax: 9 }
        const { texts, next } = await database.listKeys(query)
        listed.push(...texts)
        gte = next
      }
      expect(listed).toEqual(model.flatMap((value, n) => (value ? keyText(keyOf(n)) : [])))
      if (round === 50) await database.compact(ALL.gte, ALL.lt)
    }
  }
)
