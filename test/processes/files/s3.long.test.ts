import type { S3 } from '@aws-sdk/client-s3'
import { afterAll, beforeAll, expect, test } from 'vitest'
import { type Credentials, S3Node, s3Client } from './s3-node.ts'

// The main operations of S3, through the AWS SDK. sdk.long.test.ts covers the rest.

const node = new S3Node()
const Bucket = 'objects'
let credentials: Credentials
let s3: S3

beforeAll(async () => {
  await node.start()
  credentials = await node.addKey()
  s3 = s3Client(node.endpoint, credentials)
  await s3.createBucket({ Bucket })
})
afterAll(() => node.sandbox[Symbol.asyncDispose]())

const read = async (Key: string) =>
  await (await s3.getObject({ Bucket, Key })).Body?.transformToString()

test('signed requests put, get and list objects', async () => {
  for (const Key of ['a/2', 'a/1', 'a/b/3', 'c'])
    await s3.putObject({ Bucket, Key, Body: `of ${Key}` })
  expect(await read('a/1')).toBe('of a/1')
  expect(await s3.listObjectsV2({ Bucket, Prefix: 'a/', Delimiter: '/' })).toMatchObject({
    Contents: [{ Key: 'a/1', Size: 6 }, { Key: 'a/2' }],
    CommonPrefixes: [{ Prefix: 'a/b/' }]
  })
})

test('a request with a wrong signature writes nothing', async () => {
  const other = s3Client(node.endpoint, { ...credentials, secretAccessKey: 'wrong' })
  await expect(other.putObject({ Bucket, Key: 'unsigned', Body: 'x' })).rejects.toMatchObject({
    name: 'SignatureDoesNotMatch'
  })
  await expect(read('unsigned')).rejects.toMatchObject({ name: 'NoSuchKey' })
})

test('a multipart upload joins its parts in order', async () => {
  const { UploadId } = await s3.createMultipartUpload({ Bucket, Key: 'parts' })
  const upload = { Bucket, Key: 'parts', UploadId }
  await s3.uploadPart({ ...upload, PartNumber: 2, Body: 'second' })
  await s3.uploadPart({ ...upload, PartNumber: 1, Body: 'first, ' })
  await expect(read('parts')).rejects.toMatchObject({ name: 'NoSuchKey' })
  const { Parts = [] } = await s3.listParts(upload)
  await s3.completeMultipartUpload({ ...upload, MultipartUpload: { Parts } })
  expect(await read('parts')).toBe('first, second')
})
