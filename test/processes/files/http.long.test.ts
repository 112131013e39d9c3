import { hash } from 'node:crypto'
import { once } from 'node:events'
import { readFileSync, writeFileSync } from 'node:fs'
import { request } from 'node:http'
import { setTimeout as delay } from 'node:timers/promises'
import { afterAll, beforeAll, expect, onTestFinished, test } from 'vitest'
import { silentLogger } from '../../../src/base/platform/logger.ts'
import { clientOf, contextOf } from '../../../src/interfaces/backend/client.ts'
import { createBackend } from '../../../src/interfaces/backend/node-backend.ts'
import { openFiles } from '../../../src/layers/files/files.ts'
import type { FileRecord } from '../../../src/layers/files/layout.ts'
import { sealAll } from '../../../src/layers/moments/seals.ts'
import { promote } from '../../../src/layers/sealed-cluster/promote.ts'
import { scheduleFileCollection } from '../../../src/node/file-collection.ts'
import { startNode } from '../../../src/node/start-node.ts'
import { contentOf, toArray } from '../../support/files/workload.ts'
import { S3Node } from './s3-node.ts'

const node = new S3Node()
const body = contentOf('video', 600_000)
const etag = `"${hash('md5', body)}"`
const PAST = new Date(0).toUTCString()
const FUTURE = new Date(Date.now() + 3_600_000).toUTCString()

const url = (path: string): string => `${node.http}/v1/files/${path}`
const put = (path: string, headers = {}) => fetch(url(path), { method: 'PUT', body, headers })

beforeAll(async () => {
  await node.start()
  expect((await put('a.mp4')).headers.get('etag')).toBe(etag)
})
afterAll(() => node.sandbox[Symbol.asyncDispose]())

test.each([
  [{}, 200, 0, 600_000],
  [{ range: 'bytes=0-' }, 206, 0, 600_000],
  [{ range: 'bytes=262143-262144' }, 206, 262_143, 262_145],
  [{ range: 'bytes=-5' }, 206, 599_995, 600_000],
  [{ range: 'bytes=599999-999999', 'if-range': etag }, 206, 599_999, 600_000],
  [{ range: 'bytes=1-2', 'if-range': '"old"' }, 200, 0, 600_000],
  [{ range: 'bytes=1-2,5-6' }, 200, 0, 600_000],
  [{ 'if-none-match': `"a", W/${etag}` }, 304, 0, 0],
  [{ 'if-modified-since': FUTURE }, 304, 0, 0],
  [{ 'if-none-match': '"a"', 'if-modified-since': FUTURE }, 200, 0, 600_000]
])('GET with %j answers %i', async (headers, status, start, end) => {
  const response = await fetch(url('a.mp4'), { headers })
  expect(response.status).toBe(status)
  const range = status === 206 ? `bytes ${start}-${end - 1}/600000` : null
  expect(response.headers.get('content-range')).toBe(range)
  expect(body.subarray(start, end).equals(Buffer.from(await response.arrayBuffer()))).toBe(true)
})

test.each([
  ['GET', 'a.mp4', { range: 'bytes=600000-' }, 416],
  ['GET', 'a.mp4', { 'if-match': `W/${etag}` }, 412],
  ['GET', 'missing', {}, 404],
  ['GET', '%ff', {}, 400],
  ['PUT', 'a.mp4', { 'if-none-match': '*' }, 412],
  ['PUT', 'a.mp4', { 'if-unmodified-since': PAST }, 412],
  ['PUT', 'a.mp4', { 'content-range': 'bytes 0-0/9' }, 400],
  ['PUT', 'missing', { 'if-match': '*' }, 412],
  ['PUT', 'folder/', {}, 400],
  ['PUT', 'a.mp4', { 'content-type': 'multipart/form-data; boundary=x' }, 400],
  ['PUT', 'a.mp4', { 'content-md5': hash('md5', '', 'base64') }, 400],
  ['PUT', 'a.mp4', { 'content-digest': `sha-256=:${hash('sha256', '', 'base64')}:` }, 400],
  ['PUT', 'a.mp4', { 'content-digest': 'abc' }, 400],
  ['DELETE', 'folder/', {}, 400],
  ['DELETE', 'a.mp4', { 'if-match': '"old"' }, 412]
])('%s %s with %j is refused with %i', async (method, path, headers, status) => {
  const response = await (method === 'PUT'
    ? put(path, headers)
    : fetch(url(path), { method, headers }))
  expect(response.status).toBe(status)
  expect(await response.json()).toMatchObject({ error: { outcome: 'not_applied' } })
})

test('an upload with matching digests is stored and listed', async () => {
  const digests = {
    'content-md5': hash('md5', body, 'base64'),
    'content-digest': `sha-512=:${hash('sha512', body, 'base64')}:`
  }
  expect((await put('b', digests)).status).toBe(200)
  const listed = await fetch(`${node.http}/v1/files?after=/a.mp4&limit=1`)
  expect(await listed.json()).toMatchObject({ entries: [{ path: 'b' }] })
})

test('browsers get the media type, and uploaded pages are sandboxed', async () => {
  const head = async (path: string) =>
    Object.fromEntries((await fetch(url(path), { method: 'HEAD' })).headers)
  const video = await head('a.mp4')
  expect(video).toMatchObject({ 'content-type': 'video/mp4', 'content-length': '600000', etag })
  for (const type of ['text/html', 'image/svg+xml', 'application/pdf, text/html']) {
    await put('page', { 'content-type': type })
    const protection = {
      'content-security-policy': 'sandbox allow-same-origin allow-downloads',
      'x-content-type-options': 'nosniff'
    }
    expect(await head('page')).toMatchObject({ 'content-type': type, ...protection })
  }
})

test('an interrupted upload leaves the previous file', async () => {
  const marks = async () => await (await fetch(`${node.http}/v1/kv?prefix=files/u/`)).text()
  const upload = request(url('a.mp4'), { method: 'PUT' })
  upload.write(body.subarray(1))
  await expect.poll(marks).toMatch(/isOpen\W+true/)
  await once(upload.destroy(), 'error')
  await expect.poll(marks).not.toMatch(/isOpen\W+true/)
  expect((await fetch(url('a.mp4'), { method: 'HEAD' })).headers.get('etag')).toBe(etag)
})

test('the commands transfer a file, and a damaged one never looks complete', async () => {
  const [local, copy] = [node.path('local.bin'), node.path('copy.bin')]
  writeFileSync(local, body)
  expect(await node.keymesh(`files put ${local} cli/`)).toBe('stored cli/local.bin: 600,000 bytes')
  expect(await node.keymesh(`files put ${local} cli/ --if-absent`, 1)).toContain('exists')
  expect(await node.keymesh(`files put ${copy}`, 2)).toContain('no such file')
  expect(await node.keymesh('files list cli')).toMatch(/Z +600000 {2}cli\/local.bin$/)
  await node.keymesh(`files get cli/local.bin ${copy}`)

  const { extents }: FileRecord = JSON.parse(await node.keymesh('get files/m/cli/local.bin'))
  await node.keymesh(`put files/c/${extents[0]?.[0]}/2 damaged`)
  expect(await node.keymesh(`files get cli/local.bin ${copy}`, 3)).toContain('is damaged')
  expect(readFileSync(copy).equals(body)).toBe(true)
  await expect(fetch(url('cli/local.bin')).then((response) => response.text())).rejects.toThrow()
  await node.keymesh('files delete cli/local.bin')
  expect(await node.keymesh('files get cli/local.bin', 1)).toContain('does not exist')
})

test('the commands treat folders, long names and /dev/stdout as cp and ls do', async () => {
  const name = 'n'.repeat(255)
  writeFileSync(node.path(name), 'hello')
  await put('docs/first')
  await node.keymesh(`files put ${node.path(name)} docs`)
  expect(await node.keymesh(`files list docs/${name}`)).toContain(`5  docs/${name}`)
  expect(await node.keymesh(`files get docs/${name} /dev/stdout`)).toBe('hello')
  await node.keymesh(`files get docs/first ${node.path(name)}`)
  expect(readFileSync(node.path(name)).equals(body)).toBe(true)
  expect(await node.keymesh('files delete docs', 1)).toContain('is a folder')
})

test('a node collects the default store although nobody writes', async () => {
  const options = { listen: '127.0.0.1:0', http: 'off', bootstrap: true, partitions: 1 }
  const { server, ready, stop } = await startNode({ ...options, data: node.path('embedded') })
  onTestFinished(stop)
  await ready
  const backend = createBackend(server)
  onTestFinished(scheduleFileCollection(backend, silentLogger, 100))
  const kv = clientOf(backend)
  await (await openFiles(kv)).write('a', new Blob([new Uint8Array(body)]))
  await (await openFiles(kv, { grace: 1_000 })).delete('a')
  const keys = async () => (await toArray(kv.scan({ keysOnly: true }))).map(({ key }) => key)
  await expect.poll(keys).toEqual(['files/.layer'])
})

test('a standby collects only after its promotion, and does not warn', async () => {
  const options = { listen: '127.0.0.1:0', http: 'off', bootstrap: true, partitions: 1 }
  const { server, ready, stop } = await startNode({ ...options, data: node.path('standby') })
  onTestFinished(stop)
  await ready
  const backend = createBackend(server)
  const [kv, cluster] = [clientOf(backend), { context: contextOf(backend), timeoutMs: 5_000 }]
  await (await openFiles(kv)).write('a', new Blob([new Uint8Array(body)]))
  await (await openFiles(kv, { grace: 1_000 })).delete('a')
  await sealAll(cluster, 1)
  const leases = async () =>
    (await toArray(kv.scan({ keysOnly: true }))).filter((one) => one.expiresIn !== undefined)
  await expect.poll(leases).toEqual([])
  const events: string[] = []
  let calls = 0
  const call: typeof backend.call = (...args) => {
    calls++
    return backend.call(...args)
  }
  onTestFinished(
    scheduleFileCollection({ ...backend, call }, { log: (_, event) => events.push(event) }, 10)
  )
  await expect.poll(() => calls).toBeGreaterThan(50)
  await promote(cluster)
  await expect.poll(() => kv.count({ prefix: 'files/' })).toBe(1)
  expect(events).toEqual([])
})

test('an upload may take longer than the 60 s of other requests', async () => {
  const upload = request(url('slow'), { method: 'PUT' })
  const answered = once(upload, 'response')
  for (let seconds = 0; seconds < 65; seconds += 5) {
    upload.write('x')
    await delay(5_000)
  }
  upload.end()
  expect((await answered)[0].resume().statusCode).toBe(200)
  expect(await (await fetch(url('slow'))).text()).toBe('x'.repeat(13))
})
