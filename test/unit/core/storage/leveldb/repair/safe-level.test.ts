import { spawnSync } from 'node:child_process'
import fs from 'node:fs'
import path from 'node:path'
import process from 'node:process'
import { expect, test } from 'vitest'
import type { StateStore } from '../../../../../../src/base/platform/state-store.ts'
import { utf8 } from '../../../../../../src/base/protocol/bytes.ts'
import { OLD_STORES } from '../../../../../../src/core/migration/stores/old-stores.ts'
import { openSafeLevel } from '../../../../../../src/core/storage/leveldb/repair/safe-level.ts'
import {
  realStoreFiles,
  type StoreFiles
} from '../../../../../../src/core/storage/leveldb/repair/store-files.ts'
import { withStoreLock } from '../../../../../../src/core/storage/leveldb/repair/store-lock.ts'
import { closeStore } from '../../../../../../src/node/lifecycle.ts'
import { temporaryDirectory } from '../../../../../support/storage/layouts.ts'

const KEY = utf8('key')
const write = (store: StateStore): Promise<unknown> =>
  new Promise((done) => store.write([{ key: KEY, value: KEY }], done))

async function storeWithKey(): Promise<string> {
  const directory = temporaryDirectory()
  const store = await openSafeLevel(directory, { migration: OLD_STORES })
  await write(store)
  await closeStore(store)
  return directory
}

test('a write succeeds only if Node.js has then synced the directory', async () => {
  const directory = temporaryDirectory()
  const atSync: unknown[] = []
  const syncDirectory: StoreFiles['syncDirectory'] = (synced, done) => {
    atSync.push(synced, store.get(KEY))
    done(new Error('EIO: i/o error, fsync'))
  }
  const store = await openSafeLevel(directory, {
    migration: OLD_STORES,
    files: { ...realStoreFiles, syncDirectory }
  })
  expect(String(await write(store))).toContain(`cannot sync ${directory}: EIO`)
  expect(atSync).toEqual([directory, KEY])
  await closeStore(store)
})

test('a store whose creation a power cut interrupted is created again', async () => {
  const [empty, used] = [temporaryDirectory(), await storeWithKey()]
  for (const directory of [empty, used]) {
    fs.writeFileSync(path.join(directory, 'CURRENT'), 'MANIFEST-000001\n')
    fs.writeFileSync(path.join(directory, 'MANIFEST-000001'), '')
  }
  await closeStore(await openSafeLevel(empty, { migration: OLD_STORES }))
  await expect(openSafeLevel(used, { migration: OLD_STORES })).rejects.toMatchObject({
    isDamage: true
  })
})

test('a write-ahead log that cannot be opened fails the start, and is kept', async () => {
  const directory = await storeWithKey()
  const log = path.join(directory, '000003.log')
  fs.renameSync(log, `${log}~`)
  fs.symlinkSync(log, log)
  await expect(openSafeLevel(directory, { migration: OLD_STORES })).rejects.toThrow(
    `cannot open ${directory}: ELOOP`
  )
  fs.renameSync(`${log}~`, log)
  const store = await openSafeLevel(directory, { migration: OLD_STORES })
  expect(store.get(KEY)).toEqual(KEY)
  await closeStore(store)
})

test('no other process can open a store during its repair', async () => {
  const directory = await storeWithKey()
  const program = `new (require('classic-level').ClassicLevel)(process.argv[1]).open().then(
    () => console.log('opened'), (error) => console.log(error.cause.code))`
  const open = (): string => String(spawnSync(process.execPath, ['-e', program, directory]).stdout)
  await withStoreLock(directory, async () => expect(open()).toBe('LEVEL_LOCKED\n'))
  expect(open()).toBe('opened\n')
  expect(fs.readdirSync(directory).filter((name) => name.includes('lock-'))).toEqual([])
})
