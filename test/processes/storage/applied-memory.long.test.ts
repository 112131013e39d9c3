import { randomBytes } from 'node:crypto'
import { join } from 'node:path'
import { Redis } from 'ioredis'
import { expect, test } from 'vitest'
import { memoryLauncher } from '../../../cluster/memory-launcher.ts'
import type { NodeProcess } from '../../../cluster/nodes.ts'
import type { connect, KeyMesh } from '../../../src/client/index.ts'
import { runCommand } from '../../support/processes/command.ts'
import { metric, NodeSandbox, READY_MS_MAX } from '../../support/processes/harness.ts'
import { type Build, CURRENT_BUILD, releasedBuild } from '../../support/processes/released.ts'

// Goal: an entry that copies more than a node's memory neither ends the node nor its next start.
// Method: let the released build commit such an entry and die of it, or run the current one.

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
  readonly program: string
  readonly kv: KeyMesh
}

async function start(sandbox: NodeSandbox, build: Build): Promise<Running> {
  const ports = ['--listen', '--http', '--redis'].flatMap((flag) => [flag, '127.0.0.1:0'])
  const args = ['--data', join(sandbox.directory, 'data'), '--bootstrap', ...ports]
  const environment = { MEMBER_PROGRAM: build.programUrl }
  const node = sandbox.run('node', args, { environment, launcher: LAUNCHER })
  const url = await node.ready(READY_MS_MAX)
  const seed = await node.listening()
  // The current client no longer speaks the protocol of version 4.
  const client: { connect: typeof connect } = await import(build.module('client/index.js'))
  const kv = await client.connect({ seeds: [seed], timeout: READY_MS_MAX })
  return { node, url, seed, program: build.program, kv }
}

async function startHistory({ seed, program }: Running): Promise<void> {
  const args = ['cluster', 'set', 'history', '1h', '--seed', seed]
  const { code, stderr } = await runCommand(args, { program })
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

test('a directory with an entry that ended version 4 starts', { timeout: TEST_MS }, async (t) => {
  const released = releasedBuild(4) ?? t.skip()
  await using sandbox = new NodeSandbox()
  const old = await start(sandbox, released)
  await fill(old)
  await startHistory(old)
  const before = await cursorOf(old)
  const deleted = Promise.allSettled([deleteAll(old)])
  await expect.poll(() => old.node.exitStatus, POLL).toBeDefined()
  await Promise.all([old.kv.close(), deleted])
  const current = await start(sandbox, CURRENT_BUILD)
  await using kv = current.kv
  expect(await kv.has(KEYS[0] as string)).toBe(false)
  await expectValuesAt(current, before)
  expect(await metric(current.url, 'keymesh_history_bytes')).toBeGreaterThan(KEYS.length * 1e6)
})

test('a batch deletes 450 MB under an open snapshot', { timeout: TEST_MS }, async () => {
  await using sandbox = new NodeSandbox()
  const running = await start(sandbox, CURRENT_BUILD)
  await using kv = running.kv
  await fill(running)
  await using snapshot = await kv.snapshot()
  await deleteAll(running)
  for (const key of KEYS) expect((await snapshot.get(key)) === VALUE, key).toBe(true)
})

test('EXISTS and DEL name 450 MB, with history', { timeout: TEST_MS }, async () => {
  await using sandbox = new NodeSandbox()
  const running = await start(sandbox, CURRENT_BUILD)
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
  const running = await start(sandbox, CURRENT_BUILD)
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
