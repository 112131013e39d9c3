import { rmSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as wait } from 'node:timers/promises'
import { expect, test } from 'vitest'
import type { NodeProcess } from '../../../cluster/nodes.ts'
import { freePorts } from '../../../cluster/ports.ts'
import { runCommand } from '../../support/processes/command.ts'
import { get, NodeSandbox, put, READY_MS_MAX } from '../../support/processes/harness.ts'

// Tests cluster bootstrap, including the restart of a node that lost its disk.

/** Starts nodes on fixed loopback ports with a common seed list. */
class FixedPortNodes {
  readonly #sandbox: NodeSandbox
  readonly #ports: readonly number[]
  readonly #seeds: readonly string[]

  constructor(sandbox: NodeSandbox, ports: readonly number[]) {
    this.#sandbox = sandbox
    this.#ports = ports
    const [first, second, third] = ports
    // The first node is listed by DNS name, and the third by both address and name.
    const seeds = [
      `/dns4/localhost/tcp/${first}`,
      `/ip4/127.0.0.1/tcp/${second}`,
      `/ip4/127.0.0.1/tcp/${third}`,
      `/dns4/localhost/tcp/${third}`
    ]
    this.#seeds = seeds.flatMap((seed) => ['--seed', seed])
  }

  start(i: number, flags: readonly string[] = ['--bootstrap', 'auto', ...this.#seeds]) {
    const listen = ['--listen', `/ip4/127.0.0.1/tcp/${this.#ports[i]}`]
    const data = ['--data', this.dataOf(i), '--http', '127.0.0.1:0']
    const name = `machine-${i}`
    return this.#sandbox.run(name, [...data, ...listen, '--partitions', '4', ...flags])
  }

  dataOf(i: number): string {
    return join(this.#sandbox.directory, `machine-${i}`)
  }

  loseDisk(i: number): void {
    rmSync(this.dataOf(i), { recursive: true })
  }
}

async function waitForLog(node: NodeProcess, text: string): Promise<void> {
  while (!node.log.includes(text)) {
    expect(node.exitStatus).toBeUndefined()
    await wait(50)
  }
}

test('identical flags form one cluster, which a node rejoins after disk loss', async () => {
  await using sandbox = new NodeSandbox()
  const ports = await freePorts(3)
  const hosts = new FixedPortNodes(sandbox, ports)
  const early = [hosts.start(2), hosts.start(0)]
  const missing = `["the seed /ip4/127.0.0.1/tcp/${ports[1]}"]`
  for (const node of early) await waitForLog(node, `"waitsFor":${missing}`)
  const nodes = [...early, hosts.start(1)]
  const urls = await Promise.all(nodes.map((node) => node.ready(READY_MS_MAX)))
  expect((await put(urls[0] as string, 'key', 'kept')).status).toBe(200)
  for (const url of urls) expect((await get(url, 'key')).text).toBe('kept')

  for (const node of nodes) node.kill('SIGTERM')
  for (const node of nodes) expect(await node.exited()).toBe(0)
  hosts.loseDisk(0)
  const lost = hosts.start(0)
  await waitForLog(lost, 'waiting to form or join a cluster')
  const others = [hosts.start(1), hosts.start(2)]
  for (const node of [lost, ...others]) {
    expect((await get(await node.ready(READY_MS_MAX), 'key')).text).toBe('kept')
  }
})

test('a node that bootstraps a second cluster exits when it finds the first', async () => {
  await using sandbox = new NodeSandbox()
  const ports = await freePorts(2)
  const hosts = new FixedPortNodes(sandbox, ports)
  const first = ['--bootstrap']
  const other = ['--seed', `/ip4/127.0.0.1/tcp/${ports[0]}`]
  const nodes = [hosts.start(0, first), hosts.start(1, other)]
  for (const node of nodes) await node.ready(READY_MS_MAX)
  const [cluster] = /(?<="clusterId":")[0-9a-f]{32}/.exec(nodes[1]?.log ?? '') ?? []
  for (const node of nodes) node.kill('SIGTERM')
  for (const node of nodes) expect(await node.exited()).toBe(0)

  hosts.loseDisk(0)
  const alone = hosts.start(0, first)
  await alone.ready(READY_MS_MAX)
  const restarted = hosts.start(1, other)
  expect(await alone.exited()).toBe(2)
  expect(alone.log).toContain(`the running cluster ${cluster}`)
  expect(restarted.exitStatus).toBeUndefined()
  expect(await hosts.start(0, first).exited()).toBe(2)

  restarted.kill('SIGTERM')
  await restarted.exited()
  const [, own = ''] = /keymesh recover --keep-cluster (\w+) --data DIR/.exec(alone.log) ?? []
  const keep = (id = '') => runCommand(['recover', '--keep-cluster', id, '--data', hosts.dataOf(0)])
  expect(await keep(cluster)).toMatchObject({ code: 2 })
  expect(await hosts.start(0, first).exited()).toBe(2)
  expect(await keep(own)).toMatchObject({ code: 0 })
  await hosts.start(0, first).ready(READY_MS_MAX)
})
