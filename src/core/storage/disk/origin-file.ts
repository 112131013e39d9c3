import fs from 'node:fs'
import path from 'node:path'
import { type Done, ORIGIN_FILE, type Origin } from '../../../base/platform/disk.ts'
import { attempt, toDiskFault } from './file-errors.ts'
import { PRIVATE_FILE } from './permissions.ts'

/**
 * Tells a directory from a copy of its files. The file contains its own inode number and birth
 * time, which no copy of it has. A copy that is written over the original keeps the original's
 * inode, so each renewal makes a new one. The change time is of no use, because containers change
 * the owner or the label of a whole volume at each start.
 */
export class OriginFile implements Origin {
  readonly isCopy: boolean
  readonly #file: string
  #renewal = Promise.resolve()
  #isClosed = false

  /** Throws DiskFault. */
  constructor(directory: string) {
    const file = path.join(directory, ORIGIN_FILE)
    this.#file = file
    this.isCopy = attempt(`read ${file}`, () => {
      const stats = fs.statSync(file, { bigint: true, throwIfNoEntry: false })
      return stats !== undefined && fs.readFileSync(file, 'utf8') !== identityOf(stats)
    })
  }

  renew(done: Done): void {
    const end: Done = (fault) => {
      if (!this.#isClosed) done(fault)
    }
    this.#renewal = this.#replace().then(
      () => end(undefined),
      (cause) => end(toDiskFault(`replace ${this.#file}`, cause))
    )
  }

  close(): Promise<void> {
    this.#isClosed = true
    return this.#renewal
  }

  /** The directory needs no sync, because the previous file is valid too. */
  async #replace(): Promise<void> {
    const next = `${this.#file}~`
    {
      await using handle = await fs.promises.open(next, 'w', PRIVATE_FILE)
      await handle.writeFile(identityOf(await handle.stat({ bigint: true })))
      await handle.datasync()
    }
    await fs.promises.rename(next, this.#file)
  }
}

/** The device number is left out, because a reboot can change it. */
const identityOf = ({ ino, birthtimeNs }: fs.BigIntStats): string => `${ino} ${birthtimeNs}\n`
