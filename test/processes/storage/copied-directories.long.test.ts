import { execFileSync } from 'node:child_process'
import fs from 'node:fs'
import { join } from 'node:path'
import { expect, test } from 'vitest'
import { fixedPorts, type ProcessCluster } from '../../../cluster/process-cluster.ts'
import { get, NodeSandbox, put } from '../../support/processes/harness.ts'

// Goal: an old copy of a directory loses no acknowledged write, and a moved directory serves.

const copy = (from: string, to: string) => execFileSync('cp', ['-a', `${from}/.`, to])

function move(directory: string): void {
  copy(directory, `${directory}.moved`)
  fs.rmSync(directory, { recursive: true })
  fs.renameSync(`${directory}.moved`, directory)
}

async function awaitWarning(cluster: ProcessCluster, node: number, missing: number) {
  const warning = `"members":"${cluster.ids[missing]}".*copied data directory waits for members`
  await expect
    .poll(() => cluster.nodes[node]?.log, { timeout: 30_000 })
    .toMatch(new RegExp(warning))
}

test('an old copy over the original waits for its witness, and is refused', async () => {
  await using sandbox = new NodeSandbox()
  const cluster = await sandbox.cluster({ partitions: 1, portsOf: await fixedPorts(3) }).start()
  const [data, saved] = [cluster.directoryOf(1), join(sandbox.directory, 'saved')]
  await cluster.kill(1, 'SIGTERM')
  copy(data, saved)
  await cluster.kill(2, 'SIGTERM')
  await cluster.restart(1)
  await expect.poll(async () => (await put(`${cluster.urls[0]}`, 'order', 'paid')).status).toBe(200)
  await Promise.all([cluster.kill(0), cluster.kill(1)])
  for (const name of fs.readdirSync(join(data, 'log')))
    if (!fs.existsSync(join(saved, 'log', name))) fs.rmSync(join(data, 'log', name))
  fs.rmSync(join(data, 'state'), { recursive: true })
  copy(saved, data)

  const starts = Promise.allSettled([cluster.restart(1), cluster.restart(2)])
  await awaitWarning(cluster, 1, 0)
  expect((await get(`${cluster.urls[2]}`, 'order?timeout=1000')).status).toBeGreaterThan(500)
  await cluster.restart(0)
  await starts
  expect(cluster.nodes[1]?.log).toContain('its data directory is an older copy')
  expect(await get(`${cluster.urls[2]}`, 'order')).toMatchObject({ status: 200, text: 'paid' })
}, 120_000)

test('a moved cluster serves, also without a member once the check is skipped', async () => {
  await using sandbox = new NodeSandbox()
  const cluster = await sandbox.cluster({ partitions: 1, portsOf: await fixedPorts(3) }).start()
  const expectServed = async () =>
    expect(await get(`${cluster.urls[0]}`, 'order')).toMatchObject({ status: 200, text: 'paid' })
  await put(`${cluster.urls[0]}`, 'order', 'paid')
  await cluster.stop()
  for (const directory of cluster.directories) move(directory)
  await cluster.restartExited()
  await expectServed()

  await cluster.stop()
  move(cluster.directoryOf(0))
  const starts = Promise.allSettled([cluster.restart(0), cluster.restart(1)])
  await awaitWarning(cluster, 0, 2)
  await cluster.kill(0, 'SIGTERM')
  fs.rmSync(join(cluster.directoryOf(0), 'log', 'origin'))
  await cluster.restart(0)
  await starts
  await expectServed()
}, 120_000)
