import { readSync } from 'node:fs'
import type { FileHandle } from 'node:fs/promises'
import { concatBytes } from '../../base/protocol/bytes.ts'
import type { Page } from '../../layers/moments/contents.ts'
import { openTemporary, withTemporaryFault } from '../data-files/temporary-file.ts'

const MEMORY_BYTES_MAX = 2 * 1024 * 1024

/** Holds the pages of one Redis value for synchronous reads. A large one overflows into a file. */
export class PageSpool implements AsyncDisposable {
  readonly #pages = new Map<number, Uint8Array | readonly [offset: number, length: number]>()
  #memoryBytes = 0
  #file: FileHandle | undefined
  #fileBytes = 0

  /** Rejects with DiskFault. */
  async add(pages: readonly Page[]): Promise<void> {
    const isInMemory = this.#memoryBytes < MEMORY_BYTES_MAX
    for (const { page, value } of pages) {
      this.#pages.set(page, isInMemory ? value : [this.#fileBytes, value.length])
      if (isInMemory) this.#memoryBytes += value.length
      else this.#fileBytes += value.length
    }
    if (isInMemory) return
    await withTemporaryFault('a Redis value', async () => {
      this.#file ??= await openTemporary()
      await this.#file.writeFile(concatBytes(pages.map(({ value }) => value)))
    })
  }

  get(page: number): Uint8Array | undefined {
    const place = this.#pages.get(page)
    if (place === undefined || place instanceof Uint8Array) return place
    const [offset, length] = place
    const bytes = new Uint8Array(length)
    return bytes.subarray(0, readSync((this.#file as FileHandle).fd, bytes, 0, length, offset))
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.#file?.close()
  }
}
