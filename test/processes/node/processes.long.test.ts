import { existsSync, statSync } from 'node:fs'
import { join } from 'node:path'
import process from 'node:process'
import { expect, test } from 'vitest'
import type { NodeProcess } from '../../../cluster/nodes.ts'
import { recover } from '../../../src/cli/node/recover.ts'
import { fileName } from '../../../src/core/storage/leveldb/formats/file-names.ts'
import { runCommand } from '../../support/processes/command.ts'
import { get, NodeSandbox, put, READY_MS_MAX } from '../../support/processes/harness.ts'
import { flipByte, tablesIn } from '../../support/storage/file-damage.ts'

const POLL = { timeout: 60_000, interval: 200 }
const KEYS = Array.from({ length: 20 }, (_, i) => `key${i}`)

function pidsOf({ log }: NodeProcess, number: number): number[] {
  const started = log.matchAll(new RegExp(`"process":${number},"pid":(\\d+)`, 'g'))
  return [...started].map(([, pid]) => Number(pid))
}

async function samples(url: string, name: string): Promise<string[]> {
  const lines = (await (await fetch(`${url}/metrics`)).text()).split('\n')
  expect(lines.filter((line) => line.startsWith(`# TYPE ${name} `))).toHaveLength(1)
  return lines.filter((line) => line.startsWith(`${name}{`)).sort()
}

async function stop(node: NodeProcess): Promise<void> {
  node.kill('SIGTERM')
  expect(await node.exited()).toBe(0)
}

async function expectKeys(url: string): Promise<void> {
  const read = () => Promise.all(KEYS.map(async (key) => (await get(url, key)).text))
  await expect.poll(read, POLL).toEqual(KEYS)
}

test('a node grows to two processes, survives the loss of each, and shrinks again', async () => {
  await using sandbox = new NodeSandbox()
  const single = sandbox.start('data', ['--bootstrap', '--partitions', '4', '--replicas', '1'])
  for (const key of KEYS) await put(await single.ready(READY_MS_MAX), key, key)
  await stop(single)

  const both = sandbox.start('data', ['--processes', '2'])
  const url = await both.ready(READY_MS_MAX)
  await expect
    .poll(() => samples(url, 'keymesh_groups_led'), POLL)
    .toContain('keymesh_groups_led{process="2"} 2')
  for (const number of [2, 1]) {
    process.kill(pidsOf(both, number)[0] as number, 'SIGKILL')
    await expect.poll(() => pidsOf(both, number), POLL).toHaveLength(2)
    await expectKeys(url)
  }
  expect(pidsOf(both, 2)).toHaveLength(2)
  await stop(both)

  const shrinking = sandbox.start('data', [])
  const last = await shrinking.ready(READY_MS_MAX)
  await expect.poll(() => shrinking.log, POLL).toContain('process left the cluster')
  expect(existsSync(join(sandbox.directory, 'data', 'process-2'))).toBe(false)
  await expectKeys(last)
  await stop(shrinking)
})

test('replicas on one machine cause a warning, and workers end with the supervisor', async () => {
  await using sandbox = new NodeSandbox()
  const args = ['--bootstrap', '--partitions', '2', '--processes', '2']
  const first = sandbox.start('data', args)
  await first.ready(READY_MS_MAX)
  await expect.poll(() => first.log, POLL).toContain('replicas share a machine')
  expect(await sandbox.start('data', [...args, '--start-timeout', '0s']).exited()).toBe(1)
  first.kill('SIGKILL')
  // Surviving workers would keep the data directories locked.
  const second = sandbox.start('data', args)
  await second.ready(READY_MS_MAX)
  await stop(second)
})

test('a process that must repair a table is restarted alone', async () => {
  await using sandbox = new NodeSandbox()
  const args = ['--bootstrap', '--partitions', '2', '--processes', '2', '--scrub-interval', '2s']
  const first = sandbox.start('data', args)
  for (const key of KEYS) await put(await first.ready(READY_MS_MAX), key, key)
  // A start moves the rows from LevelDB's log to a table.
  await stop(first)
  const node = sandbox.start('data', args)
  const url = await node.ready(READY_MS_MAX)
  const state = join(sandbox.directory, 'data', 'process-2', 'state')
  for (const number of tablesIn(state).keys()) {
    const file = join(state, fileName(number, 'ldb'))
    flipByte({ file, offset: statSync(file).size - 60, length: 1 })
  }
  await expect.poll(() => pidsOf(node, 2), POLL).toHaveLength(2)
  await expectKeys(url)
  expect([pidsOf(node, 1).length, pidsOf(node, 2).length]).toEqual([1, 2])
  await stop(node)
})

test('a recovery keeps the partitions of all processes', async () => {
  await using sandbox = new NodeSandbox()
  const args = ['--bootstrap', '--partitions', '4', '--replicas', '1', '--processes', '2']
  const old = sandbox.start('data', args)
  const url = await old.ready(READY_MS_MAX)
  await expect
    .poll(() => samples(url, 'keymesh_groups_led'), POLL)
    .toContain('keymesh_groups_led{process="2"} 2')
  for (const key of KEYS) await put(url, key, key)
  await stop(old)
  const data = join(sandbox.directory, 'data')
  expect((await recover(new Map([['data', data]]))).exitCode).toBe(0)
  expect(existsSync(join(data, 'before-recovery-1', 'process-2', 'log'))).toBe(true)
  const recovered = sandbox.start('data', args)
  await expectKeys(await recovered.ready(READY_MS_MAX))
  await stop(recovered)
})

test('with users, metrics cover all processes, and seeds only the remaining ones', async () => {
  await using sandbox = new NodeSandbox()
  const keymesh = async (seed: string, line: string) => {
    const run = await runCommand([...line.split(' '), '--json', '--seed', seed, '--timeout', '60s'])
    expect(run.code, `${run.stdout}`).toBe(0)
    return JSON.parse(`${run.stdout}`)
  }
  const args = ['--bootstrap', '--partitions', '2', '--replicas', '1', '--processes', '2']
  const both = sandbox.start('data', args)
  const url = await both.ready(READY_MS_MAX)
  await keymesh(url, 'role add admin --admin')
  await keymesh(url, 'user add root --role admin')
  await expect.poll(async () => (await keymesh(url, 'user token root')).seeds, POLL).toHaveLength(2)
  await expect.poll(() => samples(url, 'keymesh_auth_enabled'), POLL).toHaveLength(2)
  await stop(both)

  const single = sandbox.start('data', [])
  const last = await single.ready(READY_MS_MAX)
  await expect.poll(() => single.log, POLL).toContain('process left the cluster')
  const { seeds } = await keymesh(last, 'user add ada --role admin')
  expect(seeds).toEqual([expect.stringMatching(/^127\.0\.0\.1:\d+$/)])
  await stop(single)
})
