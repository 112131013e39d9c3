import assert from 'node:assert/strict'
import { createHash } from 'node:crypto'
import { KeyMeshError } from '../../../src/base/protocol/errors.ts'
import type { KeyMesh } from '../../../src/client/api/api.ts'
import type { Files, FilesOptions, StoredFile } from '../../../src/layers/files/api.ts'
import { openFiles } from '../../../src/layers/files/files.ts'
import {
  CHUNK_BYTES,
  chunkCount,
  chunkKey,
  type FileRecord
} from '../../../src/layers/files/layout.ts'

// The same workload runs in the simulator and on real processes.

const PATHS = ['a', 'folder/b']
const SIZES = [20, 5_000, 5_000, CHUNK_BYTES + 20, 2 * CHUNK_BYTES + 20]
const FAULT_CODES = ['unavailable', 'timeout', 'unknown_outcome', 'overloaded', 'contention']

/** Pseudo-random bytes, so that no two chunks are equal. */
export const contentOf = (name: string, size: number): Buffer =>
  createHash('shake128', { outputLength: size }).update(name).digest()

export async function toArray<T>(items: AsyncIterable<T>): Promise<T[]> {
  const all: T[] = []
  for await (const item of items) all.push(item)
  return all
}

/** Checks that the store has the chunks of its files, and no other chunk, mark, lease or part. */
export async function recount(kv: KeyMesh, prefix = 'files/'): Promise<void> {
  const store = kv.namespace(prefix)
  const records = await toArray(store.scan<FileRecord>({ prefix: 'm/' }))
  const needed = records
    .flatMap(({ value }) => value.extents)
    .flatMap(([id, size]) => Array.from({ length: chunkCount(size) }, (_, i) => chunkKey(id, i)))
  const keys = (await toArray(store.scan({ keysOnly: true }))).map(({ key }) => key)
  assert.deepEqual(
    keys.filter((key) => /^[cup]\//.test(key)),
    needed.sort()
  )
}

/** Each version of a file names its predecessor, which it replaced under `ifMatch`. */
export class FileWorkload {
  readonly counts = { writes: 0 }
  isRunning = true
  readonly #versions = new Map<string, { readonly parent: string; readonly size: number }>()
  readonly #acknowledged = new Map(PATHS.map((path) => [path, new Set<string>()]))
  readonly #refused = new Set<string>()

  async run(kv: KeyMesh, options: FilesOptions): Promise<void> {
    const { runtime } = kv
    const pick = <T>(items: readonly T[]): T =>
      items[Math.floor(runtime.random() * items.length)] as T
    const replace = (files: Files) => this.#replace(files, pick(PATHS), pick(SIZES))
    const read = (files: Files) => this.#read(files, pick(PATHS))
    const steps: ((files: Files) => Promise<unknown>)[] = [
      ...[replace, replace, read, read],
      (files) => files.write('scratch', contentOf('scratch', 5_000)),
      (files) => files.delete('scratch'),
      (files) => files.collect()
    ]
    let opened: Files | undefined
    while (this.isRunning) {
      try {
        opened ??= await openFiles(kv, options)
        await pick(steps)(opened)
      } catch (error) {
        // A reader that is paused for longer than the grace gets `not_found`.
        const expected = [...FAULT_CODES, 'conflict', 'not_found']
        if (!(error instanceof KeyMeshError && expected.includes(error.code))) throw error
      }
      await runtime.sleep(Math.floor(runtime.random() * 200))
    }
  }

  async verify(files: Files): Promise<void> {
    for (const path of PATHS) await this.#read(files, path)
  }

  async #replace(files: Files, path: string, size: number): Promise<void> {
    const current = await files.open(path)
    const version = String(this.#versions.size)
    this.#versions.set(version, { parent: current?.metadata.version ?? '', size })
    const condition = current ? { ifMatch: current.etag } : ({ ifNoneMatch: '*' } as const)
    try {
      await files.write(path, contentOf(version, size), { ...condition, metadata: { version } })
    } catch (error) {
      if ((error as KeyMeshError).outcome === 'not_applied') this.#refused.add(version)
      throw error
    }
    this.#acknowledged.get(path)?.add(version)
    this.counts.writes++
  }

  async #read(files: Files, path: string): Promise<void> {
    const acknowledged = [...(this.#acknowledged.get(path) ?? [])]
    const file = await files.open(path)
    const history = this.#historyOf(file)
    for (const version of acknowledged) assert(history.has(version), `version ${version} is lost`)
    for (const version of history) assert(!this.#refused.has(version), `${version} was refused`)
    if (file === undefined) return
    const { version = '' } = file.metadata
    const written = contentOf(version, this.#versions.get(version)?.size ?? 0)
    assert(written.equals(await file.bytes()), `version ${version} of ${path} has other content`)
  }

  #historyOf(file: StoredFile | undefined): Set<string> {
    const history = new Set<string>()
    for (let at = file?.metadata.version; at; at = this.#versions.get(at)?.parent) history.add(at)
    return history
  }
}
