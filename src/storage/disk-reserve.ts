import { type Disk, isOutOfSpace } from '../platform/disk.ts'
import { utf8, utf8Text } from '../protocol/bytes.ts'

export interface ReserveOptions {
  /** What it takes up when it is whole; 0: there is none. */
  readonly bytesMax: number
  /** Bytes that no file system makes smaller. */
  readonly noise: (length: number) => Uint8Array
}

const NAME = /^reserve-\d\d$/
const PIECES = 32
/** Holds `missingBytes` for the next process, as decimal text. */
const MISSING = 'missing-space'

/**
 * Files that take up space while there is some, and give it back when others have taken the rest:
 * for what a node must write on a full disk to keep its promises and to free space. They go one by
 * one, right before a write that needs it: whoever fills the disk may take what is given back, too.
 * What is in them means nothing, so they are never synced, and whoever deletes them may.
 */
export class Reserve {
  /** Called when some of it was given back. */
  onRelease: () => void = () => {}
  readonly bytesMax: number
  readonly #disk: Disk
  readonly #noise: (length: number) => Uint8Array
  readonly #pieceBytes: number
  readonly #pieces = new Map<string, number>()
  #held = 0
  #missingBytes = 0
  /** An earlier process ended of it: whoever writes more may end again. */
  isWarned = false

  /** Finds what an earlier life made. */
  constructor(disk: Disk, { bytesMax, noise }: ReserveOptions) {
    this.#disk = disk
    this.bytesMax = bytesMax
    this.#noise = noise
    this.#pieceBytes = Math.ceil(bytesMax / PIECES)
    for (const name of disk.list()) {
      if (NAME.test(name)) this.#count(name, disk.size(name))
    }
    while (this.#held > bytesMax) this.#releasePiece()
    const size = disk.size(MISSING)
    const missing = size > 0 ? Number(utf8Text(disk.read(MISSING, 0, size))) : 0
    this.isWarned = missing > 0
    if (missing > 0) this.#missingBytes = Math.min(missing, disk.space().freeBytes)
  }

  /** Bytes that it takes up. */
  get held(): number {
    return this.#held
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
    const length = Math.min(this.#pieceBytes, this.bytesMax - this.#held)
    let number = 0
    while (this.#pieces.has(nameOf(number))) number++
    const name = nameOf(number)
    const file = this.#disk.open(name)
    try {
      file.append(this.#noise(length))
    } catch (error) {
      if (!isOutOfSpace(error)) throw error
      file.close()
      this.#disk.remove(name)
      this.#missingBytes = this.#disk.space().freeBytes
      return
    }
    file.close()
    this.#count(name, length)
    // As much as the reserve holds was there after all: the quota may have been raised.
    if (this.#held >= this.bytesMax) this.#forget()
  }

  /**
   * Somebody who cannot try again found no space, and the process ends: the next one gets all of
   * the reserve, and knows that the disk is full. Throws DiskFault.
   */
  surrender(): void {
    this.#missingBytes = this.#disk.space().freeBytes
    while (this.#held > 0) this.#releasePiece()
    this.#disk.replace(MISSING, utf8(String(this.#missingBytes)))
  }

  #forget(): void {
    this.#missingBytes = 0
    this.isWarned = false
    if (this.#disk.size(MISSING) >= 0) this.#disk.remove(MISSING)
  }

  /** Gives as much back as it takes for `bytes` and a little more to be free, if it has as much. */
  makeRoom(bytes: number): void {
    const needed = bytes + this.#pieceBytes
    if (this.#held === 0 || this.#freeBytes() >= needed) return
    do this.#releasePiece()
    while (this.#held > 0 && this.#freeBytes() < needed)
    this.onRelease()
  }

  #freeBytes(): number {
    return Math.max(0, this.#disk.space().freeBytes - this.#missingBytes)
  }

  /** `write` leaves nothing behind when it finds no space; then it gets some of the reserve. */
  #insist(write: () => void): void {
    for (;;) {
      try {
        write()
        return
      } catch (error) {
        if (!isOutOfSpace(error) || this.#held === 0) throw error
        this.#missingBytes = this.#disk.space().freeBytes
        this.#releasePiece()
        this.onRelease()
      }
    }
  }

  /** The disk, where whatever is written has the reserve behind it. */
  guarded(): Disk {
    const disk = this.#disk
    return {
      open: (name) => {
        const file = disk.open(name)
        return {
          append: (bytes) => {
            this.makeRoom(bytes.length)
            this.#insist(() => file.append(bytes))
          },
          sync: (done) => file.sync(done),
          close: () => file.close()
        }
      },
      replace: (name, bytes) => {
        this.makeRoom(bytes.length)
        this.#insist(() => disk.replace(name, bytes))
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

  #count(name: string, bytes: number): void {
    this.#pieces.set(name, bytes)
    this.#held += bytes
  }

  #releasePiece(): void {
    for (const [name, bytes] of this.#pieces) {
      if (this.#disk.list().includes(name)) this.#disk.remove(name)
      this.#pieces.delete(name)
      this.#held -= bytes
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
  new Reserve(disk, { bytesMax, noise: () => new Uint8Array(0) }).makeRoom(bytesMax)
}

/** The same where a write found no space although some was reported. Returns whether it helps. */
export function releaseAll(disk: Disk): boolean {
  const pieces = disk.list().filter((name) => NAME.test(name))
  for (const name of pieces) disk.remove(name)
  return pieces.length > 0
}
