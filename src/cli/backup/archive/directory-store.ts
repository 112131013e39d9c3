import { existsSync } from 'node:fs'
import { mkdir, open, opendir, rm } from 'node:fs/promises'
import { dirname, join, resolve } from 'node:path'
import { DiskFault, isOutOfSpace } from '../../../base/platform/disk.ts'
import { errorCode, errorMessage } from '../../../base/platform/errors.ts'
import { failure } from '../../../base/protocol/errors.ts'
import { syncParentNow } from '../../../core/storage/disk/directory-sync.ts'
import { type ArchiveStore, type Produce, StoreError } from '../../../layers/archive/store.ts'
import { InvalidOptions } from '../../../node/options.ts'
import { sourceOf } from '../../data-files/input-files.ts'
import {
  ABANDONED_MS,
  createOutput,
  refuseOutput,
  removePartials,
  STALLED_MS,
  withDiskFault,
  withKeepAdvice
} from '../../data-files/output-file.ts'

const PARTIAL = /\.backup\.[0-9a-f]{8}\.partial$/

export class DirectoryStore implements ArchiveStore {
  readonly location: string
  /** On the monotonic clock. */
  #sweptAt = -Infinity

  constructor(directory: string) {
    this.location = directory.replace(/(?<=.)\/+$/, '')
  }

  async create(path: string, produce: Produce): Promise<boolean> {
    const [action, folder] = [`write to ${this.location}`, resolve(this.location, dirname(path))]
    const sweep = (ageMs: number) => withDiskFault(action, () => this.#sweep(ageMs))
    try {
      await makeDurably(folder).catch((cause) => refuseOutput(action, cause))
      if (performance.now() - this.#sweptAt > ABANDONED_MS) await sweep(ABANDONED_MS)
      return await createOutput(join(this.location, path), produce)
    } catch (cause) {
      if (cause instanceof InvalidOptions)
        throw new StoreError(failure('invalid_argument', cause.message), { cause })
      if (!isOutOfSpace(cause)) throw cause
      await sweep(STALLED_MS)
      throw withKeepAdvice(cause)
    }
  }

  async read(path: string, offset: number, length: number): Promise<Uint8Array | undefined> {
    const file = join(this.location, path)
    await using handle = await withDiskFault(`read ${file}`, () => open(file).catch(ifAbsent))
    if (handle === undefined) return undefined
    const { size } = await withDiskFault(`read ${file}`, () => handle.stat())
    return await sourceOf(file, handle).read(offset, Math.max(0, Math.min(length, size - offset)))
  }

  async *list(folder: string, after = ''): AsyncGenerator<string> {
    const path = join(this.location, folder)
    try {
      for await (const { name } of (await opendir(path).catch(ifAbsent)) ?? [])
        if (name > after && !PARTIAL.test(name)) yield name
    } catch (cause) {
      throw new DiskFault(`cannot list ${path}: ${errorMessage(cause)}`, { cause })
    }
  }

  delete(path: string): Promise<void> {
    const file = join(this.location, path)
    return withDiskFault(`delete ${file}`, () => rm(file, { force: true }))
  }

  async #sweep(ageMs: number): Promise<void> {
    for (const folder of ['full', 'changes'])
      await removePartials(join(this.location, folder), PARTIAL, ageMs)
    this.#sweptAt = performance.now()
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
