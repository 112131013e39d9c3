import { spawnSync } from 'node:child_process'
import { randomBytes } from 'node:crypto'
import { mkdtempSync, rmSync } from 'node:fs'
import { constants, tmpdir } from 'node:os'
import { join } from 'node:path'
import { fileURLToPath } from 'node:url'
import { afterAll, beforeAll, expect, test } from 'vitest'
import type { Ending, NodeProcess } from '../../cluster/nodes.ts'
import { parseMetrics, total } from '../unit/http/metrics-parser.ts'
import { get, put, READY_MS_MAX, Stage } from './harness.ts'
import { SmallDisk } from './small-disk.ts'

// Emulates unusual file systems with an LD_PRELOAD library that intercepts statfs and fsync.

const SOURCE = fileURLToPath(new URL('file-systems.c', import.meta.url))
const MIB = 1024 * 1024
const ONE = ['--bootstrap', '--partitions', '2', '--replicas', '1']

const built = mkdtempSync(join(tmpdir(), 'keymesh-file-systems-'))
const library = join(built, 'file-systems.so')
let missing: string | undefined
const stages: Stage[] = []

beforeAll(() => {
  const flags = ['-shared', '-fPIC', '-o', library, SOURCE, '-ldl']
  const { status, error } = spawnSync('gcc', flags)
  if (status !== 0) missing = `gcc cannot build the file system emulation: ${error ?? status}`
})
afterAll(async () => {
  for (const stage of stages) await stage[Symbol.asyncDispose]()
  rmSync(built, { recursive: true })
})

function staged(within?: string): Stage {
  const stage = new Stage(within)
  stages.push(stage)
  return stage
}

test('free space is computed from the block size, not the transfer size', async ({ skip }) => {
  if (missing !== undefined) return skip(missing)
  const node = staged().start('node', ONE, { LD_PRELOAD: library, SHARED: '1' })
  const url = await node.ready(READY_MS_MAX)
  const metrics = parseMetrics(await (await fetch(`${url}/metrics`)).text())
  const usable = total(metrics, 'keymesh_disk_usable_bytes')
  expect(usable).toBeGreaterThan(0)
  expect(usable).toBeLessThanOrEqual(50 * MIB)
}, 120_000)

test.each(['EPERM', 'EINVAL'] as const)(
  'a node starts if syncing a directory fails with %s',
  async (code) => {
    if (missing !== undefined) return
    const environment = {
      LD_PRELOAD: library,
      UNSYNCED: String(constants.errno[code]),
      // LevelDB syncs its own directory on all systems except Windows.
      UNSYNCED_BUT: '/state'
    }
    const url = await staged().start('node', ONE, environment).ready(READY_MS_MAX)
    expect((await put(url, 'key', 'value')).status).toBe(200)
  },
  120_000
)

test('startup fails on EIO, or if LevelDB cannot sync its directory', async ({ skip }) => {
  if (missing !== undefined) return skip(missing)
  const stage = staged()
  const start = async (name: string, code: number): Promise<[Ending, string]> => {
    const node = stage.start(name, ONE, { LD_PRELOAD: library, UNSYNCED: String(code) })
    return [await node.ended(), node.log]
  }
  expect((await start('broken', constants.errno.EIO))[1]).toMatch('EIO')
  const [unsupported, advice] = await start('unsupported', constants.errno.EINVAL)
  expect(advice).toMatch(/its file system cannot sync directories/)
  expect(unsupported).toBe(2)
}, 120_000)

test('a node restarts on a disk that has less free space than it reports', async ({ skip }) => {
  if (missing !== undefined) return skip(missing)
  const disk = SmallDisk.open(96)
  if (typeof disk === 'string') return skip(disk)
  const stage = new Stage(disk.directory)
  try {
    const start = (): NodeProcess =>
      stage.start('node', ONE, { LD_PRELOAD: library, MISSING_MIB: '20000' })
    const kept = new Map<string, string>()
    let node = start()
    let url = await node.ready(READY_MS_MAX)
    // If LevelDB hits the full disk first, the node exits, because LevelDB cannot retry.
    if (await isEndedByWrites(url, kept)) {
      expect(await node.ended()).toBe(1)
      node = start()
      url = await node.ready(READY_MS_MAX)
    }
    expect(kept.size).toBeGreaterThan(20)
    for (const [key, value] of kept)
      expect(await get(url, key)).toEqual({ status: 200, text: value })
    expect(node.ending).toBeUndefined()
  } finally {
    await stage[Symbol.asyncDispose]()
    disk[Symbol.dispose]()
  }
}, 120_000)

/** Writes until a write is rejected (false) or the node exits (true). */
async function isEndedByWrites(url: string, kept: Map<string, string>): Promise<boolean> {
  for (let i = kept.size; i < 1_000; i++) {
    const value = randomBytes(150_000).toString('hex')
    try {
      const { status } = await put(url, `k${i}`, value)
      if (status === 503) return false
      if (status === 200) kept.set(`k${i}`, value)
    } catch {
      return true
    }
  }
  throw new Error('a 96 MiB disk accepted 1,000 values of 300 KB')
}
