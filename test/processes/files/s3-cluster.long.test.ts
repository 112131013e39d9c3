import { execFile } from 'node:child_process'
import { mkdirSync, rmSync, utimesSync, writeFileSync } from 'node:fs'
import { dirname, join } from 'node:path'
import process from 'node:process'
import { promisify } from 'node:util'
import { GetObjectCommand, type ListMultipartUploadsRequest, type S3 } from '@aws-sdk/client-s3'
import { getSignedUrl } from '@aws-sdk/s3-request-presigner'
import { afterAll, beforeAll, expect, test } from 'vitest'
import { contentOf, toArray } from '../../support/files/workload.ts'
import { NodeSandbox } from '../../support/processes/harness.ts'
import { AWS_ISOLATION, fails, startS3Cluster } from './s3-node.ts'

// Names, times, uploads, tags and `aws s3 sync` on four nodes, as behind a load balancer.

interface HttpRequest {
  query: Record<string, string>
  body: unknown
}

const NODES = 4
const Bucket = 'documents'
const sandbox = new NodeSandbox()
const clients: S3[] = []
let servers: Awaited<ReturnType<typeof startS3Cluster>>
let turn = 0

const nextNode = (): number => turn++ % NODES
const s3 = (): S3 => clients[nextNode()] as S3
const read = async (Key: string, client = s3()) =>
  await (await client.getObject({ Bucket, Key })).Body?.transformToString()

beforeAll(async () => {
  servers = await startS3Cluster(sandbox, { nodes: NODES, partitions: 16 })
  for (let i = 0; i < NODES; i++) clients.push(await servers.clientOf(i))
  await s3().createBucket({ Bucket })
})
afterAll(() => sandbox[Symbol.asyncDispose]())

/** A client that changes each request before it computes lengths, checksums and the signature. */
async function changing(change: (request: HttpRequest) => void): Promise<S3> {
  const client = await servers.clientOf(nextNode())
  client.middlewareStack.add(
    (next) => (args) => {
      change(args.request as HttpRequest)
      return next(args)
    },
    { step: 'build', priority: 'high' }
  )
  return client
}

test('a copy reads the object that its source names, in any encoding', async () => {
  const sources = {
    'a+b': 'a b',
    'a%20b': 'a b',
    'a%2Bb': 'a+b',
    'a%252Bb': 'a%2Bb',
    '%C3%BC+%2B': 'ü +',
    'a+b?versionId=null': 'a b',
    'a+b%3FversionId%3Dnull': 'a b?versionId=null'
  }
  for (const Key of Object.values(sources)) await s3().putObject({ Bucket, Key, Body: Key })
  const at = { Bucket, Key: 'copy' }
  const { UploadId } = await s3().createMultipartUpload(at)
  for (const [encoded, key] of Object.entries(sources)) {
    const copy = await s3().copyObject({ ...at, CopySource: `${Bucket}%2F${encoded}` })
    expect(await read(at.Key)).toBe(key)
    const part = { ...at, UploadId, PartNumber: 1, CopySource: `/${Bucket}/${encoded}` }
    expect((await s3().uploadPartCopy(part)).CopyPartResult?.ETag).toBe(copy.CopyObjectResult?.ETag)
  }
})

test('a plus sign in a path means what the client has signed', async () => {
  const keys = ['c d', 'c+d']
  for (const Key of keys) await s3().putObject({ Bucket, Key, Body: Key })
  for (const Key of keys) {
    const url = await getSignedUrl(s3(), new GetObjectCommand({ Bucket, Key }))
    expect(await (await fetch(url.replace(/c%2[0B]d/, 'c+d'))).text()).toBe(Key)
  }
})

test('a delete of many objects never reaches one with a similar name', async () => {
  const [kept, deleted] = [
    ['e\ufffd', 'e\n', 'e', 'e f'],
    ['e\r', ' e ', 'e+f', 'e%20f']
  ]
  for (const Key of [...kept, ...deleted]) await s3().putObject({ Bucket, Key, Body: Key })
  const inLatin1 = await changing((request) => {
    request.body = Buffer.from(String(request.body), 'latin1')
  })
  await fails(
    inLatin1.deleteObjects({ Bucket, Delete: { Objects: [{ Key: 'eü' }] } }),
    'InvalidArgument'
  )
  await s3().deleteObjects({ Bucket, Delete: { Objects: deleted.map((Key) => ({ Key })) } })
  for (const key of kept) expect(await read(key)).toBe(key)
  for (const key of deleted) await fails(read(key), 'NoSuchKey')
})

test('an object has the same time in every reply', async () => {
  const [at, range] = [
    { Bucket, Key: 'time' },
    { Bucket, Prefix: 'time' }
  ]
  await s3().putObject({ Bucket, Key: 'source', Body: 'x' })
  const replies = [
    (await s3().copyObject({ ...at, CopySource: `${Bucket}/source` })).CopyObjectResult,
    (await s3().listObjects(range)).Contents?.[0],
    (await s3().listObjectsV2(range)).Contents?.[0],
    (await s3().listObjectVersions(range)).Versions?.[0],
    await s3().getObjectAttributes({ ...at, ObjectAttributes: ['ETag'] })
  ]
  const { LastModified } = await s3().headObject(at)
  for (const reply of replies) expect(reply?.LastModified).toEqual(LastModified)
})

test("a program's own query parameters are allowed, unlike unsupported operations", async () => {
  const at = { Bucket, Key: 'query' }
  const withQuery = (added: object) => changing(({ query }) => Object.assign(query, added))
  await (await withQuery({ v: '3' })).putObject({ ...at, Body: 'kept' })
  for (const query of [{ retention: 'x' }, { future: '' }, { uploadid: '1' }, { versionid: '1' }]) {
    const client = await withQuery(query)
    await fails(client.putObject({ ...at, Body: 'lost' }), 'NotImplemented')
    await fails(client.deleteObject(at), 'NotImplemented')
  }
  for (const query of [{ v: '3' }, { 1700000000: '' }, { download: '', utm_source: 'ü +' }]) {
    const client = await withQuery(query)
    expect(await read(at.Key, client)).toBe('kept')
    expect((await client.headObject(at)).ContentLength).toBe(4)
    expect((await client.listObjectsV2({ Bucket, Prefix: at.Key })).KeyCount).toBe(1)
  }
  await fails(s3().getObjectLegalHold(at), 'NotImplemented')
})

test('a request for encryption is told what to do', async () => {
  const [at, advice] = [{ Bucket, Key: 'secret' }, 'turn it off in the client']
  await expect(
    s3().putObject({ ...at, Body: 'x', ServerSideEncryption: 'AES256' })
  ).rejects.toThrow(advice)
  await expect(s3().createMultipartUpload({ ...at, BucketKeyEnabled: true })).rejects.toThrow(
    advice
  )
  const setting = { Bucket, ServerSideEncryptionConfiguration: { Rules: [] } }
  await expect(s3().putBucketEncryption(setting)).rejects.toThrow(advice)
})

/** Yields the ids and folders of each page. */
async function* uploadPages(query: Partial<ListMultipartUploadsRequest>) {
  for (let markers: object | undefined = {}; markers !== undefined;) {
    const request: ListMultipartUploadsRequest = { ...query, ...markers, Bucket }
    const { Uploads = [], CommonPrefixes = [], ...page } = await s3().listMultipartUploads(request)
    yield [
      ...Uploads.map(({ UploadId }) => UploadId),
      ...CommonPrefixes.map(({ Prefix }) => Prefix)
    ]
    const next = { KeyMarker: page.NextKeyMarker, UploadIdMarker: page.NextUploadIdMarker }
    markers = page.IsTruncated ? next : undefined
  }
}

test('uploads are listed by key and start time, in folders and pages', async () => {
  const create = async (Key: string) => (await s3().createMultipartUpload({ Bucket, Key })).UploadId
  const ids: unknown[] = []
  for (let i = 0; i < 8; i++) ids.push(await create('up/b'))
  for (const key of ['up/c/1', 'up/a/1', 'up/a/2/3', 'up/a/1']) await create(key)
  const query = { Prefix: 'up/', Delimiter: '/' }
  expect(await toArray(uploadPages(query))).toEqual([[...ids, 'up/a/', 'up/c/']])
  expect(await toArray(uploadPages({ Delimiter: 'p/', KeyMarker: 'u' }))).toEqual([['up/']])
  const listed: unknown[] = []
  for await (const [entry] of uploadPages({ ...query, MaxUploads: 1 })) {
    listed.push(entry)
    if (ids.includes(entry))
      await s3().abortMultipartUpload({ Bucket, Key: 'up/b', UploadId: entry })
  }
  expect(listed).toEqual(['up/a/', ...ids, 'up/c/'])
})

const tagsOf = async (Key: string) =>
  (await s3().getObjectTagging({ Bucket, Key })).TagSet?.map((tag) => `${tag.Key}:${tag.Value}`)

test('uploads and copies set tags', async () => {
  const [Tagging, tags] = ['b=%C3%BC+%2B&__proto__', ['__proto__:', 'b:ü +']]
  await s3().putObject({ Bucket, Key: 'tagged', Body: 'x', Tagging })
  expect((await s3().headObject({ Bucket, Key: 'tagged' })).TagCount).toBe(2)
  const at = { Bucket, Key: 'target' }
  const copy = { ...at, CopySource: `${Bucket}/tagged` }
  await s3().copyObject({ ...copy, MetadataDirective: 'REPLACE' })
  expect(await tagsOf(at.Key)).toEqual(tags)
  await s3().copyObject({ ...copy, TaggingDirective: 'REPLACE', Tagging: 'c=1' })
  expect(await tagsOf(at.Key)).toEqual(['c:1'])
  const { UploadId } = await s3().createMultipartUpload({ ...at, Tagging })
  const { ETag } = await s3().uploadPart({ ...at, UploadId, PartNumber: 1, Body: 'x' })
  const MultipartUpload = { Parts: [{ PartNumber: 1, ETag }] }
  await s3().completeMultipartUpload({ ...at, UploadId, MultipartUpload })
  expect(await tagsOf(at.Key)).toEqual(tags)
  await s3().putObject({ ...at, Body: 'x' })
  expect(await tagsOf(at.Key)).toEqual([])
})

test('tags change without their object, and invalid ones change nothing', async () => {
  const [at, Body] = [{ Bucket, Key: 'retagged' }, 'x'.repeat(9_000)]
  const set = () =>
    s3().putObjectTagging({ ...at, Tagging: { TagSet: [{ Key: 'a', Value: '<' }] } })
  const listed = async () => (await s3().listObjects({ Bucket, Prefix: at.Key })).Contents
  await fails(set(), 'NoSuchKey')
  await fails(s3().deleteObjectTagging({ ...at, Bucket: 'absent' }), 'NoSuchBucket')
  await s3().putObject({ ...at, Body, Tagging: 'b=1' })
  const before = await listed()
  await set()
  const tooLong = [[...'abcdefghijk'].join('&'), 'k'.repeat(129), `k=${'v'.repeat(257)}`]
  for (const Tagging of [...tooLong, 'a&b&a', '=1', 'a=%00']) {
    await fails(s3().putObject({ ...at, Body: 'lost', Tagging }), 'InvalidTag')
  }
  await fails(s3().putObject({ ...at, Body: 'lost', Tagging: 'a=%FC' }), 'InvalidURI')
  expect(await tagsOf(at.Key)).toEqual(['a:<'])
  await s3().deleteObjectTagging(at)
  await servers.cluster.run('files', 'collect', '--immediate')
  expect([await tagsOf(at.Key), await listed(), await read(at.Key)]).toEqual([[], before, Body])
})

/** Returns the lines of the program's output. */
async function run(line: string): Promise<string[]> {
  const [program = '', ...args] = line.split(' ')
  const env = {
    ...AWS_ISOLATION,
    PATH: process.env.PATH,
    HOME: sandbox.directory,
    AWS_ACCESS_KEY_ID: servers.credentials.accessKeyId,
    AWS_SECRET_ACCESS_KEY: servers.credentials.secretAccessKey
  }
  const { stdout } = await promisify(execFile)(program, args, { env, cwd: sandbox.directory })
  return stdout.split('\n').filter(Boolean)
}

test('aws s3 sync transfers only what has changed, also with a node down', async () => {
  const aws = async (node: number, line: string) =>
    await run(`aws --endpoint-url ${await servers.endpointOf(node)} --region us-east-1 s3 ${line}`)
  const sync = (node: number, from: string, to: string) =>
    aws(node, `sync --exact-timestamps --delete --no-progress --page-size 50 ${from} ${to}`)
  const write = (name: string, size: number): void => {
    const path = join(sandbox.directory, 'tree', name)
    mkdirSync(dirname(path), { recursive: true })
    writeFileSync(path, contentOf(name, size))
    // A file from the second of its upload would count as newer than its object.
    utimesSync(path, 1e9, 1e9)
  }
  const [first, second] = [`s3://${Bucket}/first/`, `s3://${Bucket}/second/`]
  write('large +', 9_000_000)
  for (let i = 0; i < 70; i++) write(`a b/${i}`, 100 * i)
  for (const folder of ['a+b', 'a%20b', 'ü &=?']) write(`${folder}/1`, 100)
  expect(await sync(0, 'tree', first)).toHaveLength(74)
  expect(await sync(1, first, second)).toHaveLength(74)
  expect(await sync(2, second, 'back')).toHaveLength(74)
  expect(await sync(3, second, 'back')).toEqual([])

  await servers.cluster.kill(0)
  write('a+b/1', 200)
  rmSync(join(sandbox.directory, 'tree', 'a b', '1'))
  expect(await sync(1, 'tree', second)).toHaveLength(2)
  expect(await sync(2, second, 'back')).toHaveLength(2)
  expect(await aws(3, `ls ${second}`)).toHaveLength(5)
  await run('diff -r tree back')
}, 240_000)
