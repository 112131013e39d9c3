import { execFileSync, spawnSync } from 'node:child_process'
import fs from 'node:fs'
import os from 'node:os'
import path from 'node:path'
import { afterAll, expect, test } from 'vitest'
import { OriginFile } from '../../../../../src/core/storage/disk/origin-file.ts'

// Goal: the tools with which people put a directory back are noticed, and what a container runtime
// does to a volume is not.

const root = fs.mkdtempSync(path.join(os.tmpdir(), 'keymesh-origin-'))
afterAll(() => fs.rmSync(root, { recursive: true }))

async function renew(directory: string): Promise<void> {
  expect(await new Promise((done) => new OriginFile(directory).renew(done))).toBeUndefined()
}

/** Runs `command` beside the directory `data`, and its older copies `old` and `old.tar`. */
async function dataAfter(command: string): Promise<string> {
  const cwd = fs.mkdtempSync(path.join(root, 'case-'))
  const data = path.join(cwd, 'data')
  fs.mkdirSync(data)
  await renew(data)
  // rsync skips a file of the same size that was written in the same second.
  const save = 'touch -t 202001010000 data/origin && cp -a data old && tar cf old.tar data'
  execFileSync('sh', ['-c', save], { cwd })
  // With two renewals, ext4 uses the first inode number again.
  await renew(data)
  await new Promise((resolve) => setTimeout(resolve, CLOCK_TICK_MS))
  await renew(data)
  execFileSync('sh', ['-c', command], { cwd })
  return data
}

/** The resolution of the kernel's file times. */
const CLOCK_TICK_MS = 10

test.for([
  'rm -r data && cp -a old data',
  'rm -r data && cp -r old data',
  'rm -r data && mv old data',
  'rm -r data && tar xf old.tar',
  'rm -r data && rsync -a old/ data/',
  'cp -a old/. data/',
  'tar xf old.tar',
  'rsync -a --delete old/ data/',
  'rsync -a --inplace old/ data/'
])('"%s" leaves a copy, until that is renewed', async (command, { skip }) => {
  skip(command.includes('rsync') && spawnSync('rsync').error !== undefined, 'rsync is missing')
  const data = await dataAfter(command)
  expect(new OriginFile(data).isCopy).toBe(true)
  await renew(data)
  expect(new OriginFile(data).isCopy).toBe(false)
})

test.each([
  'chown -R "$(id -u)" data && chmod -R g+rw data',
  'mv data moved && ln -s moved data',
  'rm data/origin'
])('"%s" leaves the original', async (command) => {
  expect(new OriginFile(await dataAfter(command)).isCopy).toBe(false)
})
