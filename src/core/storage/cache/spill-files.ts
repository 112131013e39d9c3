import { probe } from '../../../base/platform/code-probe.ts'
import { type Disk, isOutOfSpace } from '../../../base/platform/disk.ts'
import type { RowLocation } from '../values/offloaded-row.ts'

interface SpillFile {
  readonly name: string
  bytes: number
  rows: number
}

export interface SpillLimits {
  /** A file ends with the row that takes it to this size. */
  readonly fileBytes: number
  /** No row is written that would leave less free space. */
  readonly freeBytesMin: () => number
}

export const isSpillFile = (name: string): boolean => /^spill-\d+\.tmp$/.test(name)

/**
 * Temporary files for unflushed rows. They are never synced, because a restart computes the rows
 * again from the log. A file is deleted when all its rows are released.
 */
export class SpillFiles {
  readonly #disk: Disk
  readonly #limits: SpillLimits
  #current: SpillFile | undefined
  #count = 0

  /** Deletes the files of earlier processes. Throws DiskFault. */
  constructor(disk: Disk, limits: SpillLimits) {
    this.#disk = disk
    this.#limits = limits
    for (const name of disk.list().filter(isSpillFile)) disk.remove(name)
  }

  /** Returns undefined if the disk has no room. Throws DiskFault. */
  write(row: Uint8Array): RowLocation | undefined {
    const { length } = row
    if (this.#disk.space().freeBytes - length < this.#limits.freeBytesMin()) return undefined
    const file = this.#current ?? { name: `spill-${++this.#count}.tmp`, bytes: 0, rows: 0 }
    const offset = file.bytes
    if (!this.#append(file, row)) return undefined
    probe('storage: an unflushed row is written to a spill file')
    file.bytes += length
    file.rows++
    this.#current = file.bytes < this.#limits.fileBytes ? file : undefined
    return {
      memoryBytes: 0,
      read: () => this.#disk.read(file.name, offset, length),
      release: () => this.#release(file)
    }
  }

  /** A quota can be used up while the disk still reports free space. */
  #append({ name, rows }: SpillFile, row: Uint8Array): boolean {
    try {
      const output = this.#disk.open(name)
      try {
        output.append(row)
      } finally {
        output.close()
      }
      return true
    } catch (error) {
      if (!isOutOfSpace(error)) throw error
      if (rows === 0 && this.#disk.size(name) >= 0) this.#disk.remove(name)
      return false
    }
  }

  #release(file: SpillFile): void {
    if (--file.rows > 0) return
    if (file === this.#current) this.#current = undefined
    this.#disk.remove(file.name)
  }
}
