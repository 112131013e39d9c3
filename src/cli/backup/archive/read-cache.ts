import { type FileHandle, statfs } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { errorMessage } from '../../../base/platform/errors.ts'
import { memoryLimit } from '../../../base/platform/memory-limit.ts'
import type { ArchiveStore } from '../../../layers/archive/store.ts'
import { sourceOf } from '../../data-files/input-files.ts'
import { openTemporary } from '../../data-files/temporary-file.ts'
import { printMessage } from '../../output.ts'

/** The cluster that is restored may need the same disk. */
const SHARE_OF_FREE_SPACE = 1 / 4
/** A tmpfs takes memory, and its size ignores the limit of a container or a service. */
const SHARE_OF_MEMORY = 1 / 8
const TMPFS_MAGIC = 0x01021994

/** Keeps what a restore has checked in a temporary file, so that it is downloaded only once. */
export class ReadCache implements AsyncDisposable {
  readonly #store: Pick<ArchiveStore, 'read'>
  readonly #memoryBytes: number
  readonly #directory: string
  readonly #extents = new Map<string, readonly [offset: number, length: number]>()
  #file: FileHandle | undefined
  #size = 0
  #isGrowing = true
  #appending = Promise.resolve()

  constructor(
    store: Pick<ArchiveStore, 'read'>,
    directory = tmpdir(),
    memoryBytes = memoryLimit()
  ) {
    this.#memoryBytes = memoryBytes
    this.#directory = directory
    this.#store = store
  }

  readonly read: ArchiveStore['read'] = async (path, offset, length) => {
    const id = [path, offset, length].join()
    const extent = this.#extents.get(id)
    if (extent && this.#file) return await sourceOf(this.#directory, this.#file).read(...extent)
    const bytes = await this.#store.read(path, offset, length)
    if (bytes !== undefined) this.#appending = this.#appending.then(() => this.#append(id, bytes))
    await this.#appending
    return bytes
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#isGrowing = false
    await this.#appending
    await this.#file?.close()
  }

  async #append(id: string, bytes: Uint8Array): Promise<void> {
    if (!this.#isGrowing) return
    try {
      const { bavail, bsize, type } = await statfs(this.#directory)
      if (this.#size + bytes.length > SHARE_OF_FREE_SPACE * (this.#size + bavail * bsize))
        throw new Error(`${this.#directory} has too little space`)
      if (type === TMPFS_MAGIC && this.#size + bytes.length > SHARE_OF_MEMORY * this.#memoryBytes)
        throw new Error(`${this.#directory} would take too much memory`)
      this.#file ??= await openTemporary(this.#directory)
      await this.#file.writeFile(bytes)
      this.#extents.set(id, [this.#size, bytes.length])
      this.#size += bytes.length
    } catch (error) {
      this.#isGrowing = false
      printMessage(`downloading the rest of the archive twice: ${errorMessage(error)}; see TMPDIR`)
    }
  }
}
