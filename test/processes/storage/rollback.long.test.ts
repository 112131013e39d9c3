import { once } from 'node:events'
import fs from 'node:fs'
import { join } from 'node:path'
import { afterAll, beforeAll, expect, test } from 'vitest'
import { stageRecovery } from '../../../src/cli/node/recovery-files.ts'
import { termAt } from '../../../src/core/local-replicas/open-replicas.ts'
import { openFiles } from '../../../src/core/storage/disk/files.ts'
import { findSkippedBatch } from '../../../src/core/storage/leveldb/repair/skipped-batches.ts'
import { openLog } from '../../../src/core/storage/log/log.ts'
import { segmentName } from '../../../src/core/storage/log/log-segments.ts'
import { isValueFile } from '../../../src/core/storage/values/value-files.ts'
import { createNode } from '../../../src/node/index.ts'
import { rollBackDamagedBatch } from '../../../src/node/store-rollback.ts'
import { NodeSandbox } from '../../support/processes/harness.ts'
import { changeBytes } from '../../support/storage/file-damage.ts'

// Goal: damage in the middle of LevelDB's write-ahead log costs a single node nothing, and the
// store is rolled back only if the node can repeat the later batches.

const sandbox = new NodeSandbox()
afterAll(() => sandbox[Symbol.asyncDispose]())

const original = join(sandbox.directory, 'original')
/** The keys of a flush fill more than one block of the write-ahead log. */
const FLUSHES = ['first', 'second', 'third'].map((name) =>
  Array.from({ length: 300 }, (_, i) => `${name}/${i}`)
)
/** Some are stored in value files. */
const valueFor = (key: string): string => key.repeat(key.endsWith('0') ? 100 : 15)

const start = (data: string) =>
  createNode({ data, bootstrap: true, partitions: 4, listen: ['/ip4/127.0.0.1/tcp/0'] })

const fileIn = (data: string, isWanted: (name: string) => boolean): string =>
  join(data, 'state', fs.readdirSync(join(data, 'state')).find(isWanted) as string)

const writeAheadLog = (data: string): string => fileIn(data, (name) => /^\d+\.log$/.test(name))

beforeAll(async () => {
  await using node = await start(original)
  await node.ready
  for (const keys of FLUSHES) {
    await node.kv.batch(keys.map((key) => ({ put: key, value: valueFor(key) })))
    const isFlushed = () => fs.readFileSync(writeAheadLog(original)).includes(keys[1] as string)
    const watcher = fs.watch(writeAheadLog(original))
    while (!isFlushed()) await once(watcher, 'change')
    watcher.close()
  }
})

function damagedCopy(flush: string): string {
  const data = fs.mkdtempSync(join(sandbox.directory, 'copy-'))
  fs.cpSync(original, data, { recursive: true, filter: (file) => !file.includes('reserve-') })
  fs.mkdirSync(join(data, 'state', 'lost+found'))
  const file = writeAheadLog(data)
  changeBytes({ file, offset: fs.readFileSync(file).indexOf(flush), length: 40 }, (byte) => ~byte)
  expect(findSkippedBatch(join(data, 'state'))).toBeDefined()
  return data
}

async function expectAllKeys(data: string): Promise<void> {
  await using node = await start(data)
  await node.ready
  for (const keys of FLUSHES) expect(await node.kv.getMany(keys)).toEqual(keys.map(valueFor))
}

async function isRolledBack(data: string): Promise<boolean> {
  await rollBackDamagedBatch(join(data, 'state'), openFiles(join(data, 'log')))
  return !fs.readFileSync(writeAheadLog(data)).includes('third/')
}

test.each(['first/', 'second/'])('a start repeats the damaged flush of %s', async (flush) => {
  await expectAllKeys(damagedCopy(flush))
})

test('so does a recovery', async () => {
  const data = damagedCopy('second/')
  await (await stageRecovery(data, [])).commit('{}')
  await expectAllKeys(data)
})

test('the later batches stay if a value file of the earlier state is gone', async () => {
  expect(await isRolledBack(damagedCopy('second/'))).toBe(true)
  const data = damagedCopy('second/')
  fs.rmSync(fileIn(data, isValueFile))
  expect(await isRolledBack(data)).toBe(false)
})

test('the later batches stay if the log has dropped their entries', async () => {
  const data = damagedCopy('second/')
  const log = openLog(openFiles(join(data, 'log')))
  const { start: stored } = log.group(1)
  const index = stored.lastIndex
  log.compact(1, { ...stored.snapshot, index, term: termAt(stored, index) })
  expect(await new Promise((done) => log.commit(done))).toBeUndefined()
  await new Promise<void>((done) => log.close(done))
  expect(await isRolledBack(data)).toBe(false)
})

test('the later batches stay if the log has lost its end', async () => {
  const data = damagedCopy('second/')
  const segment = join(data, 'log', segmentName(1))
  fs.truncateSync(segment, fs.readFileSync(segment).indexOf('third/'))
  expect(await isRolledBack(data)).toBe(false)
})
