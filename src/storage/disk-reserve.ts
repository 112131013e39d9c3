import { type Disk, isOutOfSpace } from '../platform/disk.ts'
import { utf8, utf8Text } from '../protocol/bytes.ts'

export interface ReserveOptions {
  /** What it takes up when it is whole; 0: there is none. */
  readonly bytesMax: number
  /** Bytes that no file system makes smaller. */
  readonly randomBytes: (length: number) => Uint8Array
}

const NAME = /^reserve-\d\d$/
const PIECES = 32
/** Holds `missingBytes` for the next process, as decimal text. */
const MISSING_SPACE_FILE = 'missing-space'

/**
 * Files that take up space while there is some, and give it back when others have taken the rest:
 * for what a node must write on a full disk to keep its promises and to free space. They go one by
 * one, right before a write that needs it: whoever fills the disk may take what is given back, too.
 * What is in them means nothing, so they are never synced, and whoever deletes them may.
 */
export class DiskReserve {
  /** Called when some of it was given back. */
  onRelease: () => void = () => {}
  readonly bytesMax: number
  readonly #disk: Disk
  readonly #randomBytes: (length: number) => Uint8Array
  readonly #pieceBytes: number
  readonly #pieces = new Map<string, number>()
  #reservedBytes = 0
  #missingBytes = 0
  /** An earlier process ended of it: whoever writes more may end again. */
  ranOutOfSpace = false

  /** Finds what an earlier life made. */
  constructor(disk: Disk, { bytesMax, randomBytes }: ReserveOptions) {
    this.#disk = disk
    this.bytesMax = bytesMax
    this.#randomBytes = randomBytes
    this.#pieceBytes = Math.ceil(bytesMax / PIECES)
    for (const name of disk.list()) {
      if (NAME.test(name)) this.#addPiece(name, disk.size(name))
    }
    while (this.#reservedBytes > bytesMax) this.#releasePiece()
    const size = disk.size(MISSING_SPACE_FILE)
    const missing = size > 0 ? Number(utf8Text(disk.read(MISSING_SPACE_FILE, 0, size))) : 0
    this.ranOutOfSpace = missing > 0
    if (missing > 0) this.#missingBytes = Math.min(missing, disk.space().freeBytes)
  }

  /** Bytes that it takes up. */
  get reservedBytes(): number {
    return this.#reservedBytes
  }

  /**
   * What the disk reports as free beside what it has, as a write found out that it refused: a quota
   * for example, or blocks of another size. 0: nothing is known of that.
   */
  get missingBytes(): number {
    return this.#missingBytes
  }

  /**
   * Adds a piece, or finds that there is no space for it. Requires: it is not whole. Throws
   * DiskFault.
   */
  fill(): void {
    const length = Math.min(this.#pieceBytes, this.bytesMax - this.#reservedBytes)
    let number = 0
    while (this.#pieces.has(nameOf(number))) number++
    const name = nameOf(number)
    const file = this.#disk.open(name)
    try {
      file.append(this.#randomBytes(length))
    } catch (error) {
      if (!isOutOfSpace(error)) throw error
      file.close()
      this.#disk.remove(name)
      this.#missingBytes = this.#disk.space().freeBytes
      return
    }
    file.close()
    this.#addPiece(name, length)
    // As much as the reserve holds was there after all: the quota may have been raised.
    if (this.#reservedBytes >= this.bytesMax) this.#clearMissing()
  }

  /**
   * Somebody who cannot try again found no space, and the process ends: the next one gets all of
   * the reserve, and knows that the disk is full. Throws DiskFault.
   */
  releaseForRestart(): void {
    this.#missingBytes = this.#disk.space().freeBytes
    while (this.#reservedBytes > 0) this.#releasePiece()
    this.#disk.replace(MISSING_SPACE_FILE, utf8(String(this.#missingBytes)))
  }

  #clearMissing(): void {
    this.#missingBytes = 0
    this.ranOutOfSpace = false
    if (this.#disk.size(MISSING_SPACE_FILE) >= 0) this.#disk.remove(MISSING_SPACE_FILE)
  }

  /** Gives as much back as it takes for `bytes` and a little more to be free, if it has as much. */
  ensureFree(bytes: number): void {
    const needed = bytes + this.#pieceBytes
    if (this.#reservedBytes === 0 || this.#freeBytes() >= needed) return
    do this.#releasePiece()
    while (this.#reservedBytes > 0 && this.#freeBytes() < needed)
    this.onRelease()
  }

  #freeBytes(): number {
    return Math.max(0, this.#disk.space().freeBytes - this.#missingBytes)
  }

  /** `write` leaves nothing behind when it finds no space; then it gets some of the reserve. */
  #retryWithReserve(write: () => void): void {
    for (;;) {
      try {
        write()
        return
      } catch (error) {
        if (!isOutOfSpace(error) || this.#reservedBytes === 0) throw error
        this.#missingBytes = this.#disk.space().freeBytes
        this.#releasePiece()
        this.onRelease()
      }
    }
  }

  /** The disk, where whatever is written has the reserve behind it. */
  wrapDisk(): Disk {
    const disk = this.#disk
    return {
      open: (name) => {
        const file = disk.open(name)
        return {
          append: (bytes) => {
            this.ensureFree(bytes.length)
            this.#retryWithReserve(() => file.append(bytes))
          },
          sync: (done) => file.sync(done),
          close: () => file.close()
        }
      },
      replace: (name, bytes) => {
        this.ensureFree(bytes.length)
        this.#retryWithReserve(() => disk.replace(name, bytes))
      },
      list: () => disk.list(),
      size: (name) => disk.size(name),
      read: (name, offset, length) => disk.read(name, offset, length),
      truncate: (name, size) => disk.truncate(name, size),
      settle: (name, from) => disk.settle(name, from),
      remove: (name) => disk.remove(name),
      space: () => ({ ...disk.space(), freeBytes: this.#freeBytes() }),
      syncDirectory: (done) => disk.syncDirectory(done)
    }
  }

  #addPiece(name: string, bytes: number): void {
    this.#pieces.set(name, bytes)
    this.#reservedBytes += bytes
  }

  #releasePiece(): void {
    for (const [name, bytes] of this.#pieces) {
      if (this.#disk.list().includes(name)) this.#disk.remove(name)
      this.#pieces.delete(name)
      this.#reservedBytes -= bytes
      return
    }
  }
}

const nameOf = (number: number): string => `reserve-${String(number).padStart(2, '0')}`

/**
 * Before anything else is opened: on a disk that others filled while no node ran, opening the store
 * and the log needs room.
 */
export function releaseToStart(disk: Disk, bytesMax: number): void {
  new DiskReserve(disk, { bytesMax, randomBytes: () => new Uint8Array(0) }).ensureFree(bytesMax)
}

/** The same where a write found no space although some was reported. Returns whether it helps. */
export function releaseAll(disk: Disk): boolean {
  const pieces = disk.list().filter((name) => NAME.test(name))
  for (const name of pieces) disk.remove(name)
  return pieces.length > 0
}
