import { randomBytes } from 'node:crypto'
import { once } from 'node:events'
import { mkdtempSync, rmSync, symlinkSync } from 'node:fs'
import { createServer, type RequestListener } from 'node:http'
import { createServer as createHttpsServer } from 'node:https'
import type { AddressInfo } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { buffer, text } from 'node:stream/consumers'
import { afterAll, expect, onTestFinished, test } from 'vitest'
import { ReadCache } from '../../../src/cli/backup/archive/read-cache.ts'
import { openS3Store } from '../../../src/cli/backup/archive/s3-store.ts'
import { formatXml } from '../../../src/interfaces/s3/xml.ts'
import { openSource } from '../../../src/layers/archive/store.ts'
import { useAwsEnvironment } from '../../support/aws-environment.ts'
import { createCertificate } from '../../support/transport/certificates.ts'
import { errorXml } from './s3-servers.ts'

const HOME = mkdtempSync(join(tmpdir(), 'keymesh-s3-'))
afterAll(() => rmSync(HOME, { recursive: true }))
const KEYS = { AWS_ACCESS_KEY_ID: 'id', AWS_SECRET_ACCESS_KEY: 'secret' }
const PART_BYTES = 10

/** Starts a server that stands for all services of AWS, so the store can reach no other. */
async function serve(listener: RequestListener, settings: object = KEYS) {
  const server = createServer(listener)
  await once(server.listen(0, '127.0.0.1'), 'listening')
  onTestFinished(() => server.close().closeAllConnections())
  const url = `http://127.0.0.1:${(server.address() as AddressInfo).port}`
  return { url, write: useAwsEnvironment({ ...settings, AWS_ENDPOINT_URL: url }) }
}

const openStore = (signal?: AbortSignal) => openS3Store('s3://bucket', signal, PART_BYTES)

async function storeOf(listener: RequestListener, settings?: object) {
  await serve(listener, settings)
  return await openStore()
}

test.each([
  '520 Unknown\r\nContent-Length: 0\r\n\r\n',
  '503 Busy\r\nContent-Length: 4\r\n\r\nbusy, come back later',
  '200 OK\r\nTransfer-Encoding: chunked\r\n\r\nno chunk\r\n',
  '101 Switching\r\nConnection: upgrade\r\nUpgrade: other\r\n\r\n'
])('a request is repeated after the reply %j', async (reply) => {
  let requests = 0
  const store = await storeOf(({ socket }, response) =>
    requests++ === 0 ? socket.end(`HTTP/1.1 ${reply}`) : response.end('data')
  )
  expect(await store.read('full/a', 0, 9)).toEqual(new TextEncoder().encode('data'))
})

test('a refused request is repeated only with new keys', async () => {
  const seen: unknown[] = []
  const profile = '[default]\naws_access_key_id=a\naws_secret_access_key=b\naws_session_token='
  const refuse: RequestListener = ({ headers }, response) => {
    seen.push(headers['x-amz-security-token'])
    write('credentials', `${profile}new`)
    response.writeHead(400).end(errorXml('ExpiredToken'))
  }
  const { write } = await serve(refuse, {})
  write('credentials', `${profile}old`)
  const store = await openStore()
  await expect(store.delete('full/a')).rejects.toThrow('ExpiredToken')
  await expect(store.delete('full/a')).rejects.toThrow('ExpiredToken')
  expect(seen).toEqual(['old', 'new', 'new'])
})

const ROLE = 'arn:aws:iam::123456789012:role/backup'
const ROLE_KEYS = {
  AccessKeyId: 'of-role',
  SecretAccessKey: 's',
  Expiration: '2999-01-01T00:00:00Z'
}

/** Acts as STS, as the agent of a container, and as S3, which accepts only the keys of the role. */
async function serveRoles() {
  const grants: string[] = []
  const server = await serve(async (request, response) => {
    const action = new URLSearchParams(await text(request)).get('Action')
    if (request.url === '/container') {
      grants.push('container')
      return response.end(JSON.stringify({ ...ROLE_KEYS, Token: 'token' }))
    }
    if (action === null) {
      const isRole = request.headers.authorization?.includes('Credential=of-role/')
      return response.writeHead(isRole ? 204 : 403).end()
    }
    grants.push(action)
    const result = { Credentials: { ...ROLE_KEYS, SessionToken: 'token' } }
    return response.end(formatXml({ [`${action}Response`]: { [`${action}Result`]: result } }))
  }, {})
  return { ...server, grants }
}

type Roles = Awaited<ReturnType<typeof serveRoles>>

test.each<[string, (server: Roles) => void]>([
  [
    'AssumeRoleWithWebIdentity',
    ({ write }) => {
      process.env.AWS_ROLE_ARN = ROLE
      process.env.AWS_WEB_IDENTITY_TOKEN_FILE = write('token', 'of the pod')
    }
  ],
  [
    'AssumeRole',
    ({ write }) => {
      write('config', `[default]\nrole_arn = ${ROLE}\nsource_profile = user`)
      write('credentials', '[user]\naws_access_key_id = a\naws_secret_access_key = b')
    }
  ],
  [
    'container',
    ({ url }) => {
      process.env.AWS_CONTAINER_CREDENTIALS_FULL_URI = `${url}/container`
    }
  ]
])('the keys of a role come once from %s', async (grant, configure) => {
  const server = await serveRoles()
  configure(server)
  const store = await openStore()
  for (const path of ['full/a', 'full/b']) await store.delete(path)
  expect(server.grants).toEqual([grant])
})

test.each([
  [{}, 'check the AWS keys, profile or role'],
  [{ ...KEYS, AWS_USE_FIPS_ENDPOINT: 'true' }, 'cannot be combined with FIPS']
])('%j fails before a request', async (settings, message) => {
  let requests = 0
  const deleting = expect(
    (await storeOf((_, reply) => reply.end(`${requests++}`), settings)).delete('full/a')
  ).rejects
  await deleting.toMatchObject({ code: 'invalid_argument' })
  await deleting.toThrow(message)
  expect(requests).toBe(0)
})

test('a write is conditional, and has only a checksum that every server knows', async () => {
  let headers = {}
  const store = await storeOf((request, response) => {
    headers = request.headers
    request.resume().on('end', () => response.writeHead(412).end())
  })
  expect(await store.create('full/a', (write) => write(Uint8Array.of(1)))).toBe(false)
  expect(headers).toMatchObject({ 'if-none-match': '*', 'content-md5': 'VaVACK0bpYmqIQ0mKcHfQQ==' })
  expect(Object.keys(headers).join()).not.toMatch(/checksum|trailer|encoding/)
})

test('a server with a CA of its own needs AWS_CA_BUNDLE', async () => {
  const { cert, key } = createCertificate(HOME, 'server')
  const server = createHttpsServer({ cert, key }, (_, response) => response.end())
  await once(server.listen(0, '127.0.0.1'), 'listening')
  onTestFinished(() => server.close().closeAllConnections())
  const AWS_ENDPOINT_URL = `https://127.0.0.1:${(server.address() as AddressInfo).port}`
  const write = useAwsEnvironment({ ...KEYS, AWS_ENDPOINT_URL, AWS_MAX_ATTEMPTS: '1' })
  await expect((await openStore()).delete('full/a')).rejects.toThrow('in AWS_CA_BUNDLE')
  process.env.AWS_CA_BUNDLE = write('ca.pem', cert)
  await (await openStore()).delete('full/a')
})

test('a signal ends a request with its reason', async () => {
  const controller = new AbortController()
  await serve(() => controller.abort(new Error('stopped')))
  await expect((await openStore(controller.signal)).delete('full/a')).rejects.toThrow(/^stopped$/)
})

test('keys in the environment need no home directory', async () => {
  // Unlike a permission, a loop also stops root.
  const loop = join(HOME, 'loop')
  symlinkSync(loop, loop)
  const settings = { ...KEYS, HOME: loop, AWS_CONFIG_FILE: '', AWS_SHARED_CREDENTIALS_FILE: '' }
  await (await storeOf((_, reply) => reply.end(), settings)).delete('full/a')
})

test('all parts of a long upload have one size', async () => {
  const sizes = new Set<number>()
  const store = await storeOf(async (request, response) => {
    const { length } = await buffer(request)
    if (request.method === 'PUT') sizes.add(length)
    const root = `${length === 0 ? 'Initiate' : 'Complete'}MultipartUploadResult`
    response.end(`<${root}><UploadId>1</UploadId><ETag>1</ETag></${root}>`)
  })
  await store.create('full/a', (write) => write(new Uint8Array(2_010 * PART_BYTES)))
  expect([...sizes]).toEqual([PART_BYTES])
})

test.each([
  ['once', HOME, 1],
  ['twice without a temporary directory', join(HOME, 'absent'), 2]
])('a file is downloaded concurrently, and %s', async (_, directory, times) => {
  const [file, chunk] = [randomBytes(50_500), 1_000]
  let sent = 0
  const later = Promise.withResolvers<void>()
  const store = await storeOf(async ({ headers }, response) => {
    const from = Number(/\d+/.exec(headers.range ?? '')?.[0])
    if (from === 35 * chunk) later.resolve()
    if (from === 20 * chunk) await later.promise
    const bytes = file.subarray(from, from + chunk)
    sent += bytes.length
    response.writeHead(bytes.length > 0 ? 206 : 416).end(bytes)
  })
  await using cache = new ReadCache(store, directory)
  const source = await openSource({ location: '', read: cache.read }, 'full/a', chunk)
  for (let i = 0; i < 2; i++) expect(Buffer.from((await source?.read(0, 1e6)) ?? [])).toEqual(file)
  expect(sent - chunk).toBe(times * (file.length - chunk))
})
