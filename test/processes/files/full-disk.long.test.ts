import { expect, test } from 'vitest'
import { connect } from '../../../src/client/connect.ts'
import { openFiles } from '../../../src/layers/files/files.ts'
import { contentOf, recount } from '../../simulation/files/workload.ts'
import { NodeSandbox, READY_MS_MAX } from '../harness.ts'
import { SmallDisk } from '../node/small-disk.ts'

test('chunks can be deleted while the disk is too full for writes', async (context) => {
  const opened = SmallDisk.open(256)
  if (typeof opened === 'string') return context.skip(opened)
  using disk = opened
  await using sandbox = new NodeSandbox(disk.directory)
  const node = sandbox.start('node', ['--bootstrap', '--partitions', '4'])
  await node.ready(READY_MS_MAX)
  await using kv = await connect({ seeds: await node.listening(), timeout: 30_000 })
  const files = await openFiles(kv)
  for (const version of ['1', '2']) await files.write('a', contentOf(version, 600_000))
  await files.write('b', contentOf('b', 600_000))

  // The disk is filled in steps, so that it becomes low but not full.
  const fillMore = (): Promise<string> => {
    const MIB = 2 ** 20
    disk.fill(disk.freeBytes > 80 * MIB ? disk.freeBytes - 79 * MIB : MIB)
    return kv.put('probe', 1).then(String, String)
  }
  await expect.poll(fillMore, { interval: 100 }).toContain('almost full')
  expect(await files.delete('b')).toEqual({ existed: true })
  expect(await files.collect({ immediate: true })).toEqual({ chunks: 6 })
  expect(await files.delete('a', { immediate: true })).toEqual({ existed: true })
  expect(await files.open('a')).toBeUndefined()
  await recount(kv)
})
