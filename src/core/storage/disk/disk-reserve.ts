import {
  type AppendFile,
  type Disk,
  DiskFault,
  isOutOfSpace,
  overrideDisk
} from '../../../base/platform/disk.ts'
import { utf8, utf8Text } from '../../../base/protocol/bytes.ts'

interface ReserveOptions {
  /** The full size of the reserve; 0 disables it. */
  readonly bytesMax: number
  /** Returns incompressible bytes. */
  readonly randomBytes: (length: number) => Uint8Array
}

const NAME = /^reserve-\d\d$/
const PIECES = 32
/** No disk loses this much between two ticks, so an append need not measure it first. */
const AMPLE_FREE_BYTES = 1024 ** 3
/** This file stores `missingBytes` across a restart, as decimal text. */
const MISSING_SPACE_FILE = 'missing-space'

/**
 * Ballast files ("pieces") that are deleted when the disk fills up, so that essential writes still
 * succeed. They are released one by one, just before a write, because another process may take the
 * freed space. Their contents are meaningless: they are never synced and are safe to delete.
 */
export class DiskReserve {
  onRelease: () => void = () => {}
  readonly bytesMax: number
  readonly #disk: Disk
  readonly #randomBytes: (length: number) => Uint8Array
  readonly #pieceBytes: number
  readonly #pieces = new Map<string, number>()
  #reservedBytes = 0
  #missingBytes = 0
  #appendedBytes = 0
  /** The free space at the last measurement, which each tick makes, less the later appends. */
  #knownFreeBytes = 0
  #wasFull = false

  constructor(disk: Disk, { bytesMax, randomBytes }: ReserveOptions) {
    this.#disk = disk
    this.bytesMax = bytesMax
    this.#randomBytes = randomBytes
    this.#pieceBytes = Math.max(1, Math.ceil(bytesMax / PIECES))
    for (const name of disk.list()) if (NAME.test(name)) this.#addPiece(name, disk.size(name))
    this.#shrinkTo(bytesMax)
    const size = disk.size(MISSING_SPACE_FILE)
    const missing = size > 0 ? Number(utf8Text(disk.read(MISSING_SPACE_FILE, 0, size))) : 0
    if (missing > 0) this.#missingBytes = Math.min(missing, disk.space().freeBytes)
  }

  get reservedBytes(): number {
    return this.#reservedBytes
  }

  /** Space that is reported as free but proved unusable, for example because of a quota. */
  get missingBytes(): number {
    return this.#missingBytes
  }

  /**
   * Adds at least one file to the reserve, unless it is whole or space is lacking. Throws
   * DiskFault. A new reserve grows twice as fast as the log, so that the node can restart on a full
   * disk: when LevelDB opens, it needs space to copy the recent writes from its write-ahead log
   * into tables.
   */
  fill(): void {
    const target = this.#wasFull ? 0 : Math.min(this.bytesMax, 2 * this.#appendedBytes)
    this.#growTo(Math.min(this.bytesMax, Math.max(target, this.#reservedBytes + this.#pieceBytes)))
  }

  /**
   * Trusts the reported free space again if twice the reserve fits. Only a write can show that a
   * quota was raised, and the reserve alone would fit into the space that it has just given up.
   * Throws DiskFault.
   */
  retryMissing(): void {
    const [before, trialBytes] = [this.#reservedBytes, 2 * PIECES * this.#pieceBytes]
    if (this.#disk.space().freeBytes < trialBytes - before) return
    const fits = this.#growTo(trialBytes)
    this.#shrinkTo(fits ? this.bytesMax : before)
    if (!fits) return
    this.#missingBytes = 0
    tryRemove(this.#disk, MISSING_SPACE_FILE)
  }

  #growTo(bytes: number): boolean {
    for (let number = 0; this.#reservedBytes < bytes; number++) {
      const name = `reserve-${String(number).padStart(2, '0')}`
      if (this.#pieces.has(name)) continue
      const length = Math.min(this.#pieceBytes, bytes - this.#reservedBytes)
      let file: AppendFile | undefined
      try {
        file = this.#disk.open(name)
        file.append(this.#randomBytes(length))
      } catch (error) {
        if (!isOutOfSpace(error)) throw error
        file?.close()
        tryRemove(this.#disk, name)
        this.#missingBytes = this.#disk.space().freeBytes
        return false
      }
      file.close()
      this.#addPiece(name, length)
    }
    return true
  }

  /**
   * Called before the process exits for lack of space. Releases the whole reserve and records for
   * the next process that the disk is full. Throws DiskFault.
   */
  releaseForRestart(): void {
    this.#missingBytes = this.#disk.space().freeBytes
    this.#shrinkTo(0)
    this.#disk.replace(MISSING_SPACE_FILE, utf8(String(this.#missingBytes)))
  }

  /**
   * Releases the reserve piece by piece, until the free space is at least `bytes` plus the size of
   * one piece. Stops early if the reserve runs out.
   */
  ensureFree(bytes: number): void {
    const needed = bytes + this.#pieceBytes
    if (this.#reservedBytes === 0 || this.#freeBytes() >= needed) return
    do this.#shrinkTo(this.#reservedBytes - 1)
    while (this.#reservedBytes > 0 && this.#freeBytes() < needed)
    this.onRelease()
  }

  #freeBytes(): number {
    this.#knownFreeBytes = Math.max(0, this.#disk.space().freeBytes - this.#missingBytes)
    return this.#knownFreeBytes
  }

  /**
   * Runs `write`. While it fails for lack of space, frees a piece of the reserve and retries. Such
   * a failed `write` must have no effect.
   */
  #retryWithReserve(write: () => void): void {
    for (;;) {
      try {
        write()
        return
      } catch (error) {
        if (!isOutOfSpace(error) || this.#reservedBytes === 0) throw error
        this.#missingBytes = this.#disk.space().freeBytes
        this.#shrinkTo(this.#reservedBytes - 1)
        this.onRelease()
      }
    }
  }

  /** Returns a disk whose writes draw on the reserve when necessary. */
  wrapDisk(): Disk {
    const disk = this.#disk
    return overrideDisk(disk, {
      open: (name, mode) => {
        const file = disk.open(name, mode)
        return {
          append: (bytes) => {
            this.#knownFreeBytes -= bytes.length
            if (this.#knownFreeBytes < AMPLE_FREE_BYTES) this.ensureFree(bytes.length)
            this.#retryWithReserve(() => file.append(bytes))
            this.#appendedBytes += bytes.length
          },
          sync: (done) => file.sync(done),
          close: () => file.close()
        }
      },
      replace: (name, bytes, done) => {
        this.ensureFree(bytes.length)
        this.#retryWithReserve(() => disk.replace(name, bytes, done))
      },
      space: () => ({ ...disk.space(), freeBytes: this.#freeBytes() })
    })
  }

  #addPiece(name: string, bytes: number): void {
    this.#pieces.set(name, bytes)
    this.#reservedBytes += bytes
    this.#wasFull ||= this.#reservedBytes >= this.bytesMax
  }

  #shrinkTo(bytesMax: number): void {
    for (const [name, bytes] of this.#pieces) {
      if (this.#reservedBytes <= bytesMax) return
      tryRemove(this.#disk, name)
      this.#pieces.delete(name)
      this.#reservedBytes -= bytes
    }
  }
}

/** Frees space for a start, in case the disk filled up meanwhile. A size of 0 frees all pieces. */
export function releaseToStart(disk: Disk, bytesMax: number): void {
  new DiskReserve(disk, { bytesMax, randomBytes: () => new Uint8Array(0) }).ensureFree(bytesMax)
}

/** A file may be gone already. One that a virus scanner has open only keeps its space. */
function tryRemove(disk: Disk, name: string): void {
  try {
    disk.remove(name)
  } catch (error) {
    if (!(error instanceof DiskFault)) throw error
  }
}
