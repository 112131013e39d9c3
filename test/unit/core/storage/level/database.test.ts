import fs from 'node:fs'
import os from 'node:os'
import path from 'node:path'
import { afterEach, beforeEach, expect, test } from 'vitest'
import { Database } from '../../../../../src/core/storage/level/database.ts'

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
