import { existsSync } from 'node:fs'
import { mkdir, open, opendir, rm, stat } from 'node:fs/promises'
import { dirname, join, resolve } from 'node:path'
import { DiskFault } from '../../../base/platform/disk.ts'
import { errorCode, errorMessage } from '../../../base/platform/errors.ts'
import { syncParentNow } from '../../../core/storage/disk/directory-sync.ts'
import type { ArchiveStore, Produce } from '../../../layers/archive/store.ts'
import { sourceOf } from '../input-files.ts'
import { ABANDONED_MS, createOutput, refuseOutput, withDiskFault } from '../output-file.ts'

const PARTIAL = /\.backup\.[0-9a-f]{8}\.partial$/

/** Methods reject with DiskFault, or with InvalidOptions if the directory is not writable. */
export class DirectoryStore implements ArchiveStore {
  readonly location: string
  /** When each folder was last prepared, on the monotonic clock. */
  readonly #preparedAt = new Map<string, number>()

  constructor(directory: string) {
    this.location = directory.replace(/(?<=.)\/+$/, '')
  }

  async create(path: string, produce: Produce): Promise<boolean> {
    const [action, folder] = [`write to ${this.location}`, dirname(path)]
    await makeDurably(resolve(this.location, folder)).catch((cause) => refuseOutput(action, cause))
    await withDiskFault(action, () => this.#prepare(folder))
    return await createOutput(join(this.location, path), produce)
  }

  async read(path: string, offset: number, length: number): Promise<Uint8Array | undefined> {
    const file = join(this.location, path)
    await using handle = await withDiskFault(`read ${file}`, () => open(file).catch(ifAbsent))
    if (handle === undefined) return undefined
    const { size } = await withDiskFault(`read ${file}`, () => handle.stat())
    return await sourceOf(file, handle).read(offset, Math.max(0, Math.min(length, size - offset)))
  }

  async *list(folder: string, after = ''): AsyncGenerator<string> {
    for await (const name of this.#names(folder))
      if (name > after && !PARTIAL.test(name)) yield name
  }

  delete(path: string): Promise<void> {
    const file = join(this.location, path)
    return withDiskFault(`delete ${file}`, () => rm(file, { force: true }))
  }

  async *#names(folder: string): AsyncGenerator<string> {
    const path = join(this.location, folder)
    try {
      for await (const { name } of (await opendir(path).catch(ifAbsent)) ?? []) yield name
    } catch (cause) {
      throw new DiskFault(`cannot list ${path}: ${errorMessage(cause)}`, { cause })
    }
  }

  /** Deletes the partial files of killed writers. */
  async #prepare(folder: string): Promise<void> {
    if (performance.now() - (this.#preparedAt.get(folder) ?? -Infinity) < ABANDONED_MS) return
    for await (const name of this.#names(folder)) {
      const path = join(this.location, folder, name)
      const status = PARTIAL.test(name) ? await stat(path).catch(ifAbsent) : undefined
      if (status && Date.now() - status.mtimeMs > ABANDONED_MS) await rm(path, { force: true })
    }
    this.#preparedAt.set(folder, performance.now())
  }
}

async function makeDurably(directory: string): Promise<void> {
  if (existsSync(directory) || directory === dirname(directory)) return
  await makeDurably(dirname(directory))
  await mkdir(directory, { recursive: true, mode: 0o700 })
  syncParentNow(directory)
}

function ifAbsent(error: unknown): undefined {
  if (errorCode(error) !== 'ENOENT') throw error
}
