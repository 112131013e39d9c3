import { randomBytes } from 'node:crypto'
import { readdirSync, truncateSync, utimesSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, onTestFinished, type TestContext, test } from 'vitest'
import { DirectoryStore } from '../../../src/cli/backup/archive/directory-store.ts'
import { ReadCache } from '../../../src/cli/backup/archive/read-cache.ts'
import { SmallDisk } from '../node/small-disk.ts'
import { startSite } from '../standby/site.ts'

function openDisk({ skip }: TestContext): SmallDisk {
  const disk = SmallDisk.open(2)
  if (typeof disk === 'string') return skip(disk)
  onTestFinished(() => disk[Symbol.dispose]())
  return disk
}

function backdate(path: string): void {
  const time = new Date(Date.now() - 120_000)
  utimesSync(path, time, time)
}

test('a lower --keep frees the disk of a schedule, but keeps an intact backup', async (context) => {
  const disk = openDisk(context)
  const { kv, start } = await startSite({ partitions: 1 })
  const nameOf = (day: number) => `keymesh-2020010${day}T000000.000Z.backup`
  const pathOf = (day: number) => join(disk.directory, nameOf(day))
  const old = () => readdirSync(disk.directory).filter((name) => name.startsWith('keymesh-2020'))
  const putNoise = (bytes: number) => kv.put('a', randomBytes(bytes).toString('base64'))
  await putNoise(50_000)
  await start(`backup --prefix a ${pathOf(1)}`).exits()
  for (const day of [2, 3, 4]) await start(`backup ${pathOf(day)}`).exits()
  truncateSync(pathOf(4), 10_000)
  writeFileSync(`${pathOf(5)}.01234567.partial`, 'killed')
  backdate(`${pathOf(5)}.01234567.partial`)
  disk.fill()
  await putNoise(500_000)
  const schedule = start(`backup --every 1s --keep 1 ${disk.directory}`)
  await schedule.until(() => schedule.output.includes('space'))
  expect(old().sort()).toEqual([1, 3].map(nameOf))
  expect(schedule.output).toContain('lower --keep')
  await putNoise(20_000)
  await schedule.until(() => schedule.output.includes('1 key'))
  expect(old()).toEqual([nameOf(1)])
})

test('a full archive deletes only the stalled partial files of other writers', async (context) => {
  const disk = openDisk(context)
  const [store, folder] = [new DirectoryStore(disk.directory), join(disk.directory, 'full')]
  const [killed, growing] = ['1.backup.01234567.partial', '2.backup.01234567.partial']
  const users = ['notes.partial', 'old.backup']
  await store.create('full/3.backup', async (write) => {
    await write(new Uint8Array(1))
    for (const name of [killed, ...users]) writeFileSync(join(folder, name), 'data')
    for (const name of readdirSync(folder)) backdate(join(folder, name))
    writeFileSync(join(folder, growing), 'data')
    disk.fill()
    const failing = store.create('changes/3.backup', (next) => next(new Uint8Array(1)))
    await expect(failing).rejects.toThrow('lower --keep')
  })
  expect(readdirSync(folder).sort()).toEqual([growing, '3.backup', ...users])
})

test('downloads in a tmpfs count as memory, and have no name', async (context) => {
  const disk = openDisk(context)
  const [before, memoryBytes] = [disk.freeBytes, 512 * 1024]
  const store = { read: () => Promise.resolve(new Uint8Array(4_096)) }
  await using cache = new ReadCache(store, disk.directory, memoryBytes)
  for (let i = 0; i < 200; i++) await cache.read(`changes/${i}`, 0, 4_096)
  expect(before - disk.freeBytes).toBe(memoryBytes / 8)
  expect(readdirSync(disk.directory)).toEqual([])
})
