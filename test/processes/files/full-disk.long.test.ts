import { expect, test } from 'vitest'
import { connect } from '../../../src/client/connect.ts'
import { openFiles } from '../../../src/layers/files/files.ts'
import { contentOf, recount } from '../../support/files/workload.ts'
import { NodeSandbox } from '../../support/processes/harness.ts'
import { SmallDisk } from '../node/small-disk.ts'
import { S3Node, s3Client } from './s3-node.ts'

test('chunks can be deleted while the disk is too full for writes', async (context) => {
  const opened = SmallDisk.open(256)
  if (typeof opened === 'string') return context.skip(opened)
  using disk = opened
  await using sandbox = new NodeSandbox(disk.directory)
  const node = new S3Node(sandbox)
  await node.start()
  await using kv = await connect({ seeds: node.seed, timeout: 30_000 })
  const files = await openFiles(kv)
  for (const version of ['1', '2']) await files.write('a', contentOf(version, 600_000))
  await files.write('b', contentOf('b', 600_000))
  const s3 = s3Client(node.endpoint, await node.addKey())
  const object = { Bucket: 'photos', Key: 'cat' }
  const Body = Buffer.alloc(10_000)
  await s3.createBucket(object)
  await s3.putObject({ ...object, Body })
  const { UploadId } = await s3.createMultipartUpload(object)
  await s3.uploadPart({ ...object, UploadId, PartNumber: 1, Body })

  // The disk is filled in steps, so that it becomes low but not full.
  const fillMore = (): Promise<string> => {
    const MIB = 2 ** 20
    disk.fill(disk.freeBytes > 80 * MIB ? disk.freeBytes - 79 * MIB : MIB)
    return kv.put('probe', 1).then(String, String)
  }
  await expect.poll(fillMore, { interval: 100 }).toContain('almost full')
  await s3.deleteObject(object)
  await s3.abortMultipartUpload({ ...object, UploadId })
  await s3.deleteBucket(object)
  expect(await files.delete('b')).toEqual({ existed: true })
  expect(await files.collect({ immediate: true })).toEqual({ chunks: 8 })
  expect(await files.delete('a', { immediate: true })).toEqual({ existed: true })
  expect(await files.open('a')).toBeUndefined()
  await recount(kv)
})
