import { createHmac, hash } from 'node:crypto'
import { Agent } from 'node:http'
import type { LookupFunction } from 'node:net'
import { S3 } from '@aws-sdk/client-s3'
import { afterAll, beforeAll, expect, test } from 'vitest'
import { contentOf } from '../../support/files/workload.ts'
import { type Credentials, fails, S3Node, s3Client } from './s3-node.ts'

// Host names, conditions, listings, forms and version 2 URLs.

const node = new S3Node()
const Bucket = 'photos'
let credentials: Credentials
let s3: S3

beforeAll(async () => {
  node.environment.KEYMESH_S3_DOMAIN = 'S3.example.test'
  await node.start()
  credentials = await node.addKey()
  s3 = s3Client(node.endpoint, credentials)
  await s3.createBucket({ Bucket })
})
afterAll(() => node.sandbox[Symbol.asyncDispose]())

const read = async (Key: string, bucket = Bucket) =>
  await (await s3.getObject({ Bucket: bucket, Key })).Body?.transformToString()

/** A client for which every host name leads to the node. */
function clientAt(host: string, forcePathStyle: boolean): S3 {
  const lookup: LookupFunction = (_name, { all }, done) =>
    all ? done(null, [{ address: '127.0.0.1', family: 4 }]) : done(null, '127.0.0.1', 4)
  const endpoint = `http://${host}:${new URL(node.endpoint).port}`
  const requestHandler = { httpAgent: new Agent({ lookup }) }
  return new S3({ endpoint, credentials, forcePathStyle, requestHandler, maxAttempts: 1 })
}

test('a bucket in the host name never reaches another bucket', async () => {
  await s3.createBucket({ Bucket: 'uploads' })
  await s3.putObject({ Bucket: 'uploads', Key: 'a', Body: 'kept' })
  const at = { Bucket: 'our.own', Key: 'uploads/a' }
  const known = clientAt('s3.example.test', false)
  await known.createBucket(at)
  await known.putObject({ ...at, Body: 'hosted' })
  expect(await read(at.Key, at.Bucket)).toBe('hosted')
  await known.deleteObject(at)
  expect((await known.listObjectsV2(at)).KeyCount).toBe(0)

  await fetch(`${node.http}/v1/files/folder/a`, { method: 'PUT', body: 'x' })
  const unknown = clientAt('store.other.test', false)
  for (const name of [at.Bucket, 'folder']) {
    await expect(unknown.deleteObject({ ...at, Bucket: name })).rejects.toThrow(/--s3-domain/)
    await fails(unknown.listObjects({ Bucket: name }), 'InvalidRequest')
  }
  for (const host of ['store.other.test', 'uploads.other.test', 's3.example.test']) {
    const object = await clientAt(host, true).getObject({ Bucket: 'uploads', Key: 'a' })
    expect(await object.Body?.transformToString()).toBe('kept')
  }
})

test('a condition or header is honoured or refused, never ignored', async () => {
  const at = { Bucket, Key: 'kept' }
  await s3.putObject({ ...at, Body: 'kept', StorageClass: 'STANDARD_IA', ACL: 'private' })
  const put = (input: object) => s3.putObject({ ...at, Body: 'lost', ...input })
  const withHeader = (name: string, value: string) => {
    const client = s3Client(node.endpoint, credentials)
    client.middlewareStack.add(
      (next) => (args) => {
        Object.assign((args.request as { headers: object }).headers, { [name]: value })
        return next(args)
      },
      { step: 'build' }
    )
    return client
  }
  await fails(put({ WebsiteRedirectLocation: '/a' }), 'NotImplemented')
  await fails(put({ StorageClass: 'DEEP_ARCHIVE' }), 'NotImplemented')
  await fails(put({ ExpectedBucketOwner: '123456789012' }), 'AccessDenied')
  await fails(withHeader('x-amz-future', '1').deleteObject(at), 'NotImplemented')
  await fails(withHeader('if-unmodified-since', 'never').deleteObject(at), 'InvalidArgument')
  const many = (object: object, client = s3) =>
    client.deleteObjects({ Bucket, Delete: { Objects: [{ Key: at.Key, ...object }] } })
  await fails(many({}, withHeader('if-match', '"0"')), 'NotImplemented')
  for (const condition of [{ Size: 5 }, { LastModifiedTime: new Date(0) }, { ETag: '"0"' }]) {
    expect((await many(condition)).Errors).toMatchObject([{ Code: 'PreconditionFailed' }])
  }
  await fails(s3.deleteObject({ ...at, IfMatchSize: 0 }), 'PreconditionFailed')
  expect(await read(at.Key)).toBe('kept')
  const { LastModified } = await withHeader('expect', 'nothing').headObject(at)
  expect((await many({ Size: 4, LastModifiedTime: LastModified })).Deleted).toHaveLength(1)
  await fails(read(at.Key), 'NoSuchKey')
})

test('If-Match on a missing object gets NoSuchKey, unless it deletes', async () => {
  const at = { Bucket, Key: 'missing', IfMatch: '"0"' }
  await s3.putObject({ Bucket, Key: 'source', Body: 'x' })
  await fails(s3.putObject({ ...at, Body: 'x' }), 'NoSuchKey')
  await fails(s3.copyObject({ ...at, CopySource: `${Bucket}/source` }), 'NoSuchKey')
  await fails(s3.deleteObject(at), 'PreconditionFailed')
  const Delete = { Objects: [{ Key: at.Key, ETag: at.IfMatch }] }
  const { Errors } = await s3.deleteObjects({ Bucket, Delete })
  expect(Errors).toMatchObject([{ Code: 'PreconditionFailed' }])
})

test('a repeated completion succeeds only for the same object', async () => {
  const at = { Bucket, Key: 'parts' }
  const { UploadId } = await s3.createMultipartUpload({ ...at, ChecksumAlgorithm: 'SHA256' })
  const upload = { ...at, UploadId, ChecksumAlgorithm: 'SHA256' } as const
  const bodies = ['one', '', 'three', 'three']
  for (const [i, Body] of bodies.entries())
    await s3.uploadPart({ ...upload, PartNumber: i + 1, Body })
  const { Parts: all = [] } = await s3.listParts(upload)
  const complete = (Parts: typeof all, input = {}) =>
    s3.completeMultipartUpload({ ...upload, MultipartUpload: { Parts }, ...input })
  const chosen = all.slice(0, 3)
  const { ETag } = await complete(chosen, { IfNoneMatch: '*' })
  expect((await complete(chosen, { IfNoneMatch: '*' })).ETag).toBe(ETag)
  await fails(complete(all), 'NoSuchUpload')
  await fails(complete(all.toSpliced(2, 1)), 'NoSuchUpload')
  await fails(complete(chosen, { MpuObjectSize: 9 }), 'InvalidRequest')
  await fails(complete(chosen, { ChecksumSHA256: all[0]?.ChecksumSHA256 }), 'BadDigest')

  const last = { PartNumber: 2, Size: 5, ChecksumSHA256: hash('sha256', 'three', 'base64') }
  const page = { ...at, PartNumberMarker: '1' }
  const attributes = await s3.getObjectAttributes({ ...page, ObjectAttributes: ['ObjectParts'] })
  expect(attributes.ObjectParts).toMatchObject({ IsTruncated: false, Parts: [last] })
  expect(attributes.ObjectSize).toBeUndefined()
  const part = await s3.getObject({ ...at, PartNumber: 2, ChecksumMode: 'ENABLED' })
  expect(part.ChecksumSHA256).toBe(last.ChecksumSHA256)
  expect(await part.Body?.transformToString()).toBe('three')
})

test('a 304 has no checksum', async () => {
  const at = { Bucket, Key: 'cached', ChecksumMode: 'ENABLED' } as const
  const { ETag } = await s3.putObject({ ...at, Body: 'x' })
  for (const condition of [{ IfNoneMatch: ETag }, { IfModifiedSince: new Date(4e12) }]) {
    const { $response } = await s3.getObject({ ...at, ...condition }).catch((error) => error)
    expect($response.statusCode).toBe(304)
    expect(Object.keys($response.headers).join()).not.toContain('checksum')
  }
})

test('a client that sends NextMarker back without decoding it lists every object', async () => {
  const keys = ['list/a ü1', 'list/a ü2', 'list/a ü3']
  for (const Key of keys) await s3.putObject({ Bucket, Key, Body: 'x' })
  const query = { Bucket, Prefix: 'list/', MaxKeys: 2, EncodingType: 'url' } as const
  expect((await s3.listObjects(query)).NextMarker).toBeUndefined()
  const { NextMarker: Marker } = await s3.listObjects({ ...query, Delimiter: '/' })
  expect((await s3.listObjects({ ...query, Delimiter: '/', Marker })).Contents).toHaveLength(1)

  const versions = { Bucket, Prefix: 'list/', MaxKeys: 2 }
  const first = await s3.listObjectVersions(versions)
  const markers = { KeyMarker: first.NextKeyMarker, VersionIdMarker: first.NextVersionIdMarker }
  const second = await s3.listObjectVersions({ ...versions, ...markers })
  expect([first, second].flatMap((page) => page.Versions)).toMatchObject(
    keys.map((Key) => ({ Key, VersionId: 'null', IsLatest: true }))
  )
})

test('settings that cannot be changed can be read', async () => {
  await s3.putObject({ Bucket, Key: 'private', Body: 'x' })
  expect((await s3.getObjectAcl({ Bucket, Key: 'private' })).Grants).toMatchObject([
    { Grantee: { ID: 'keymesh', Type: 'CanonicalUser' }, Permission: 'FULL_CONTROL' }
  ])
  expect((await s3.getBucketCors({ Bucket })).CORSRules?.[0]?.AllowedMethods).toContain('POST')
  await fails(s3.getBucketPolicy({ Bucket }), 'NoSuchBucketPolicy')
  await fails(s3.getBucketPolicy({ Bucket: 'absent' }), 'NoSuchBucket')
  await fails(s3.getObjectAcl({ Bucket, Key: 'absent' }), 'NoSuchKey')
})

const signV2 = (text: string): string =>
  createHmac('sha1', credentials.secretAccessKey).update(text).digest('base64')

function signForm(version: number, fields: Record<string, string>, extra: readonly unknown[] = []) {
  const date = new Date().toISOString().replace(/[-:]|\.\d+/g, '')
  const scope = [date.slice(0, 8), 'us-east-1', 's3', 'aws4_request']
  const v4 = {
    'x-amz-algorithm': 'AWS4-HMAC-SHA256',
    'x-amz-credential': [credentials.accessKeyId, ...scope].join('/'),
    'x-amz-date': date
  }
  const fixed = { ...fields, ...(version === 4 && v4) }
  const conditions = [{ bucket: Bucket, ...fixed }, ['starts-with', '$key', 'forms/'], ...extra]
  const document = JSON.stringify({ expiration: new Date(Date.now() + 600_000), conditions })
  const policy = Buffer.from(document).toString('base64')
  const all = { ...fixed, key: `forms/\${filename}`, policy }
  if (version === 2)
    return { ...all, AWSAccessKeyId: credentials.accessKeyId, signature: signV2(policy) }
  const signature = [...scope, policy].reduce(
    (key, text) => createHmac('sha256', key).update(text).digest(),
    Buffer.from(`AWS4${credentials.secretAccessKey}`)
  )
  return { ...all, 'x-amz-signature': signature.toString('hex') }
}

async function post(fields: object, content: Uint8Array | string, encoding?: BufferEncoding) {
  const form = new FormData()
  for (const [name, value] of Object.entries(fields)) form.append(name, value)
  form.append('file', new Blob([Buffer.from(content)]), 'ü $&.txt')
  const encoded = new Response(form)
  const body = encoding ? Buffer.from(await encoded.text(), encoding) : await encoded.arrayBuffer()
  const { headers } = encoded
  return await fetch(`${node.endpoint}/${Bucket}`, {
    method: 'POST',
    headers,
    body,
    redirect: 'manual'
  })
}

test.each([2, 4])('a form of version %i uploads only what its policy allows', async (version) => {
  const at = { Bucket, Key: 'forms/ü $&.txt' }
  const content = contentOf('form', 700_000)
  const fields = { 'Content-Type': 'a/b', 'x-amz-meta-by': 'Ada', success_action_status: '201' }
  const form = signForm(version, fields, [['content-length-range', 2, content.length]])
  const created = await post(form, content)
  expect(created.status).toBe(201)
  expect(await created.text()).toContain('<Key>forms/ü $&amp;.txt</Key>')

  const refusals = [
    ['EntityTooSmall', form, 'x'],
    ['EntityTooLarge', form, contentOf('form', content.length + 1)],
    ['AccessDenied', { ...form, key: 'elsewhere' }, 'xx'],
    ['AccessDenied', { ...form, 'Cache-Control': 'public' }, 'xx'],
    ['AccessDenied', { key: at.Key }, 'xx'],
    ['SignatureDoesNotMatch', { ...form, policy: signForm(version, {}).policy }, 'xx'],
    ['NotImplemented', signForm(version, { acl: 'public-read' }), 'xx'],
    ['InvalidArgument', signForm(version, { 'Cache-Control': 'a\r\nb: c' }), 'xx']
  ] as const
  for (const [code, changed, file] of refusals) {
    expect(await (await post(changed, file)).text()).toContain(`<Code>${code}<`)
  }
  const ETag = `"${hash('md5', content)}"`
  expect(await s3.headObject(at)).toMatchObject({
    ETag,
    ContentType: 'a/b',
    Metadata: { by: 'Ada' }
  })

  const redirect = { success_action_redirect: `${node.http}/done?a=1` }
  const { status, headers } = await post(signForm(version, redirect), '')
  expect(status).toBe(303)
  const query = Object.fromEntries(new URL(headers.get('location') ?? '').searchParams)
  expect(query).toEqual({ a: '1', bucket: Bucket, key: at.Key, etag: `"${hash('md5', '')}"` })
})

test('a form sets tags, and its key must be UTF-8', async () => {
  const tagging =
    '<Tagging><TagSet><Tag><Key>ü +</Key><Value>&amp;=</Value></Tag></TagSet></Tagging>'
  expect((await post(signForm(4, { tagging }), 'x')).status).toBe(204)
  const { TagSet } = await s3.getObjectTagging({ Bucket, Key: 'forms/ü $&.txt' })
  expect(TagSet).toEqual([{ Key: 'ü +', Value: '&=' }])
  expect(await (await post(signForm(4, { tagging: 'a=b' }), 'x')).text()).toContain('MalformedXML')

  const form = signForm(4, {})
  expect(await (await post(form, 'x', 'latin1')).text()).toContain('the key is not valid UTF-8')
  expect((await post({ ...form, key: 'forms/fixed' }, 'x', 'latin1')).status).toBe(204)
})

test('the file name stays text in a tag of a form, and must be UTF-8 there', async () => {
  const tagsWith = (value: string) => ({
    tagging: `<Tagging><TagSet><Tag><Key>name</Key><Value>${value}</Value></Tag></TagSet></Tagging>`
  })
  const formFor = (name: string) => ({
    ...signForm(4, tagsWith(name)),
    ...tagsWith(`\${filename}`),
    key: 'forms/named'
  })
  expect((await post(formFor('ü $&.txt'), 'x')).status).toBe(204)
  const { TagSet } = await s3.getObjectTagging({ Bucket, Key: 'forms/named' })
  expect(TagSet).toEqual([{ Key: 'name', Value: 'ü $&.txt' }])
  const refusal = await post(formFor('\ufffd $&.txt'), 'x', 'latin1')
  expect(await refusal.text()).toContain('a tag is not valid UTF-8')
})

test('a version 2 URL allows its own request until it expires, and no other', async () => {
  const path = `/${Bucket}/old%20link`
  const urlOf = (head: string, headers = '', seconds = 600) => {
    const Expires = String(Math.floor(Date.now() / 1_000) + seconds)
    const Signature = signV2(`${head}\n${Expires}\n${headers}${path}`)
    const query = new URLSearchParams({
      AWSAccessKeyId: credentials.accessKeyId,
      Expires,
      Signature
    })
    return `${node.endpoint}${path}?${query}`
  }
  const put = urlOf('PUT\n\na/b', 'x-amz-meta-a:1\nx-amz-meta-b:2\n')
  const upload = { method: 'PUT', body: 'hello', headers: { 'content-type': 'a/b' } }
  const withMetadata = `${put}&x-amz-meta-a=1&x-amz-meta-b=2`
  expect((await fetch(withMetadata, upload)).status).toBe(200)
  const get = urlOf('GET\n\n')
  const response = await fetch(get)
  expect([await response.text(), response.headers.get('x-amz-meta-b')]).toEqual(['hello', '2'])
  const refused = await Promise.all([
    fetch(urlOf('GET\n\n', '', -2)),
    fetch(get.replace('old%20link', 'source')),
    fetch(get.replace('Expires=', 'Expires=1')),
    fetch(get, { method: 'DELETE' }),
    fetch(`${withMetadata}&tagging`, upload),
    fetch(`${get}&response-content-type=text/html`),
    fetch(withMetadata, { ...upload, headers: { 'content-type': 'text/html' } }),
    fetch(`${withMetadata}&x-amz-copy-source=${Bucket}/source`, upload)
  ])
  for (const { status } of refused) expect(status).toBe(403)
  expect((await fetch(`${put}&x-amz-meta-a=1%0Ax-amz-meta-b:2`, upload)).status).toBe(400)
})
