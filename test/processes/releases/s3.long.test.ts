import { join } from 'node:path'
import type { S3 } from '@aws-sdk/client-s3'
import { expect, test } from 'vitest'
import { fixedPorts } from '../../../cluster/process-cluster.ts'
import { runCommand } from '../../support/processes/command.ts'
import { NodeSandbox } from '../../support/processes/harness.ts'
import { CURRENT_BUILD, LATEST_RELEASE, releasedBuild } from '../../support/processes/released.ts'
import { fails, startS3Cluster } from '../files/s3-node.ts'

const Bucket = 'documents'
const Body = 'x'.repeat(9_000)

async function uploadThrough(creator: S3, completer: S3, Key: string): Promise<void> {
  const { UploadId } = await creator.createMultipartUpload({ Bucket, Key })
  expect((await completer.listMultipartUploads({ Bucket })).Uploads).toMatchObject([{ UploadId }])
  const upload = { Bucket, Key, UploadId }
  const { ETag } = await completer.uploadPart({ ...upload, PartNumber: 1, Body })
  const MultipartUpload = { Parts: [{ PartNumber: 1, ETag }] }
  await completer.completeMultipartUpload({ ...upload, MultipartUpload })
}

async function expectFolders(s3: S3): Promise<void> {
  const { CommonPrefixes = [] } = await s3.listObjectsV2({ Bucket, Delimiter: '/' })
  expect(CommonPrefixes.map(({ Prefix }) => Prefix)).toEqual(['a/', 'b/', 'c/'])
}

test('S3 works during an update, and released programs keep tags', async ({ skip }) => {
  const program = (releasedBuild(LATEST_RELEASE) ?? skip()).programUrl
  await using sandbox = new NodeSandbox()
  const options = { partitions: 16, program, portsOf: await fixedPorts(3) }
  const { cluster, clientOf, credentials } = await startS3Cluster(sandbox, options)
  await cluster.update(0, CURRENT_BUILD.programUrl)
  const [current, old] = [await clientOf(0), await clientOf(1)]
  await old.createBucket({ Bucket })
  for (let i = 0; i < 70; i++) await old.putObject({ Bucket, Key: `a/${i}`, Body: 'x' })
  await uploadThrough(old, current, 'b/1')
  await uploadThrough(current, old, 'c/1')
  await expectFolders(current)
  const at = { Bucket, Key: 'tagged' }
  await current.putObject({ ...at, Body, Tagging: 'a=1' })

  const removeKey = (id: string) =>
    runCommand(['s3', 'remove-key', id, '--seed', cluster.seeds.join(), '--timeout', '60s'])
  for (const i of [1, 2]) await cluster.update(i, CURRENT_BUILD.programUrl)
  const args = ['cluster', 'upgrade', '--seed', cluster.seeds.join(), '--timeout', '60s']
  expect(await runCommand(args)).toMatchObject({ code: 0 })
  await expectFolders(current)

  // `cluster.run` uses the released command line.
  const [path, backup] = [`${Bucket}/${at.Key}`, join(sandbox.directory, 'backup')]
  await cluster.run('backup', backup)
  await current.deleteObject(at)
  await cluster.run('restore', backup, '--file', path)
  expect(await cluster.run('files', 'get', path, '-')).toBe(Body)
  expect((await current.getObjectTagging(at)).TagSet).toEqual([{ Key: 'a', Value: '1' }])

  expect(await removeKey(credentials.accessKeyId)).toMatchObject({ code: 0, stderr: '' })
  await cluster.run('backup', '--with-users', `${backup}-2`)
  await cluster.run('restore', backup, '--prefix', 's3-keys/')
  await fails(current.listBuckets(), 'InvalidAccessKeyId')
}, 240_000)
