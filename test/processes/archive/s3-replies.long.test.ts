import { randomBytes } from 'node:crypto'
import { once } from 'node:events'
import { mkdtempSync, rmSync, symlinkSync, writeFileSync } from 'node:fs'
import { createServer, type RequestListener } from 'node:http'
import type { AddressInfo } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { buffer } from 'node:stream/consumers'
import { afterAll, expect, onTestFinished, test } from 'vitest'
import { ReadCache } from '../../../src/cli/backup/archive/read-cache.ts'
import { S3Store } from '../../../src/cli/backup/archive/s3-store.ts'
import { openSource } from '../../../src/layers/archive/store.ts'
import { errorXml } from './s3-servers.ts'

const HOME = mkdtempSync(join(tmpdir(), 'keymesh-s3-'))
afterAll(() => rmSync(HOME, { recursive: true }))
const KEYS = { AWS_ACCESS_KEY_ID: 'id', AWS_SECRET_ACCESS_KEY: 'secret' }
const PART_BYTES = 10

/** The store gets none of this process's variables, so it can reach only this server. */
async function storeOf(listener: RequestListener, settings: object = KEYS): Promise<S3Store> {
  const server = createServer(listener)
  await once(server.listen(0, '127.0.0.1'), 'listening')
  onTestFinished(() => server.close().closeAllConnections())
  const AWS_ENDPOINT_URL = `http://127.0.0.1:${(server.address() as AddressInfo).port}`
  return new S3Store('s3://bucket', { HOME, ...settings, AWS_ENDPOINT_URL }, undefined, PART_BYTES)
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
  expect(String(await store.read('full/a', 0, 9))).toBe('data')
})

test('a refused request is repeated only with new keys', async () => {
  const [path, seen] = [join(HOME, 'keys'), [] as unknown[]]
  const profile = '[default]\naws_access_key_id=a\naws_secret_access_key=b\naws_session_token='
  writeFileSync(path, `${profile}old`)
  const refuse: RequestListener = ({ headers }, response) => {
    seen.push(headers['x-amz-security-token'])
    writeFileSync(path, `${profile}new`)
    response.writeHead(400).end(errorXml('ExpiredToken'))
  }
  const store = await storeOf(refuse, { AWS_SHARED_CREDENTIALS_FILE: path })
  await expect(store.delete('full/a')).rejects.toThrow('ExpiredToken')
  expect(seen).toEqual(['old', 'new'])
})

test('keys in the environment need no home directory', async () => {
  // Unlike a permission, a loop also stops root.
  const loop = join(HOME, 'loop')
  symlinkSync(loop, loop)
  const open = (settings: object) => storeOf((_, reply) => reply.end(), { ...KEYS, ...settings })
  await (await open({ HOME: loop })).delete('full/a')
  await expect(open({ AWS_CONFIG_FILE: loop })).rejects.toThrow('cannot read')
})

test('all parts of a long upload have one size', async () => {
  const sizes = new Set<number>()
  const store = await storeOf(async (request, response) => {
    const { length } = await buffer(request)
    if (request.method === 'PUT') sizes.add(length)
    const root = `${length === 0 ? 'Initiate' : 'Complete'}MultipartUploadResult`
    response.end(`<${root}><UploadId>1</UploadId></${root}>`)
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
