import { rmSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { afterAll, beforeAll, expect, test } from 'vitest'
import type { ClusterStatus, NodeStatus } from '../../../src/base/protocol/inspection/api.ts'
import { MERGE_SYNC_MS_MAX } from '../../../src/core/placement/log-changes/merge-trial.ts'
import { runCommand } from '../../support/processes/command.ts'
import { NodeSandbox, READY_MS_MAX } from '../../support/processes/harness.ts'

// Six nodes in three zones. The status, the waits and the metrics must agree on what is wrong.

const NAMES = ['a1', 'a2', 'b1', 'b2', 'c1', 'c2']
const MEMBER_PROGRAM = new URL('./slow-syncs.ts', import.meta.url).href
const SOON = { timeout: 30_000, interval: 500 }
const sandbox = new NodeSandbox()
let seed: string
let urls: readonly string[]
let ids: readonly string[]

const fileOf = (name: string): string => join(sandbox.directory, `${name}.file`)

async function keymesh(line: string): Promise<string> {
  const environment = { KEYMESH_SEED: seed, KEYMESH_TIMEOUT: '60s' }
  const { code, stdout } = await runCommand(line.split(' '), { environment })
  return `${code} ${stdout}`
}

async function statusOf(node: number, url = urls[node]): Promise<NodeStatus | undefined> {
  const { nodes } = (await (await fetch(`${url}/v1/cluster`)).json()) as ClusterStatus
  return nodes.find(({ id }) => id.endsWith(ids[node] ?? ''))
}

const leadsOf = async (node: number) => (await statusOf(node))?.leads

/** The value of a series on each node. */
function metric(series: string): Promise<number[]> {
  const read = async (url: string): Promise<number> => {
    const lines = (await (await fetch(`${url}/metrics`)).text()).split('\n')
    return Number(lines.find((line) => line.startsWith(`keymesh_${series} `))?.split(' ')[1])
  }
  return Promise.all(urls.map(read))
}

beforeAll(async () => {
  const start = (name: string, ...args: string[]) =>
    sandbox.start(name, ['--zone', name.charAt(0), ...args], {
      MEMBER_PROGRAM,
      SLOW_DISK_FILE: fileOf(name)
    })
  const first = start('a1', '--bootstrap', '--expect', '6', '--partitions', '8')
  seed = await first.listening()
  const nodes = [first, ...NAMES.slice(1).map((name) => start(name, '--seed', seed))]
  urls = await Promise.all(nodes.map((node) => node.ready(READY_MS_MAX)))
  ids = await Promise.all(nodes.map(async (node) => (await node.listening()).slice(-8)))
  expect(await keymesh('cluster set logs 6 --wait')).toMatch(/^0/)
})
afterAll(() => sandbox[Symbol.asyncDispose]())

test('all nodes know the time of the last backup of all keys', async () => {
  const times = () => metric('last_backup_timestamp_seconds')
  expect(await keymesh(`backup ${fileOf('part')} --prefix some`)).toMatch(/^0/)
  expect(await keymesh('backup /dev/full')).not.toMatch(/^0/)
  expect(await times()).toEqual(NAMES.map(() => 0))
  const { time } = JSON.parse((await keymesh(`backup ${fileOf('all')} --json`)).slice(2))
  await expect
    .poll(times, SOON)
    .toEqual(NAMES.map(() => expect.closeTo(Date.parse(time) / 1_000, 0)))
})

test('a slow disk is named, leads nothing, and blocks merges but no wait', async () => {
  await expect.poll(() => leadsOf(1), SOON).toBeGreaterThan(0)
  writeFileSync(fileOf('a2'), '')
  await expect.poll(() => leadsOf(1), SOON).toBe(0)
  await expect.poll(() => metric('disk_slow'), SOON).toEqual([0, 1, 0, 0, 0, 0])
  // The first report can include fast syncs, and takes a moment to reach all nodes.
  for (const url of urls) {
    const syncMs = async () => (await statusOf(1, url))?.slowSyncMs ?? 0
    await expect.poll(syncMs, SOON).toBeGreaterThan(MERGE_SYNC_MS_MAX)
  }
  await keymesh('cluster set logs 1')
  const status = await keymesh('status --wait --timeout 45s')
  expect(status).toMatch(/^0 healthy: .*; 2 problems need attention\n/)
  expect(status).toContain(`warning     node ${ids[1]} has a slow disk`)
  const reason = `waiting     2 merges wait because node ${ids[1]} has a slow disk`
  expect(status).toContain(reason)
  expect(await keymesh('cluster plan')).toContain(reason)
  expect(await metric('changes_blocked{work="merge"}')).toContain(2)
})

test('the logs merge once the disk has recovered', async () => {
  rmSync(fileOf('a2'))
  expect(await keymesh('cluster set logs 1 --wait')).toMatch(/^0 .*has a slow disk/)
  // A disk can be fast enough for a merge some seconds before its warning ends.
  await expect.poll(() => keymesh('status'), SOON).not.toContain('slow disk')
  expect(await keymesh('status --wait')).toMatch(/^0 healthy: [^;]*\nlogs +2;/)
})

test('a zone can stop until another one is drained', async () => {
  expect(await keymesh('cluster can-stop --zone a --wait')).toMatch(/^0 yes: zone a /)
  for (const args of ['', ' --zone d', ` --zone a ${ids[0]}`])
    expect(await keymesh(`cluster can-stop${args}`)).toBe('2 ')
  for (const id of ids.slice(3)) expect(await keymesh(`cluster drain ${id} --wait`)).toMatch(/^0/)
  expect(await keymesh('status --wait')).toMatch(/^0 .*loss of zone a would stop 8 partitions/s)
  expect(await keymesh('cluster can-stop --zone a')).toMatch(/^1 no: zone a /)
  await expect.poll(() => metric('zones_critical'), SOON).toEqual(NAMES.map(() => 1))
})
