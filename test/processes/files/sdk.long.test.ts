import { hash } from 'node:crypto'
import { once } from 'node:events'
import { request } from 'node:http'
import { Readable } from 'node:stream'
import {
  GetObjectCommand,
  PutObjectCommand,
  paginateListObjectsV2,
  type S3
} from '@aws-sdk/client-s3'
import { getSignedUrl } from '@aws-sdk/s3-request-presigner'
import { afterAll, beforeAll, expect, test } from 'vitest'
import { connect } from '../../../src/client/connect.ts'
import { contentOf, recount, toArray } from '../../support/files/workload.ts'
import { type Credentials, fails, S3Node, s3Client } from './s3-node.ts'

const node = new S3Node()
const Bucket = 'objects'
const Body = contentOf('body', 700_000)
let credentials: Credentials
let s3: S3

beforeAll(async () => {
  await node.start()
  credentials = await node.addKey()
  s3 = s3Client(node.endpoint, credentials)
  await s3.createBucket({ Bucket })
})
afterAll(() => node.sandbox[Symbol.asyncDispose]())

async function expectObject(Key: string, content: Uint8Array | string, Range?: string) {
  const read = await (await s3.getObject({ Bucket, Key, Range })).Body?.transformToByteArray()
  expect(hash('sha1', read as Uint8Array)).toBe(hash('sha1', content))
}

test('buckets are created, listed and deleted, and are folders of the file store', async () => {
  const own = { Bucket: 'temporary' }
  await fails(s3.putObject({ ...own, Key: 'a', Body }), 'NoSuchBucket')
  await fails(s3.createBucket({ Bucket: 'Not_Valid' }), 'InvalidBucketName')
  await s3Client(node.endpoint, credentials, { region: 'eu-west-1' }).createBucket(own)
  await s3.putObject({ ...own, Key: 'a', Body: 'one' })
  expect(await (await fetch(`${node.http}/v1/files/temporary/a`)).text()).toBe('one')
  await fetch(`${node.http}/v1/files/folder/a`, { method: 'PUT', body: 'two' })
  const names = (await s3.listBuckets()).Buckets?.map(({ Name }) => Name)
  expect(names).toEqual(['folder', 'objects', 'temporary'])
  await fails(s3.deleteBucket(own), 'BucketNotEmpty')
  await s3.deleteObject({ ...own, Key: 'a' })
  await s3.deleteBucket(own)
  await fails(s3.headBucket(own), 'NotFound')
})

test('an object keeps its headers, and honours ranges and conditions', async () => {
  const at = { Bucket, Key: 'headers' }
  const headers = { ContentType: 'a/b', CacheControl: 'max-age=9', Metadata: { by: 'Ada  L' } }
  const { ETag } = await s3.putObject({ ...at, ...headers, Body, IfNoneMatch: '*' })
  expect(ETag).toBe(`"${hash('md5', Body)}"`)
  expect(await s3.headObject(at)).toMatchObject({ ...headers, ETag, ContentLength: Body.length })
  await expectObject(at.Key, Body.subarray(262_000, 263_000), 'bytes=262000-262999')
  await fails(s3.getObject({ ...at, Range: 'bytes=700000-' }), 'InvalidRange')
  await fails(s3.getObject({ ...at, IfMatch: '"0"' }), 'PreconditionFailed')
  await fails(s3.putObject({ ...at, Body, IfNoneMatch: '*' }), 'PreconditionFailed')
  await fails(s3.getObject({ Bucket, Key: 'missing' }), 'NoSuchKey')
})

test.each(['CRC32', 'CRC32C', 'CRC64NVME', 'SHA1', 'SHA256'] as const)(
  'a stream with a trailing %s is verified',
  async (ChecksumAlgorithm) => {
    const at = { Bucket, Key: ChecksumAlgorithm }
    const stream = Readable.from([Body.subarray(0, 99_999), Body.subarray(99_999)])
    await s3.putObject({ ...at, ChecksumAlgorithm, Body: stream, ContentLength: Body.length })
    const field = `Checksum${ChecksumAlgorithm}` as const
    const head = await s3.headObject({ ...at, ChecksumMode: 'ENABLED' })
    expect(head.ContentEncoding).toBeUndefined()
    await fails(s3.putObject({ ...at, Body: Body.subarray(1), [field]: head[field] }), 'BadDigest')
    await expectObject(at.Key, Body)
  }
)

test('any key is stored, listed and deleted unchanged', async () => {
  const names = [' a+b ', '%2F%zz', '007', '<&>"\'', 'a//b', 'dir/', 'dir/x', 'q?#=*', '{t}ü😀']
  const keys = names.map((name) => `odd/${name}`)
  for (const Key of keys) await s3.putObject({ Bucket, Key, Body: Key })
  for (const key of keys) await expectObject(key, key)
  const list = async (Delimiter: string) => {
    const input = { Bucket, Prefix: 'odd/', Delimiter }
    const pages = await toArray(paginateListObjectsV2({ client: s3, pageSize: 1 }, input))
    return pages.map((page) => page.Contents?.[0]?.Key ?? page.CommonPrefixes?.[0]?.Prefix)
  }
  expect(await list('')).toEqual(keys)
  expect(await list('/')).toEqual(keys.toSpliced(4, 3, 'odd/a/', 'odd/dir/'))
  const page = await s3.listObjects({ Bucket, Prefix: 'odd/', Marker: keys[1], MaxKeys: 1 })
  expect(page).toMatchObject({ IsTruncated: true, Contents: [{ Key: 'odd/007' }] })
  const Objects = keys.map((Key) => ({ Key }))
  expect((await s3.deleteObjects({ Bucket, Delete: { Objects } })).Deleted).toEqual(Objects)
  expect((await s3.listObjectsV2({ Bucket, Prefix: 'odd/' })).KeyCount).toBe(0)
})

test('a multipart upload joins uploaded and copied parts', async () => {
  await s3.putObject({ Bucket, Key: 'source', Body: '0123456789' })
  const { UploadId } = await s3.createMultipartUpload({ Bucket, Key: 'parts' })
  const upload = { Bucket, Key: 'parts', UploadId }
  const source = { CopySource: `${Bucket}/source`, CopySourceRange: 'bytes=2-4' }
  await Promise.all([
    ...[1, 3, 10].map((PartNumber) => s3.uploadPart({ ...upload, PartNumber, Body })),
    s3.uploadPartCopy({ ...upload, PartNumber: 2, ...source })
  ])
  expect((await s3.listMultipartUploads({ Bucket })).Uploads).toMatchObject([{ UploadId }])
  const { Parts = [], IsTruncated } = await s3.listParts({ ...upload, MaxParts: 3 })
  expect(IsTruncated).toBe(true)
  const complete = (chosen: typeof Parts) =>
    s3.completeMultipartUpload({ ...upload, MultipartUpload: { Parts: chosen } })
  await fails(complete(Parts.toReversed()), 'InvalidPartOrder')
  await fails(complete([{ PartNumber: 1, ETag: '"0"' }]), 'InvalidPart')
  await fails(s3.abortMultipartUpload({ ...upload, Key: 'other' }), 'NoSuchUpload')
  await fails(s3.getObject({ Bucket, Key: 'parts' }), 'NoSuchKey')
  expect((await complete(Parts)).ETag).toMatch(/^"\w{32}-3"$/)
  await expectObject('parts', Buffer.concat([Body, Buffer.from('234'), Body]))
  await fails(s3.listParts(upload), 'NoSuchUpload')

  const read = (Key: string, PartNumber: number) => s3.getObject({ Bucket, Key, PartNumber })
  const second = await read('parts', 2)
  expect(second).toMatchObject({ PartsCount: 3, ContentRange: 'bytes 700000-700002/1400003' })
  expect(await second.Body?.transformToString()).toBe('234')
  expect(await (await read('source', 1)).Body?.transformToString()).toBe('0123456789')
  await fails(read('parts', 4), 'InvalidPartNumber')
})

test.each([
  ['CRC32', 'FULL_OBJECT'],
  ['CRC32C', 'FULL_OBJECT'],
  ['CRC64NVME', undefined],
  ['SHA256', undefined]
] as const)('the %s of a multipart object is verified', async (ChecksumAlgorithm, ChecksumType) => {
  const field = `Checksum${ChecksumAlgorithm}` as const
  const at = { Bucket, Key: `whole ${ChecksumAlgorithm}` }
  const whole = (await s3.putObject({ ...at, Body, ChecksumAlgorithm }))[field]
  const { UploadId } = await s3.createMultipartUpload({ ...at, ChecksumAlgorithm, ChecksumType })
  const upload = { ...at, UploadId }
  const CopySource = `${Bucket}/${at.Key}`
  await s3.uploadPartCopy({ ...upload, PartNumber: 1, CopySource, CopySourceRange: 'bytes=0-8' })
  await s3.uploadPart({ ...upload, PartNumber: 2, Body: Body.subarray(9) })
  const { Parts = [] } = await s3.listParts(upload)
  const complete = (input: object) =>
    s3.completeMultipartUpload({ ...upload, MultipartUpload: { Parts }, ...input })
  await fails(complete({ [field]: Parts[0]?.[field] }), 'BadDigest')
  await fails(complete({ MpuObjectSize: 9 }), 'InvalidRequest')
  await fails(complete({ ChecksumSHA1: hash('sha1', '', 'base64') }), 'InvalidRequest')
  await fails(
    complete({ MultipartUpload: { Parts: [{ ...Parts[0], [field]: whole }] } }),
    'InvalidPart'
  )

  const hashes = [Body.subarray(0, 9), Body.subarray(9)].map((part) =>
    hash('sha256', part, 'buffer')
  )
  const expected =
    ChecksumAlgorithm === 'SHA256'
      ? {
          [field]: `${hash('sha256', Buffer.concat(hashes), 'base64')}-2`,
          ChecksumType: 'COMPOSITE'
        }
      : { [field]: whole, ChecksumType: 'FULL_OBJECT' }
  expect(await complete({ ...expected, MpuObjectSize: Body.length })).toMatchObject(expected)
  expect(await s3.headObject({ ...at, ChecksumMode: 'ENABLED' })).toMatchObject(expected)
  await expectObject(at.Key, Body)
  await fails(s3.copyObject({ ...at, CopySource }), 'InvalidRequest')
  const copy = await s3.copyObject({ Bucket, Key: `copy of ${at.Key}`, CopySource })
  expect(copy.CopyObjectResult?.[field]).toBe(whole)
})

test('a refused upload is not asked for its body', async () => {
  const statusesOf = async (bucket: string) => {
    const url = await getSignedUrl(s3, new PutObjectCommand({ Bucket: bucket, Key: 'asked' }))
    const upload = request(url, { method: 'PUT', headers: { expect: '100-continue' } })
    upload.on('continue', () => upload.end('body'))
    const [response] = await once(upload, 'response')
    return { status: response.resume().statusCode, sentBody: upload.writableEnded }
  }
  expect(await statusesOf('missing')).toEqual({ status: 404, sentBody: false })
  expect(await statusesOf(Bucket)).toEqual({ status: 200, sentBody: true })
})

test('a copy outlives its source, and may replace the metadata', async () => {
  const [from, to] = [
    { Bucket, Key: 'ü 1' },
    { Bucket, Key: 'copy' }
  ]
  await s3.putObject({ ...from, Body, Metadata: { n: '1' } })
  const CopySource = encodeURIComponent(`${Bucket}/${from.Key}`)
  await fails(s3.copyObject({ ...to, CopySource, CopySourceIfMatch: '"0"' }), 'PreconditionFailed')
  await s3.copyObject({ ...to, CopySource })
  expect((await s3.headObject(to)).Metadata).toEqual({ n: '1' })
  await fails(
    s3.copyObject({ ...to, CopySource, MetadataDirective: 'x' as 'COPY' }),
    'InvalidArgument'
  )
  const replace = { MetadataDirective: 'REPLACE', Metadata: { n: '2' } } as const
  await s3.copyObject({ ...to, ...replace, CopySource: `${Bucket}/copy` })
  await s3.deleteObject(from)
  await node.keymesh('files collect --immediate')
  expect((await s3.headObject(to)).Metadata).toEqual({ n: '2' })
  await expectObject('copy', Body)
})

test('a presigned URL allows its own request until it expires, and no other', async () => {
  const at = { Bucket, Key: 'signed name' }
  const put = await getSignedUrl(s3, new PutObjectCommand({ ...at, Metadata: { a: 'b' } }))
  expect((await fetch(put, { method: 'PUT', body: 'hello' })).status).toBe(200)
  const command = new GetObjectCommand({
    ...at,
    ResponseContentDisposition: 'attachment; filename="日本"'
  })
  const get = await getSignedUrl(s3, command)
  const response = await fetch(get)
  expect(await response.text()).toBe('hello')
  const headers = {
    'content-disposition': Buffer.from('attachment; filename="日本"').toString('latin1'),
    'x-amz-meta-a': 'b'
  }
  expect(Object.fromEntries(response.headers)).toMatchObject(headers)
  const past = { signingDate: new Date(Date.now() - 61_000), expiresIn: 60 }
  const refused = await Promise.all([
    fetch(await getSignedUrl(s3, command, past)),
    fetch(get.replace('signed%20name', 'copy')),
    fetch(get.replace('Expires=900', 'Expires=9000')),
    fetch(get, { method: 'DELETE' }),
    fetch(get.replace(/\?.*/, '')),
    fetch(put, { method: 'PUT', headers: { 'x-amz-copy-source': `${Bucket}/copy` } })
  ])
  for (const { status } of refused) expect(status).toBe(403)
})

test('wrong signatures, altered bodies and unsupported features change nothing', async () => {
  const at = { Bucket, Key: 'kept', Body: 'lost' }
  await s3.putObject({ ...at, Body: 'kept' })
  const client = (change: object, config = {}) =>
    s3Client(node.endpoint, { ...credentials, ...change }, config)
  await fails(client({ secretAccessKey: 'x' }).putObject(at), 'SignatureDoesNotMatch')
  await fails(client({ accessKeyId: 'x' }).putObject(at), 'InvalidAccessKeyId')
  await fails(client({}, { systemClockOffset: -3_600_000 }).putObject(at), 'RequestTimeTooSkewed')
  const altering = client({})
  altering.middlewareStack.add(
    (next) => (args) => {
      Object.assign(args.request as object, { body: 'else' })
      return next(args)
    },
    { step: 'deserialize' }
  )
  await fails(altering.putObject(at), 'XAmzContentSHA256Mismatch')
  await fails(s3.putObject({ ...at, ContentMD5: hash('md5', '', 'base64') }), 'BadDigest')
  await fails(s3.putObject({ ...at, ServerSideEncryption: 'AES256' }), 'NotImplemented')
  await fails(s3.putObjectAcl({ ...at, ACL: 'private' }), 'NotImplemented')
  await fails(s3.deleteBucketTagging(at), 'NotImplemented')
  await expectObject('kept', 'kept')
})

test('no chunk is left over', async () => {
  await node.keymesh('files collect --immediate')
  await using kv = await connect({ seeds: node.seed, timeout: 30_000 })
  await recount(kv)
})
