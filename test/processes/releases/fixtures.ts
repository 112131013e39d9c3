import { execFileSync } from 'node:child_process'
import { readdirSync, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { constants, zstdCompressSync, zstdDecompressSync } from 'node:zlib'
import type { ClusterOptions } from '../../../cluster/process-cluster.ts'
import type { Replay } from './replay.ts'
import type { Cursors, Tokens } from './sample-data.ts'

// What each release has left behind, as written by write-fixtures.ts. Never change a fixture.

const FIXTURES = join(import.meta.dirname, 'fixtures')
const TAR_BYTES_MAX = 2 ** 30

export const VERSIONS = readdirSync(FIXTURES)
  .map((name) => Number(name.replace('version-', '')))
  .sort((a, b) => a - b)

export const fixtureOf = (version: number, name: string): string =>
  join(FIXTURES, `version-${version}`, name)

export const CLUSTER = {
  nodes: 3,
  partitions: 8,
  portsOf: () => ({ redis: 0 })
} as const satisfies ClusterOptions
export const NODES = ['node-1', 'node-2', 'node-3']

/** The keys that one transaction of the load writes. */
export const keysOfOrder = (id: number): string[] => [0, 1, 2, 3].map((i) => `order/${id}/${i}`)
/** Contended transactions move amounts between these. They all begin at 0. */
export const ACCOUNTS = ['a', 'b', 'c', 'd'].map((name) => `account/${name}`)

/** The contents of a cluster that was killed under load. A release omits what it cannot store. */
export interface Expected {
  /** Unix ms. */
  readonly killedAt: number
  /** The ids of the acknowledged orders. */
  readonly orders: readonly number[]
  /** The token of the lock `lock`, which is still held. */
  readonly lockToken: number
  /** From version 2. */
  readonly redisKeys?: number
  /** From version 3: the result of `SampleData.write`, and the revision of a leased key. */
  readonly sample?: { readonly token: string; readonly leasedRevision: number }
  /** From version 4. */
  readonly history?: { readonly tokens: Tokens; readonly cursors: Cursors }
  /** For each node. */
  readonly replays: readonly Replay[]
}

export const expectedOf = (version: number): Expected =>
  JSON.parse(readFileSync(fixtureOf(version, 'expected.json'), 'utf8'))

export function pack(file: string, directory: string, names: readonly string[]): void {
  // A node fills its reserve of disk space again when it starts.
  const args = ['-c', '--exclude', 'reserve-*', ...names]
  const tar = execFileSync('tar', args, { cwd: directory, maxBuffer: TAR_BYTES_MAX })
  // The window spans all replicas, so that their common bytes are stored once.
  const params = { [constants.ZSTD_c_compressionLevel]: 19, [constants.ZSTD_c_windowLog]: 27 }
  writeFileSync(file, zstdCompressSync(tar, { params }))
}

export function unpack(file: string, directory: string): void {
  const input = zstdDecompressSync(readFileSync(file))
  execFileSync('tar', ['-x', '--no-same-owner'], { cwd: directory, input })
}

/** A `preload` that sets the clock, so that the history and the tokens of a fixture never expire. */
export function clockAt(time: number): string {
  const script = `const now = Date.now; Date.now = () => now() + ${time - Date.now()}`
  return `data:text/javascript,${encodeURIComponent(script)}`
}
