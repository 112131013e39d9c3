import { randomBytes } from 'node:crypto'
import { join } from 'node:path'
import { Redis } from 'ioredis'
import { expect, test } from 'vitest'
import { memoryLauncher } from '../../../cluster/memory-launcher.ts'
import type { NodeProcess } from '../../../cluster/nodes.ts'
import { connect, type KeyMesh } from '../../../src/client/index.ts'
import { runCommand } from '../../support/processes/command.ts'
import { metric, NodeSandbox, READY_MS_MAX } from '../../support/processes/harness.ts'

// Goal: an entry that copies more than a node's memory neither ends the node nor its next start.

const VALUE = randomBytes(1_000_000)
  .toString('latin1')
  .replace(/[^!-~]/g, '-')
const KEYS = Array.from({ length: 450 }, (_, i) => `image/${i}`)
const LAUNCHER = memoryLauncher(512 * 1024 * 1024)
const TEST_MS = 600_000
const POLL = { timeout: READY_MS_MAX, interval: 250 }

interface Running {
  readonly node: NodeProcess
  readonly url: string
  readonly seed: string
  readonly kv: KeyMesh
}

async function start(sandbox: NodeSandbox): Promise<Running> {
  const ports = ['--listen', '--http', '--redis'].flatMap((flag) => [flag, '127.0.0.1:0'])
  const args = ['--data', join(sandbox.directory, 'data'), '--bootstrap', ...ports]
  const node = sandbox.run('node', args, { launcher: LAUNCHER })
  const url = await node.ready(READY_MS_MAX)
  const seed = await node.listening()
  const kv = await connect({ seeds: [seed], timeout: READY_MS_MAX })
  return { node, url, seed, kv }
}

async function startHistory({ seed }: Running): Promise<void> {
  const args = ['cluster', 'set', 'history', '1h', '--seed', seed]
  const { code, stderr } = await runCommand(args)
  expect(code, stderr).toBe(0)
}

async function fill({ kv }: Running): Promise<void> {
  for (const key of KEYS) await kv.put(key, VALUE)
}

async function cursorOf({ kv }: Running): Promise<string> {
  await using snapshot = await kv.snapshot()
  return snapshot.cursor as string
}

const deleteAll = ({ kv }: Running) => kv.batch(KEYS.map((key) => ({ delete: key })))

async function expectValuesAt({ kv }: Running, at: string): Promise<void> {
  await using snapshot = await kv.snapshot({ at })
  for (const key of KEYS) expect((await snapshot.get(key)) === VALUE, key).toBe(true)
}

test('a node that is killed after a delete of 450 MB starts', { timeout: TEST_MS }, async () => {
  await using sandbox = new NodeSandbox()
  const killed = await start(sandbox)
  await fill(killed)
  await startHistory(killed)
  const before = await cursorOf(killed)
  await deleteAll(killed)
  killed.node.kill('SIGKILL')
  await Promise.all([killed.node.exited(), killed.kv.close()])
  const current = await start(sandbox)
  await using kv = current.kv
  expect(await kv.has(KEYS[0] as string)).toBe(false)
  await expectValuesAt(current, before)
  expect(await metric(current.url, 'keymesh_history_bytes')).toBeGreaterThan(KEYS.length * 1e6)
})

test('a batch deletes 450 MB under an open snapshot', { timeout: TEST_MS }, async () => {
  await using sandbox = new NodeSandbox()
  const running = await start(sandbox)
  await using kv = running.kv
  await fill(running)
  await using snapshot = await kv.snapshot()
  await deleteAll(running)
  for (const key of KEYS) expect((await snapshot.get(key)) === VALUE, key).toBe(true)
})

test('EXISTS and DEL name 450 MB, with history', { timeout: TEST_MS }, async () => {
  await using sandbox = new NodeSandbox()
  const running = await start(sandbox)
  await using _kv = running.kv
  const redis = new Redis(await running.node.listening('redis'), { retryStrategy: () => null })
  for (const key of KEYS) await redis.set(key, VALUE)
  await startHistory(running)
  await cursorOf(running)
  expect(await redis.exists(KEYS)).toBe(KEYS.length)
  expect(await redis.del(KEYS)).toBe(KEYS.length)
  await expect.poll(() => metric(running.url, 'keymesh_overlay_bytes'), POLL).toBeLessThan(1e6)
  expect(await redis.dbsize()).toBe(0)
  redis.disconnect()
})

test('FLUSHDB records 450 MB in the history', { timeout: TEST_MS }, async () => {
  await using sandbox = new NodeSandbox()
  const running = await start(sandbox)
  await using _kv = running.kv
  const redis = new Redis(await running.node.listening('redis'))
  for (const key of KEYS) await redis.set(key, VALUE)
  await startHistory(running)
  await cursorOf(running)
  await redis.flushdb()
  redis.disconnect()
  await expect.poll(() => metric(running.url, 'keymesh_keys'), POLL).toBeLessThan(10)
  await expect.poll(() => metric(running.url, 'keymesh_overlay_bytes'), POLL).toBeLessThan(1e6)
})
