import { spawnSync } from 'node:child_process'
import { randomBytes } from 'node:crypto'
import { mkdtempSync, rmSync } from 'node:fs'
import { constants, tmpdir } from 'node:os'
import { join } from 'node:path'
import { fileURLToPath } from 'node:url'
import { afterAll, beforeAll, expect, test } from 'vitest'
import type { ExitStatus } from '../../../cluster/nodes.ts'
import { freePorts } from '../../../cluster/ports.ts'
import { parseMetrics, total } from '../../support/http/metrics-parser.ts'
import { get, NodeSandbox, put, READY_MS_MAX } from '../../support/processes/harness.ts'
import { SmallDisk } from './small-disk.ts'

// Emulates unusual file systems with an LD_PRELOAD library that intercepts statfs and fsync.

const SOURCE = fileURLToPath(new URL('file-systems.c', import.meta.url))
const MIB = 1024 * 1024
const ONE = ['--bootstrap', '--partitions', '2', '--replicas', '1']

const buildDirectory = mkdtempSync(join(tmpdir(), 'keymesh-file-systems-'))
const library = join(buildDirectory, 'file-systems.so')
let skipReason: string | undefined
const sandboxes: NodeSandbox[] = []

beforeAll(() => {
  const flags = ['-shared', '-fPIC', '-o', library, SOURCE, '-ldl']
  const { status, error } = spawnSync('gcc', flags)
  if (status !== 0) skipReason = `gcc cannot build the file system emulation: ${error ?? status}`
})
afterAll(async () => {
  for (const sandbox of sandboxes) await sandbox[Symbol.asyncDispose]()
  rmSync(buildDirectory, { recursive: true })
})

function createSandbox(parent?: string): NodeSandbox {
  const sandbox = new NodeSandbox(parent)
  sandboxes.push(sandbox)
  return sandbox
}

test('free space is computed from the block size, not the transfer size', async ({ skip }) => {
  if (skipReason !== undefined) return skip(skipReason)
  const node = createSandbox().start('node', ONE, { LD_PRELOAD: library, SHARED: '1' })
  const url = await node.ready(READY_MS_MAX)
  const metrics = parseMetrics(await (await fetch(`${url}/metrics`)).text())
  const usable = total(metrics, 'keymesh_disk_usable_bytes')
  expect(usable).toBeGreaterThan(0)
  expect(usable).toBeLessThanOrEqual(50 * MIB)
}, 120_000)

test.each(['EPERM', 'EINVAL'] as const)(
  'a node starts if syncing a directory fails with %s',
  async (code) => {
    if (skipReason !== undefined) return
    const environment = {
      LD_PRELOAD: library,
      UNSYNCED: String(constants.errno[code]),
      // LevelDB syncs its own directory on all systems except Windows.
      UNSYNCED_BUT: '/state'
    }
    const url = await createSandbox().start('node', ONE, environment).ready(READY_MS_MAX)
    expect((await put(url, 'key', 'value')).status).toBe(200)
  },
  120_000
)

test('startup fails on EIO, or if LevelDB cannot sync its directory', async ({ skip }) => {
  if (skipReason !== undefined) return skip(skipReason)
  const sandbox = createSandbox()
  const start = async (name: string, code: number): Promise<[ExitStatus, string]> => {
    const node = sandbox.start(name, ONE, { LD_PRELOAD: library, UNSYNCED: String(code) })
    return [await node.exited(), node.log]
  }
  expect((await start('broken', constants.errno.EIO))[1]).toMatch('EIO')
  const [unsupported, advice] = await start('unsupported', constants.errno.EINVAL)
  expect(advice).toMatch(/its file system cannot sync directories/)
  expect(unsupported).toBe(2)
}, 120_000)

test('a node restarts on a disk that has less free space than it reports', async ({ skip }) => {
  if (skipReason !== undefined) return skip(skipReason)
  const disk = SmallDisk.open(96)
  if (typeof disk === 'string') return skip(disk)
  const sandbox = new NodeSandbox(disk.directory)
  try {
    const [port] = await freePorts(1)
    const args = ['--data', join(sandbox.directory, 'node'), '--listen', '127.0.0.1:0', ...ONE]
    const environment = { LD_PRELOAD: library, MISSING_MIB: '20000' }
    const node = sandbox.run('node', [...args, '--http', `127.0.0.1:${port}`], { environment })
    const url = await node.ready(READY_MS_MAX)
    const acknowledged = new Map<string, string>()
    await writeUntilFull(url, acknowledged)
    expect(acknowledged.size).toBeGreaterThan(20)
    // If LevelDB hits the full disk, the node reopens it, even after it began to reject writes.
    const isReadable = async ([key, value]: [string, string]): Promise<boolean> => {
      const { status, text } = await get(url, key)
      return status === 200 && text === value
    }
    await expect.poll(() => Promise.all([...acknowledged].map(isReadable))).not.toContain(false)
    expect(node.exitStatus).toBeUndefined()
  } finally {
    await sandbox[Symbol.asyncDispose]()
    disk[Symbol.dispose]()
  }
}, 120_000)

/** Writes until a write is rejected or the node closes its connections. */
async function writeUntilFull(url: string, acknowledged: Map<string, string>): Promise<void> {
  for (let i = acknowledged.size; i < 1_000; i++) {
    const value = randomBytes(150_000).toString('hex')
    try {
      const { status } = await put(url, `k${i}`, value)
      if (status === 503) return
      if (status === 200) acknowledged.set(`k${i}`, value)
    } catch {
      return
    }
  }
  throw new Error('a 96 MiB disk accepted 1,000 values of 300 KB')
}
