import fs from 'node:fs'
import { assert } from '../../../base/platform/assert.ts'
import { type AppendFile, isOutOfSpace, PADDING_BYTE } from '../../../base/platform/disk.ts'
import { attempt, ignoringFileErrors, toDiskFault } from './file-errors.ts'
import { PRIVATE_FILE } from './permissions.ts'

const PADDING = new Uint8Array(256 * 1024).fill(PADDING_BYTE)
/** For larger appends, writing the padding costs more than the syncs save. */
const PADDED_APPEND_BYTES_MAX = 16 * 1024

/** A file of the real file system that is open for appending; see `Disk.open`. */
export class RealAppendFile implements AppendFile {
  readonly #open: Set<RealAppendFile>
  readonly #path: string
  readonly #isPadded: boolean
  readonly #fd: number
  /** The end of the last append. */
  #end: number
  /** The size of the file, with its padding. */
  #size: number
  #isSyncing = false
  #hasFailedSync = false

  /** The file is in `open` until it is closed or abandoned. */
  constructor(path: string, isPadded: boolean, open: Set<RealAppendFile>) {
    this.#path = path
    this.#isPadded = isPadded
    this.#fd = fs.openSync(path, fs.constants.O_WRONLY | fs.constants.O_CREAT, PRIVATE_FILE)
    this.#end = this.#size = fs.fstatSync(this.#fd).size
    this.#open = open.add(this)
  }

  append(bytes: Uint8Array): void {
    if (!this.#open.has(this)) return
    this.#write(bytes)
    this.#end += bytes.length
    if (this.#end < this.#size) return
    this.#size = this.#end
    if (this.#isPadded && bytes.length < PADDED_APPEND_BYTES_MAX) this.#pad()
  }

  sync(done: Parameters<AppendFile['sync']>[0]): void {
    assert(!this.#isSyncing, `${this.#path} is already being synced`)
    if (!this.#open.has(this)) return
    this.#isSyncing = true
    fs.fdatasync(this.#fd, (error) => {
      this.#isSyncing = false
      if (!this.#open.has(this)) return ignoringFileErrors(() => fs.closeSync(this.#fd))
      this.#hasFailedSync ||= error !== null
      done(error === null ? undefined : toDiskFault(`sync ${this.#path}`, error))
    })
  }

  /** Closes the file as a crash would. Later calls do nothing, and no sync ends. */
  abandon(): void {
    this.#open.delete(this)
    if (!this.#isSyncing) ignoringFileErrors(() => fs.closeSync(this.#fd))
  }

  close(): void {
    if (!this.#open.delete(this)) return
    assert(!this.#isSyncing, `${this.#path} was closed during a sync`)
    attempt(`close ${this.#path}`, () => {
      try {
        if (this.#size > this.#end && !this.#hasFailedSync) this.#cutAtEnd()
      } finally {
        fs.closeSync(this.#fd)
      }
    })
  }

  #pad(): void {
    try {
      this.#write(PADDING)
      this.#size += PADDING.length
    } catch (error) {
      // The file works without padding, and the next append meets the full disk itself.
      if (!isOutOfSpace(error)) throw error
    }
  }

  #write(bytes: Uint8Array): void {
    let written = 0
    try {
      while (written < bytes.length) {
        const left = bytes.length - written
        written += fs.writeSync(this.#fd, bytes, written, left, this.#end + written)
      }
    } catch (cause) {
      // Undo a partial write, which a full disk can cause.
      if (written > 0) attempt(`append to ${this.#path}`, () => this.#cutAtEnd())
      throw toDiskFault(`append to ${this.#path}`, cause)
    }
  }

  #cutAtEnd(): void {
    fs.ftruncateSync(this.#fd, this.#end)
    // Padding must not return after a crash. Other bytes become durable with the next sync.
    if (this.#size > this.#end) fs.fsyncSync(this.#fd)
    this.#size = this.#end
  }
}
