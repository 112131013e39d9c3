import { afterAll, beforeAll, expect, test } from 'vitest'
import type { NodeProcess } from '../../../cluster/nodes.ts'
import type { ProcessCluster } from '../../../cluster/process-cluster.ts'
import { runCommand } from '../../support/processes/command.ts'
import { NodeSandbox } from '../../support/processes/harness.ts'

// Checks the commands with which a script restarts nodes safely.

const sandbox = new NodeSandbox()
let cluster: ProcessCluster
let ids: readonly string[]

const nodeAt = (i: number): NodeProcess => cluster.nodes[i] as NodeProcess

beforeAll(async () => {
  cluster = await sandbox.cluster({ partitions: 8 }).start()
  const addresses = await Promise.all(cluster.nodes.map((node) => node.listening()))
  ids = addresses.map((address) => address.slice(-8))
})
afterAll(() => sandbox[Symbol.asyncDispose]())

/** Returns the exit code and the first line of the output. */
async function keymesh(line: string, variables = {}): Promise<string> {
  const environment = { KEYMESH_SEED: await nodeAt(0).listening(), ...variables }
  const { code, stdout } = await runCommand(line.split(' '), { environment })
  return `${code} ${stdout.toString().split('\n')[0]}`
}

test('a frozen node is down at once, and the others cannot stop', async () => {
  expect(await keymesh('status --wait')).toMatch(/^0 healthy/)
  expect(await keymesh(`cluster can-stop ${ids[1]}`)).toMatch(/^0 yes/)
  expect(await keymesh('cluster can-stop nobody')).toBe('2 ')
  nodeAt(2).kill('SIGSTOP')
  expect(await keymesh(`cluster can-stop ${ids[1]}`)).toMatch(/^1 no: .*1 node is down/)
  expect(await keymesh('status')).toBe('0 degraded: 1 node is down')
  const waiting = keymesh('status --wait', { KEYMESH_TIMEOUT: '3s' })
  expect(await keymesh('status --wait --timeout 8s')).toBe('1 degraded: 1 node is down')
  nodeAt(2).kill('SIGCONT')
  expect(await waiting, 'the variable does not limit the wait').toMatch(/^0 healthy/)
})

test('can-stop waits until a restarted node is current', async () => {
  await cluster.kill(2)
  expect(await keymesh(`cluster can-stop ${ids[2]} --wait`)).toMatch(/^0 yes/)
  let isRestarted = false
  const answer = keymesh(`cluster can-stop ${ids[1]} --wait`).then((text) => [text, isRestarted])
  expect(await keymesh(`cluster can-stop ${ids[0]}`)).toMatch(/^1 no/)
  isRestarted = true
  await cluster.restart(2)
  expect(await answer).toEqual([expect.stringMatching(/^0 yes/), true])
})

test('without a majority the status exits with 1', async () => {
  await Promise.all([cluster.kill(1), cluster.kill(2)])
  expect(await keymesh('status')).toMatch(/^1 unavailable: 8 partitions have no leader; 2 nodes/)
})
