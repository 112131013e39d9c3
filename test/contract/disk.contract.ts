import { expect, test } from 'vitest'
import { type Disk, DiskFault } from '../../src/base/platform/disk.ts'
import { utf8, utf8Text } from '../../src/base/protocol/bytes.ts'

export interface DiskHarness {
  readonly disk: Disk
  /** Calls `start` and resolves with the argument of its callback. */
  wait<T>(start: (done: (result: T) => void) => void): Promise<T>
  /** Opens the same directory again, as after a clean restart. */
  reopen(): Disk
}

type Fault = DiskFault | undefined

/** The tests that every Disk must pass. `open` creates an empty disk. */
export function diskContract(open: () => DiskHarness): void {
  const text = (disk: Disk, name: string): string | undefined =>
    utf8Text(disk.read(name, 0, Math.max(0, disk.size(name))))

  test('an empty disk has no files', () => {
    const { disk } = open()
    expect(disk.list()).toEqual([])
    expect(disk.size('a')).toBe(-1)
    expect(() => disk.read('a', 0, 1)).toThrow(DiskFault)
  })

  test('appended bytes are readable before a sync', () => {
    const { disk } = open()
    const file = disk.open('a.log')
    const bytes = utf8('one ')
    file.append(bytes)
    bytes.fill(0)
    file.append(utf8('two'))
    expect(text(disk, 'a.log')).toBe('one two')
    expect(disk.size('a.log')).toBe(7)
    file.close()
  })

  test('a read starts at its offset and stops at the end of the file', () => {
    const { disk } = open()
    const file = disk.open('a')
    file.append(utf8('0123456789'))
    expect(utf8Text(disk.read('a', 3, 4))).toBe('3456')
    expect(utf8Text(disk.read('a', 8, 100))).toBe('89')
    expect(disk.read('a', 10, 5)).toHaveLength(0)
    expect(disk.read('a', 50, 5)).toHaveLength(0)
    file.close()
  })

  test('a read returns a copy of the bytes', () => {
    const { disk } = open()
    const file = disk.open('a')
    file.append(utf8('kept'))
    disk.read('a', 0, 4).fill(0)
    expect(text(disk, 'a')).toBe('kept')
    file.close()
  })

  test('a sync calls back asynchronously and allows concurrent appends', async () => {
    const { disk, wait } = open()
    const file = disk.open('a')
    file.append(utf8('first'))
    let isInCall = true
    const fault = await wait<Fault>((done) => {
      file.sync((result) => {
        expect(isInCall).toBe(false)
        done(result)
      })
      file.append(utf8(' second'))
      isInCall = false
    })
    expect(fault).toBeUndefined()
    expect(text(disk, 'a')).toBe('first second')
    file.close()
  })

  test('a reopened file appends at its end', async () => {
    const { disk, wait, reopen } = open()
    const file = disk.open('a')
    file.append(utf8('one'))
    await wait<Fault>((done) => file.sync(done))
    await wait<Fault>((done) => disk.syncDirectory(done))
    file.close()
    const again = reopen()
    const second = again.open('a')
    second.append(utf8(' two'))
    expect(text(again, 'a')).toBe('one two')
    second.close()
  })

  test('an append after a truncation starts at the new end', () => {
    const { disk } = open()
    const file = disk.open('a')
    file.append(utf8('0123456789'))
    file.close()
    disk.truncate('a', 4)
    expect(text(disk, 'a')).toBe('0123')
    const again = disk.open('a')
    again.append(utf8('x'))
    expect(text(disk, 'a')).toBe('0123x')
    again.close()
  })

  test('settle does not change the content of a file', () => {
    const { disk, reopen } = open()
    const file = disk.open('a')
    file.append(utf8('0123456789'))
    file.close()
    const again = reopen()
    again.settle('a', 4)
    again.settle('a', 10)
    expect(text(again, 'a')).toBe('0123456789')
    expect(() => again.settle('b', 0)).toThrow(DiskFault)
  })

  test('the name of a removed file can be reused', async () => {
    const { disk, wait } = open()
    const file = disk.open('a')
    file.append(utf8('old'))
    expect(text(disk, 'a')).toBe('old')
    file.close()
    disk.remove('a')
    expect(disk.size('a')).toBe(-1)
    expect(disk.list()).toEqual([])
    expect(await wait<Fault>((done) => disk.syncDirectory(done))).toBeUndefined()
    const next = disk.open('a')
    next.append(utf8('new'))
    expect(text(disk, 'a')).toBe('new')
    next.close()
    expect(() => disk.remove('b')).toThrow(DiskFault)
  })

  test('replace creates or overwrites the whole file', () => {
    const { disk, reopen } = open()
    disk.replace('identity.json', utf8('first, and longer'))
    expect(text(disk, 'identity.json')).toBe('first, and longer')
    disk.replace('identity.json', utf8('second'))
    expect(text(disk, 'identity.json')).toBe('second')
    expect(text(reopen(), 'identity.json')).toBe('second')
  })

  test('replace with a callback is not disturbed by a blocking one', async () => {
    const { disk, reopen, wait } = open()
    await wait((done) => {
      disk.replace('map', utf8('later'), done)
      disk.replace('map', utf8('at once'))
      expect(text(disk, 'map')).toBe('at once')
    })
    expect([disk.list(), text(disk, 'map')]).toEqual([['map'], 'later'])
    expect(text(reopen(), 'map')).toBe('later')
  })

  test('space reports the free and total bytes', () => {
    const { disk } = open()
    const { freeBytes, totalBytes } = disk.space()
    expect(freeBytes).toBeGreaterThan(0)
    expect(totalBytes).toBeGreaterThanOrEqual(freeBytes)
  })

  test('names are listed in order', () => {
    const { disk } = open()
    for (const name of ['b', 'a.1', 'a-2', 'c']) disk.open(name).close()
    expect(disk.list()).toEqual(['a-2', 'a.1', 'b', 'c'])
  })
}
