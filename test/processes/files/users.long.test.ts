import { once } from 'node:events'
import { readFileSync, writeFileSync } from 'node:fs'
import { request } from 'node:https'
import { afterAll, beforeAll, expect, test } from 'vitest'
import { freePorts } from '../../../cluster/ports.ts'
import { connect } from '../../../src/client/connect.ts'
import { openFiles } from '../../../src/layers/files/files.ts'
import { contentOf } from '../../support/files/workload.ts'
import { createCertificate } from '../../support/transport/certificates.ts'
import { type Credentials, S3Node, s3Client } from './s3-node.ts'

// Permissions, TLS and the audit log, through each interface to files.

const node = new S3Node()
const { cert: ca, certFile, keyFile } = createCertificate(node.sandbox.directory, 'node')
const object = { Bucket: 'bucket', Key: 'a', Body: contentOf('a', 300_000) }
const tokens = { root: '', writer: '', reader: '' }
let seeds = ''
let keyWithoutUser: Credentials

const s3 = (key: Credentials) =>
  s3Client(node.endpoint, key, { requestHandler: { httpsAgent: { ca } } })
const keyOf = (user: string, prefix = 'team/') => node.addKey(`--user ${user} --prefix ${prefix}`)
const fails = (call: Promise<unknown>, name: string) => expect(call).rejects.toMatchObject({ name })

function statusOf(token: string, method: string, path: string): Promise<number | undefined> {
  return new Promise((resolve, reject) => {
    const options = { method, ca, headers: { authorization: `Bearer ${token}` } }
    request(`${node.http}/v1/files/${path}`, options, (r) => resolve(r.resume().statusCode))
      .on('error', reject)
      .end()
  })
}

beforeAll(async () => {
  seeds = `127.0.0.1:${await freePorts(1)}`
  const audit = ['--audit', node.path('audit.log'), '--audit-writes']
  await node.start('--client-listen', seeds, '--tls-cert', certFile, '--tls-key', keyFile, ...audit)
  keyWithoutUser = await node.addKey()
  await node.keymesh('role add root --admin')
  await node.keymesh('role add writer --read team/ --write team/')
  await node.keymesh('role add reader --read team/')
  for (const name of ['root', 'writer', 'reader'] as const) {
    tokens[name] = await node.keymesh(`user add ${name} --role ${name}`)
  }
  await node.keymesh('auth enable')
  Object.assign(node.environment, { KEYMESH_SEED: seeds, KEYMESH_TOKEN: tokens.root })
})
afterAll(() => node.sandbox[Symbol.asyncDispose]())

test('an upload beyond the rate is completed, and the next request must slow down', async () => {
  await node.keymesh('role add slow --read slow/ --write slow/')
  await node.keymesh('user add slow --role slow')
  const client = s3(await keyOf('slow', 'slow/'))
  await client.createBucket({ Bucket: 'bucket' })
  await node.keymesh('role set slow --read slow/ --write slow/ --rate 1')
  await client.putObject({ ...object, Body: contentOf('a', 2_000_000) })
  await fails(client.putObject(object), 'SlowDown')
  await node.keymesh('role set slow --read slow/ --write slow/')
  expect(await client.headObject(object)).toMatchObject({ ContentLength: 2_000_000 })
})

test('a role on a prefix admits to that store only', async () => {
  await using writer = await connect({ seeds, token: tokens.writer, timeout: 30_000 })
  await using reader = await connect({ seeds, token: tokens.reader, timeout: 30_000 })
  await expect(openFiles(writer)).rejects.toMatchObject({ code: 'forbidden' })
  const files = await openFiles(reader, { prefix: 'team/' })
  await (await openFiles(writer, { prefix: 'team/' })).write('bucket/a', object.Body)
  expect((await (await files.open('bucket/a'))?.bytes())?.length).toBe(300_000)
  await expect(files.delete('bucket/a')).rejects.toMatchObject({ code: 'forbidden' })

  expect(await statusOf(tokens.root, 'PUT', 'b')).toBe(200)
  for (const path of ['b', '']) expect(await statusOf(tokens.writer, 'GET', path)).toBe(403)
  expect(await statusOf(tokens.writer, 'PUT', 'b?prefix=team/')).toBe(200)
  expect(await statusOf(tokens.reader, 'GET', 'b?prefix=team/')).toBe(200)
  for (const method of ['PUT', 'DELETE']) {
    expect(await statusOf(tokens.reader, method, 'b?prefix=team/')).toBe(403)
  }
})

test('an access key has the permissions of its user, and is audited', async () => {
  const [writer, reader] = [await keyOf('writer'), await keyOf('reader')]
  await Promise.all(Array.from({ length: 8 }, () => s3(writer).putObject(object)))
  expect((await s3(reader).headObject(object)).ContentLength).toBe(300_000)
  await fails(s3(reader).putObject(object), 'AccessDenied')
  await fails(s3(await keyOf('writer', 'files/')).listBuckets(), 'AccessDenied')
  await fails(s3(keyWithoutUser).listBuckets(), 'AccessDenied')
  const audit = () => readFileSync(node.path('audit.log'), 'utf8')
  await expect.poll(audit).toMatch(/"login".*"s3".*"unauthenticated"/)
  expect(audit()).toMatch(/"write".*"writer".*"s3".*team\/m\/bucket\/a/)
  expect(audit()).toMatch(/"refusal".*"reader".*"s3"/)
  const stored = await node.keymesh('export --prefix s3-keys/')
  expect(stored).toContain(writer.accessKeyId)
  expect(stored + audit()).not.toContain(writer.secretAccessKey)
})

test('a wrong signature is audited as a failed login, and a missing one as a refusal', async () => {
  const lineOf = (id: unknown) => () =>
    readFileSync(node.path('audit.log'), 'utf8')
      .split('\n')
      .find((line) => line.includes(`"${id}"`))
  const wrong = await s3({ ...keyWithoutUser, secretAccessKey: 'x' })
    .listBuckets()
    .catch((error) => error)
  await expect.poll(lineOf(wrong.$metadata.requestId)).toMatch(/"event":"login".*"unauthenticated"/)
  const [unsigned] = await once(request(node.endpoint, { ca }).end(), 'response')
  const line = lineOf(unsigned.resume().headers['x-amz-request-id'])
  await expect.poll(line).toMatch(/"event":"refusal".*"unauthenticated"/)
})

test('the user of a store can neither read nor change access keys', async () => {
  await using kv = await connect({ seeds, token: tokens.writer, timeout: 30_000 })
  const key = `s3-keys/${keyWithoutUser.accessKeyId}`
  await expect(kv.get(key)).rejects.toMatchObject({ code: 'forbidden' })
  await expect(kv.delete(key)).rejects.toMatchObject({ code: 'forbidden' })
})

test('stray records do not hide the access keys', async () => {
  for (const value of ['null', 'text']) await node.keymesh(`put s3-keys/KM${value} ${value}`)
  expect(await node.keymesh('s3 list-keys')).toContain(keyWithoutUser.accessKeyId)
})

test('a stored key cannot be given to another user', async () => {
  const key = await keyOf('reader')
  const name = `s3-keys/${key.accessKeyId}`
  await node.keymesh(`put ${name} ${(await node.keymesh(`get ${name}`)).replace('reader', 'root')}`)
  await fails(s3(key).putObject(object), 'InvalidAccessKeyId')
})

test('a key ends when it or its user is removed, also on an open connection', async () => {
  const key = await keyOf('reader')
  const [first, second] = [s3(key), s3(await keyOf('reader'))]
  await first.listBuckets()
  await node.keymesh(`s3 remove-key ${key.accessKeyId}`)
  expect(await node.keymesh('s3 list-keys')).not.toContain(key.accessKeyId)
  await fails(first.listBuckets(), 'InvalidAccessKeyId')
  await second.listBuckets()
  await node.keymesh('user remove reader')
  await node.keymesh('user add reader --role root')
  await fails(second.listBuckets(), 'InvalidAccessKeyId')
})

test('a key that could not work is not created', async () => {
  expect(await node.keymesh('s3 add-key', 2)).toContain('--user is required')
  expect(await node.keymesh('s3 add-key --user nobody', 2)).toContain('no user nobody')
  writeFileSync(node.path('s3.key'), 'cd'.repeat(32))
  expect(await node.keymesh('s3 add-key --user root', 2)).toContain('another master key')
})
