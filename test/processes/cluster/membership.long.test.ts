import { afterAll, beforeAll, expect, test } from 'vitest'
import type { NodeProcess } from '../../../cluster/nodes.ts'
import { runCommand } from '../../support/processes/command.ts'
import { NodeSandbox, put, READY_MS_MAX } from '../../support/processes/harness.ts'
import { Load } from '../load.ts'

// Adds, drains and removes nodes with the command line while clients are writing.

interface Member {
  readonly node: NodeProcess
  readonly id: string
  readonly url: string
}

const sandbox = new NodeSandbox()
let members: readonly [Member, Member, Member, Member]
let writersUrls: readonly string[]
let load: Load

beforeAll(async () => {
  const cluster = await sandbox.cluster({ partitions: 8 }).start()
  writersUrls = cluster.urls
  load = new Load('member', () => writersUrls)
  await load.waitForWrites(100)
  const [first, second, third] = cluster.nodes as [NodeProcess, NodeProcess, NodeProcess]
  const fourth = sandbox.start('fourth', ['--seed', await first.listening()])
  members = [await member(first), await member(second), await member(third), await member(fourth)]
  writersUrls = members.map(({ url }) => url)
})
afterAll(() => sandbox[Symbol.asyncDispose]())

async function member(node: NodeProcess): Promise<Member> {
  const url = await node.ready(READY_MS_MAX)
  const address = await node.listening()
  return { node, url, id: address.slice(address.lastIndexOf('/') + 1) }
}

/** Runs `keymesh cluster` with these arguments. */
async function runClusterCommand(
  ...words: string[]
): Promise<{ code: number | string; output: string }> {
  const seed = await members[3].node.listening()
  const environment = { KEYMESH_SEED: seed, KEYMESH_TIMEOUT: '60s' }
  const { code, stdout, stderr } = await runCommand(['cluster', ...words], { environment })
  return { code, output: `${stdout}${stderr}` }
}

/** Returns the number of replicas on each node. */
async function replicaCounts(): Promise<readonly number[]> {
  const answer = await fetch(`${members[3].url}/v1/cluster`)
  const { nodes } = (await answer.json()) as { nodes: { id: string; replicas: number }[] }
  return members.map(({ id }) => nodes.find((node) => node.id === id)?.replicas ?? 0)
}

/** Polls, because a node's view of the others may be a second old. */
const expectReplicaCounts = (expected: readonly number[]): Promise<void> =>
  expect.poll(replicaCounts, { timeout: READY_MS_MAX }).toEqual(expected)

test('a new node receives its share of the replicas', async () => {
  await expectReplicaCounts([6, 6, 6, 6])
})

test('drain moves all replicas off a node, and undrain moves them back', async () => {
  const { id, url } = members[1]
  const name = id.slice(-8)
  const drained = await runClusterCommand('drain', name, '--wait')
  expect(drained).toEqual({ code: 0, output: expect.stringContaining('is drained') })
  await expectReplicaCounts([8, 0, 8, 8])
  expect((await fetch(`${url}/readyz`)).status).toBe(503)
  expect((await put(url, 'through', 'a drained node')).status).toBe(200)
  expect((await runClusterCommand('undrain', name)).code).toBe(0)
  await expectReplicaCounts([6, 6, 6, 6])
})

test('a removed node exits and cannot rejoin', async () => {
  const [{ node, id }, second, third, fourth] = members
  writersUrls = [second.url, third.url, fourth.url]
  const removed = await runClusterCommand('remove', id, '--wait')
  expect(removed).toEqual({ code: 0, output: expect.stringContaining('is removed') })
  expect(await node.exited()).toBe(2)
  await expectReplicaCounts([0, 8, 8, 8])
  const again = sandbox.start('node-1', ['--seed', await fourth.node.listening()])
  expect(await again.exited()).toBe(2)
  const refused = await runClusterCommand('remove', second.id)
  expect(refused).toEqual({ code: 1, output: expect.stringContaining('too_few_nodes') })
})

test('the membership changes lost no acknowledged write', async () => {
  await load.waitForWrites(100)
  await load.stop()
  await load.expectAll(writersUrls)
})
