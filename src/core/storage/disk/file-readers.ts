import fs from 'node:fs'
import { allocateUninitialized } from '../../../base/platform/large-buffers.ts'
import { inReadThread, onBlockingRead } from './disk-waits.ts'
import { isFileError } from './file-errors.ts'

/** `readInto` checks at this interval that a file still exists. */
const RECHECK_MS = 100

/** Takes the bytes of prefetches, which only fill the page cache. */
let discarded = new Uint8Array(0)

interface OpenFile {
  readonly fd: number
  /** When the file was last known to have its name. */
  checkedAt: number
}

/** Keeps files open for reading. Methods throw the errors of the file system. */
export class FileReaders {
  readonly #pathOf: (name: string) => string
  readonly #readersMax: number
  readonly #now: () => number
  readonly #files = new Map<string, OpenFile>()
  #isClosed = false

  /** `now` is `performance.now`, except in tests. */
  constructor(pathOf: (name: string) => string, readersMax: number, now: () => number) {
    this.#now = now
    this.#pathOf = pathOf
    this.#readersMax = readersMax
  }

  read(name: string, offset: number, length: number): Uint8Array {
    const size = this.#checkedSize(name)
    const startedAt = this.#now()
    const bytes = readFully(this.#open(name).fd, offset, Math.min(length, size - offset))
    onBlockingRead(startedAt)
    return bytes
  }

  /** Does not check each time that the file exists, which costs as much as a short read. */
  readInto(name: string, offset: number, space: Uint8Array): Uint8Array {
    const startedAt = this.#now()
    if (startedAt - this.#open(name).checkedAt >= RECHECK_MS) this.#checkedSize(name)
    const bytes = fillFrom(space, this.#open(name).fd, offset)
    onBlockingRead(startedAt)
    return bytes
  }

  /** If another program has deleted the file, its descriptor would hide that until a restart. */
  #checkedSize(name: string): number {
    let stats = fs.fstatSync(this.#open(name).fd)
    if (stats.nlink === 0) {
      this.close(name)
      stats = fs.fstatSync(this.#open(name).fd)
    }
    this.#open(name).checkedAt = this.#now()
    return stats.size
  }

  /** As in Disk. If the file is closed meanwhile, the read fails or fetches something else. */
  prefetch(name: string, offset: number, length: number, done: () => void): void {
    inReadThread((leave) => {
      const end = (): void => {
        leave()
        if (!this.#isClosed) done()
      }
      try {
        if (this.#isClosed) return leave()
        if (discarded.length < length) discarded = new Uint8Array(length)
        fs.read(this.#open(name).fd, discarded, 0, length, offset, end)
      } catch (error) {
        if (!isFileError(error)) throw error
        setImmediate(end)
      }
    })
  }

  /** Also drops the callbacks of prefetches. */
  closeAll(): void {
    this.#isClosed = true
    for (const name of this.#files.keys()) this.close(name)
  }

  close(name: string): void {
    const file = this.#files.get(name)
    if (file === undefined) return
    this.#files.delete(name)
    fs.closeSync(file.fd)
  }

  #open(name: string): OpenFile {
    const files = this.#files
    const known = files.get(name)
    if (known !== undefined) return known
    const file = { fd: fs.openSync(this.#pathOf(name), 'r'), checkedAt: this.#now() }
    if (files.size >= this.#readersMax) this.close(files.keys().next().value as string)
    files.set(name, file)
    return file
  }
}

/** Returns fewer bytes only at the end of the file. */
export function readFully(fd: number, offset: number, length: number): Uint8Array {
  return fillFrom(allocateUninitialized(Math.max(0, length)), fd, offset)
}

/** Returns `bytes`, or a copy of the part that was read if the file ends first. */
export function fillFrom(bytes: Uint8Array, fd: number, offset: number): Uint8Array {
  let read = 0
  while (read < bytes.length) {
    const count = fs.readSync(fd, bytes, read, bytes.length - read, offset + read)
    if (count === 0) return bytes.slice(0, read)
    read += count
  }
  return bytes
}
