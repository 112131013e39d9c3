import fs from 'node:fs'
import os from 'node:os'
import path from 'node:path'
import { afterAll, expect, test } from 'vitest'
import type { DiskFault } from '../../../../../src/base/platform/disk.ts'
import {
  syncDirectoryNow,
  syncParentNow
} from '../../../../../src/core/storage/disk/directory-sync.ts'
import { openFiles } from '../../../../../src/core/storage/disk/files.ts'

// Only errors that mean "not supported" are ignored. Linux cannot sync /proc.

const root = fs.mkdtempSync(path.join(os.tmpdir(), 'keymesh-sync-'))
afterAll(() => fs.rmSync(root, { recursive: true }))

const UNSYNCABLE = '/proc'
const hasOne = fs.existsSync(path.join(UNSYNCABLE, 'self'))

const sync = (directory: string): Promise<DiskFault | undefined> =>
  new Promise((done) => openFiles(directory).syncDirectory(done))

test('a directory that cannot be synced is skipped', async ({ skip }) => {
  if (!hasOne) return skip('this system has no /proc')
  expect(syncDirectoryNow(root)).toBe(true)
  expect(syncDirectoryNow(UNSYNCABLE)).toBe(false)
  expect(await sync(root)).toBeUndefined()
  expect(await sync(UNSYNCABLE)).toBeUndefined()
})

test('any other error is reported', async () => {
  const gone = path.join(root, 'gone')
  expect(() => syncDirectoryNow(gone)).toThrow('ENOENT')
  expect(() => syncParentNow(path.join(gone, 'below'))).toThrow('ENOENT')
  const disk = openFiles(gone)
  fs.rmdirSync(gone)
  const fault = await new Promise<DiskFault | undefined>((done) => disk.syncDirectory(done))
  expect(fault?.message).toMatch(/^cannot sync .*: ENOENT/)
})
