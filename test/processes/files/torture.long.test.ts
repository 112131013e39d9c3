import { once } from 'node:events'
import { expect, test } from 'vitest'
import { connect } from '../../../src/client/connect.ts'
import { openFiles } from '../../../src/layers/files/files.ts'
import { CHUNK_BYTES } from '../../../src/layers/files/layout.ts'
import { contentOf, FileWorkload, recount, toArray } from '../../support/files/workload.ts'
import { spawnCommand } from '../../support/processes/command.ts'
import { NodeSandbox } from '../../support/processes/harness.ts'

test('files stay whole while each node and a writer are killed', { timeout: 240_000 }, async () => {
  await using sandbox = new NodeSandbox()
  const cluster = await sandbox.cluster({ partitions: 4 }).start()
  const seeds = await Promise.all(cluster.nodes.map((node) => node.listening()))
  await using kv = await connect({ seeds, timeout: 30_000 })
  const files = await openFiles(kv, { grace: 2_000 })
  const keysIn = (prefix: string) => toArray(kv.scan({ prefix, keysOnly: true }))

  const writer = spawnCommand(['files', 'put', '-', 'a', '--seed', seeds.join(), '--timeout', '1m'])
  try {
    writer.stdin?.write(contentOf('unfinished', 2 * CHUNK_BYTES))
    await expect.poll(() => keysIn('files/c/')).toHaveLength(2)
  } finally {
    writer.kill('SIGKILL')
  }
  await once(writer, 'close')
  // Shorten the lease of the killed writer, which would last ten minutes.
  await kv.touch((await keysIn('files/u/'))[0]?.key ?? '', 1)

  const workload = new FileWorkload()
  const running = Promise.all([1, 2, 3, 4].map(() => workload.run(kv, { grace: 2_000 })))
  const progress = async (): Promise<void> => {
    const { writes } = workload.counts
    await expect.poll(() => workload.counts.writes, { timeout: 60_000 }).toBeGreaterThan(writes + 8)
  }
  const killNodes = async (): Promise<void> => {
    for (const i of [0, 1, 2]) {
      await progress()
      await cluster.kill(i)
      await progress()
      await cluster.restart(i)
    }
  }
  const stop = (): void => {
    workload.isRunning = false
  }
  await Promise.all([running, killNodes().finally(stop)])

  await expect.poll(() => files.collect().then(() => keysIn('files/u/'))).toEqual([])
  await workload.verify(files)
  await recount(kv)
})
