import fs from 'node:fs'
import { isFileError } from './checksums/file-errors.ts'
import { inReadThread, onBlockingRead } from './disk-waits.ts'

/** Takes the bytes of all prefetches, which nobody reads. */
let discarded = new Uint8Array(0)

/** Keeps files open for reading. Methods throw the errors of the file system. */
export class FileReaders {
  readonly #pathOf: (name: string) => string
  readonly #readersMax: number
  readonly #fds = new Map<string, number>()
  #isClosed = false

  constructor(pathOf: (name: string) => string, readersMax: number) {
    this.#pathOf = pathOf
    this.#readersMax = readersMax
  }

  read(name: string, offset: number, length: number): Uint8Array {
    let fd = this.#open(name)
    let stats = fs.fstatSync(fd)
    // Another program has deleted the file. Its descriptor would hide that until the next start.
    if (stats.nlink === 0) {
      this.close(name)
      fd = this.#open(name)
      stats = fs.fstatSync(fd)
    }
    const startedAt = performance.now()
    const bytes = readFully(fd, offset, Math.min(length, stats.size - offset))
    onBlockingRead(startedAt)
    return bytes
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
        fs.read(this.#open(name), discarded, 0, length, offset, end)
      } catch (error) {
        if (!isFileError(error)) throw error
        setImmediate(end)
      }
    })
  }

  /** Also drops the callbacks of prefetches. */
  closeAll(): void {
    this.#isClosed = true
    for (const name of this.#fds.keys()) this.close(name)
  }

  close(name: string): void {
    const fd = this.#fds.get(name)
    if (fd === undefined) return
    this.#fds.delete(name)
    fs.closeSync(fd)
  }

  #open(name: string): number {
    const known = this.#fds.get(name)
    if (known !== undefined) return known
    const fd = fs.openSync(this.#pathOf(name), 'r')
    if (this.#fds.size >= this.#readersMax) this.close(this.#fds.keys().next().value as string)
    this.#fds.set(name, fd)
    return fd
  }
}

/** Returns fewer bytes only at the end of the file. */
export function readFully(fd: number, offset: number, length: number): Uint8Array {
  const bytes = new Uint8Array(Math.max(0, length))
  let read = 0
  while (read < bytes.length) {
    const count = fs.readSync(fd, bytes, read, bytes.length - read, offset + read)
    if (count === 0) return bytes.subarray(0, read)
    read += count
  }
  return bytes
}
