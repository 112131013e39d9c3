import { randomBytes } from 'node:crypto'
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, test } from 'vitest'
import { fixedPorts } from '../../../cluster/process-cluster.ts'
import { connect } from '../../../src/client/index.ts'
import { NodeSandbox } from '../../support/processes/harness.ts'

const [NEW, OLD] = [randomBytes(32).toString('hex'), randomBytes(32).toString('hex')]

test('the cluster key is changed while a client writes', async () => {
  await using sandbox = new NodeSandbox()
  const file = join(sandbox.directory, 'cluster.key')
  writeFileSync(file, OLD)
  // The client is idle during the restarts, so it relies on its seeds.
  const portsOf = await fixedPorts(3)
  const cluster = await sandbox
    .cluster({ partitions: 4, portsOf, args: ['--cluster-key-file', file] })
    .start()
  const open = async (clusterKey: string) => {
    const seeds = await Promise.all(cluster.nodes.map((node) => node.listening()))
    return await connect({ seeds, clusterKey, timeout: 30_000 })
  }
  await using kv = await open(`${NEW},${OLD}`)
  let count = 0
  const restartWith = async (keys: string): Promise<void> => {
    writeFileSync(file, keys)
    for (const i of [0, 1, 2]) {
      await cluster.kill(i)
      // The write needs both other nodes. When `i` is 1, they have different key files.
      await kv.increment('count')
      count++
      await cluster.restart(i)
    }
  }

  await expect(open(NEW)).rejects.toMatchObject({ code: 'unauthenticated' })
  await restartWith(`${NEW}\r\n${OLD}\r\n`)
  for (const key of [NEW, OLD]) {
    await using client = await open(key)
    expect(await client.get('count')).toBe(count)
  }
  await restartWith(NEW)
  await expect(open(OLD)).rejects.toMatchObject({ code: 'unauthenticated' })
  expect(await kv.get('count')).toBe(count)
})
