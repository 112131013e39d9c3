import { spawnSync } from 'node:child_process'
import fs from 'node:fs'
import os from 'node:os'
import path from 'node:path'
import { afterAll, expect, test } from 'vitest'
import { type DiskFault, DiskFault as Fault } from '../../../../../src/base/platform/disk.ts'
import { utf8, utf8Text } from '../../../../../src/base/protocol/bytes.ts'
import { TICK_MS } from '../../../../../src/base/protocol/timing.ts'
import { FileReaders } from '../../../../../src/core/storage/disk/file-readers.ts'
import { openFiles } from '../../../../../src/core/storage/disk/files.ts'
import { openLevel } from '../../../../../src/core/storage/leveldb/database/open-level.ts'
import { WriteBackCache } from '../../../../../src/core/storage/write-back-cache.ts'

const root = fs.mkdtempSync(path.join(os.tmpdir(), 'keymesh-files-'))
afterAll(() => fs.rmSync(root, { recursive: true }))

type Result = DiskFault | undefined

test('list hides temporary files and directories', () => {
  const directory = path.join(root, 'unfinished')
  const disk = openFiles(directory)
  disk.replace('identity', utf8('whole'))
  fs.writeFileSync(path.join(directory, 'identity~'), 'half')
  fs.mkdirSync(path.join(directory, 'folder'))
  expect(disk.list()).toEqual(['identity'])
  disk.replace('identity', utf8('again'))
  expect(utf8Text(disk.read('identity', 0, 100))).toBe('again')
})

test('a file that another program has deleted cannot be read any longer', () => {
  const directory = path.join(root, 'deleted')
  const disk = openFiles(directory)
  disk.replace('values', utf8('whole'))
  expect(utf8Text(disk.read('values', 0, 100))).toBe('whole')
  fs.rmSync(path.join(directory, 'values'))
  expect(() => disk.read('values', 0, 100)).toThrow(/^cannot read values: ENOENT/)
})

test('a read into given space ends with the file, and notices its deletion after a tick', () => {
  const file = path.join(root, 'space')
  fs.writeFileSync(file, 'whole')
  let now = 0
  const readers = new FileReaders(
    () => file,
    1,
    () => now
  )
  const space = new Uint8Array(3)
  expect(readers.readInto('values', 0, space)).toBe(space)
  expect(utf8Text(space)).toBe('who')
  expect(utf8Text(readers.readInto('values', 3, space))).toBe('le')
  fs.rmSync(file)
  now += TICK_MS
  expect(() => readers.readInto('values', 0, space)).toThrow('ENOENT')
})

test('a fault names the action and keeps its cause', () => {
  const disk = openFiles(path.join(root, 'refusal'))
  const refused = (): Uint8Array => disk.read('none', 0, 1)
  expect(refused).toThrow(Fault)
  expect(refused).toThrow(/^cannot read none: ENOENT/)
  try {
    refused()
  } catch (error) {
    expect((error as Error).cause).toMatchObject({ code: 'ENOENT' })
  }
})

test.runIf(fs.existsSync('/proc/self/fd'))('a large file is freed after its removal', async () => {
  const disk = openFiles(path.join(root, 'large'))
  disk.replace('segment', new Uint8Array(4 * 1024 * 1024))
  disk.remove('segment')
  expect(disk.list()).toEqual([])
  const descriptors = () => spawnSync('ls', ['-l', `/proc/${process.pid}/fd`]).stdout.toString()
  await expect.poll(descriptors).not.toContain('large/segment')
})

test('a name outside the directory fails an assertion', () => {
  const disk = openFiles(path.join(root, 'names'))
  expect(() => disk.open('../escape')).toThrow('not a file name')
})

test('flushes and snapshots on a real LevelDB survive a restart', async () => {
  const directory = path.join(root, 'state')
  const faults: DiskFault[] = []
  const open = async () =>
    new WriteBackCache(await openLevel(directory), {
      valueDisk: openFiles(directory),
      onFault: (fault) => faults.push(fault)
    })
  const cache = await open()
  for (const group of [1, 2]) cache.table(group).set(utf8('a'), utf8(`old ${group}`))
  expect(await new Promise<Result>((done) => cache.flush(done))).toBeUndefined()
  const receiver = cache.receive(1)
  await new Promise<Result>((done) => receiver.put([[utf8('b'), utf8('new')]], done))
  const view = cache.snapshot(1)
  receiver.put([[utf8('c'), utf8('new')]], () => {})
  await new Promise<Result>((done) => receiver.finish([], done))
  const page = await new Promise((done) => view.next(10, (_, entries) => done(entries)))
  expect(page).toEqual([[utf8('a'), utf8('old 1')]])
  view.release()
  await new Promise<void>((done) => cache.close(done))
  const again = await open()
  const scan = (group: number) =>
    new Promise((done) => again.scan(group, new Uint8Array(0), (_, entries) => done(entries)))
  expect(await scan(1)).toEqual([
    [utf8('b'), utf8('new')],
    [utf8('c'), utf8('new')]
  ])
  expect(again.table(2).get(utf8('a'))).toEqual(utf8('old 2'))
  await new Promise<void>((done) => again.close(done))
  expect(faults).toEqual([])
})

test('appends overwrite the padding of a file, and closing it removes the rest', () => {
  const disk = openFiles(path.join(root, 'padded'))
  const file = disk.open('log', 'padded')
  file.append(utf8('one '))
  const size = disk.size('log')
  file.append(utf8('two'))
  expect(disk.size('log')).toBe(size)
  const content = Buffer.from(disk.read('log', 0, size)).toString('latin1')
  expect(content).toBe('one two'.padEnd(size, '\xa5'))
  file.append(new Uint8Array(size).fill(1))
  expect(disk.size('log')).toBe(7 + size)
  file.append(utf8('end'))
  expect(disk.size('log')).toBeGreaterThan(10 + size)
  file.close()
  expect(disk.size('log')).toBe(10 + size)
  expect(utf8Text(disk.read('log', 7 + size, 100))).toBe('end')
})
