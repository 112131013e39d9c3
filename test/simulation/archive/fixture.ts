import { hash } from 'node:crypto'
import { utf8Text } from '../../../src/base/protocol/bytes.ts'
import type { KeyMesh } from '../../../src/client/api/api.ts'
import { internalsOf } from '../../../src/client/calls/internals.ts'
import type { At } from '../../../src/client/operations/moments/moment-cursor.ts'
import { Archive } from '../../../src/layers/archive/archive.ts'
import { listArchive } from '../../../src/layers/archive/chain.ts'
import { planRestore, runRestore } from '../../../src/layers/archive/restore.ts'
import type { ArchiveStore, Produce } from '../../../src/layers/archive/store.ts'
import { verifyArchive } from '../../../src/layers/archive/verify.ts'
import {
  type ArchiveEvent,
  ArchiveWriter,
  type WriterOptions
} from '../../../src/layers/archive/writer.ts'
import { type Cluster, presentOf } from '../../../src/layers/moments/cluster.ts'
import { itemsOf } from '../../../src/layers/moments/merge.ts'
import { withData } from '../../../src/layers/moments/moment-data.ts'
import { beginStandby } from '../../../src/layers/sealed-cluster/begin.ts'
import { capture } from '../../support/backup/fixture.ts'
import { ONE_NODE, PARTITIONS, runProgram } from '../../support/simulation/program.ts'

export type Files = Map<string, Uint8Array>
/** Runs each request to the store, and may delay or fail it. */
export type Link = <T>(request: string, run: () => T) => Promise<T>

export function archiveIn(files: Files, link: Link = (_, run) => Promise.resolve(run())): Archive {
  const store: ArchiveStore = {
    location: 'ARCHIVE',
    async create(path: string, produce: Produce) {
      const bytes = await capture(produce)
      return await link(
        `create ${path}`,
        () => !files.has(path) && files.set(path, bytes).has(path)
      )
    },
    read: (path, at, length) =>
      link(`read ${path}`, () => files.get(path)?.subarray(at, at + length)),
    async *list(folder, after = '') {
      const paths = await link(`list ${folder}`, () => pathsIn(files, folder))
      yield* paths.map((path) => path.slice(folder.length + 1)).filter((name) => name > after)
    },
    delete: (path) => link(`delete ${path}`, () => void files.delete(path))
  }
  return new Archive(store)
}

export const pathsIn = (files: Files, folder: string): string[] =>
  [...files.keys()].filter((path) => path.startsWith(`${folder}/`)).sort()

export const clusterOf = (kv: KeyMesh): Cluster => ({
  context: internalsOf(kv, 'clusterOf()').context,
  timeoutMs: 60_000
})

export function startWriter(kv: KeyMesh, archive: Archive, options?: Partial<WriterOptions>) {
  const stop = new AbortController()
  const events: ArchiveEvent[] = []
  const onEvent = (event: ArchiveEvent): void => void events.push(event)
  const all = { fullEveryMs: Infinity, keep: Infinity, withUsers: false, onEvent, ...options }
  const writer = new ArchiveWriter({ ...clusterOf(kv), signal: stop.signal }, archive, all)
  const ended = writer.run().catch((error: unknown) => {
    if (error !== stop.signal.reason) throw error
  })
  return {
    events,
    ended,
    stop: () => Promise.all([stop.abort(), ended]),
    async catchUp(): Promise<void> {
      const present = await presentOf(clusterOf(kv))
      while (!events.some((event) => event.type === 'archived' && event.stamp >= present))
        await Promise.race([ended, kv.runtime.sleep(100)])
    }
  }
}

/** One line for each key, with all that is stored for it. */
export function contentsOf(kv: KeyMesh, stamp?: number): Promise<string[]> {
  return withData(clusterOf(kv), stamp, async (data) => {
    const lines: string[] = []
    for await (const stored of itemsOf(data.keys())) {
      const { key, value, expiresAt, attributes } = stored
      const facts = [utf8Text(key), hash('md5', value), expiresAt, Object.keys(attributes ?? {})]
      for await (const { page, bytes } of itemsOf(data.pages(stored)))
        facts.push(page, hash('md5', bytes ?? ''))
      lines.push(facts.join(' '))
    }
    return lines
  })
}

export async function planOf(files: Files, at?: At) {
  const problems: string[] = []
  const listing = await listArchive(archiveIn(files), (message) => problems.push(message))
  return { ...(await planRestore(listing, at)), problems }
}

export async function verified(files: Files) {
  const problems: string[] = []
  const listing = await listArchive(archiveIn(files), (message) => problems.push(message))
  return { periods: await verifyArchive(listing), problems }
}

/** Restores into a new cluster with more partitions, and runs `read` there. */
export function restored<T>(files: Files, at: At | undefined, read: (kv: KeyMesh) => Promise<T>) {
  return runProgram(
    'restored',
    { ...ONE_NODE, partitions: 2 * PARTITIONS },
    async ({ clients: [kv] }) => {
      const plan = await planOf(files, at)
      await runRestore(plan, await beginStandby(clusterOf(kv), plan.source))
      return await read(kv)
    }
  )
}
