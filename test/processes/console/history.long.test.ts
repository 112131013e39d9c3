import { gzipSync } from 'node:zlib'
import { Redis } from 'ioredis'
import type { Page } from 'playwright-core'
import { afterAll, beforeAll, expect, onTestFinished, test } from 'vitest'
import { get, NodeSandbox, put, READY_MS_MAX } from '../../support/processes/harness.ts'
import {
  button,
  expectAccessible,
  expectText,
  field,
  link,
  region,
  useBrowser
} from './console-page.ts'

const open = useBrowser()
const sandbox = new NodeSandbox()
let url: string
let redisUrl: string

beforeAll(async () => {
  const node = sandbox.start('node', ['--bootstrap', '--partitions', '4', '--redis', '127.0.0.1:0'])
  url = await node.ready(READY_MS_MAX)
  redisUrl = await node.listening('redis')
})
afterAll(() => sandbox[Symbol.asyncDispose]())

async function call(method: string, path: string, request: RequestInit = {}): Promise<Response> {
  const response = await fetch(`${url}/v1/${path}?timeout=60000`, { method, ...request })
  expect(response.ok, path).toBe(true)
  return response
}

/** Returns once the partition of `key` records its changes. */
async function keepHistory(key: string): Promise<void> {
  await call('PATCH', 'cluster', { body: '{"historyMs":3600000}' })
  await expect.poll(async () => (await fetch(`${url}/v1/history/${key}`)).status).toBe(200)
}

async function openHistory(key: string): Promise<Page> {
  const page = await open(`${url}/ui/#keys?key=${key}`)
  await button(page, 'Show earlier values').click()
  return page
}

async function view(page: Page, hasText: string): Promise<void> {
  await button(region(page, 'History').getByRole('row').filter({ hasText }).last(), /^View/).click()
}

test('without history, the page says how to turn it on', async () => {
  await put(url, 'early', 'from before')
  const page = await openHistory('early')
  await expectText(region(page, 'History'), /History is off.*keymesh cluster set history 24h/)
  await keepHistory('early')
  await put(url, 'early', 'later')
  await button(page, 'Refresh').click()
  await expectText(region(page, 'History'), /current later .* earlier from before/)
})

test('a deleted key is found and put back, but not over a concurrent write', async () => {
  const markup = '<img src=x onerror=alert(1)>\u202e'
  await keepHistory('title')
  await put(url, 'title', markup)
  await call('DELETE', 'kv/title')
  const page = await open(`${url}/ui/#keys`)
  await field(page, 'Keys that start with…').fill('title')
  await link(page, /earlier values/).click()
  await button(page, 'Show earlier values').click()
  await expectText(region(page, 'History'), /deleted .*<img src=x .*U\+202E/)
  await expectAccessible(page)
  await view(page, 'img')
  await expectAccessible(page)
  expect(await page.locator('img').count()).toBe(0)
  await put(url, 'title?ttl=3600000', 'theirs')
  await expectText(page.locator('.detail'), 'theirs')
  await button(page, 'Put this value back').click()
  await expectText(page.getByRole('dialog'), 'the condition failed')
  await button(page, 'Cancel').click()
  await view(page, 'img')
  await button(page, 'Put this value back').click()
  await expectText(region(page, 'Key'), /Expires in .*<img/)
  expect((await get(url, 'title')).text).toBe(markup)
})

test('counters, compressed values and large binary values return exactly', async () => {
  const binary = Buffer.alloc(1024 * 1024, '\xff\r\n\\x41\0', 'latin1')
  await keepHistory('mixed')
  await call('POST', 'kv/mixed/increment', { body: '{"by":-1234}' })
  await call('PUT', 'kv/mixed', { body: gzipSync('text'), headers: { 'content-encoding': 'gzip' } })
  await call('PUT', 'kv/mixed', { body: binary })
  await call('DELETE', 'kv/mixed')
  const page = await openHistory('mixed')
  const putBack = async (text: string): Promise<Response> => {
    await view(page, text)
    await button(page, 'Put this value back').click()
    await expectText(region(page, 'History'), `current ${text}`)
    return await call('GET', 'kv/mixed')
  }
  expect((await putBack('-1234')).headers.get('keymesh-value-type')).toBe('counter')
  expect(await (await putBack('gzip')).text()).toBe('text')
  expect(binary.equals(Buffer.from(await (await putBack('binary')).arrayBuffer()))).toBe(true)
})

test('a long history has pages, and the key of a layer is not put back alone', async () => {
  await keepHistory('files/m/note')
  for (let i = 0; i < 25; i++) await call('PUT', 'files/note', { body: `text ${i}` })
  const page = await openHistory('files/m/note')
  const history = region(page, 'History')
  await button(history, 'Next').click()
  await expect.poll(() => history.getByRole('row').count()).toBe(5)
  await view(page, '')
  await expectText(page.getByRole('dialog'), 'keymesh restore --at')
  expect(await button(page, 'Put this value back').count()).toBe(0)
})

test('a Redis string is put back, but not the collection that it replaced', async () => {
  const redis = new Redis(redisUrl)
  onTestFinished(() => redis.disconnect())
  await keepHistory('{redis:0}mood')
  await redis.rpush('mood', 'item')
  for (const value of ['calm', 'angry']) await redis.set('mood', value)
  const page = await open(`${url}/ui/#redis?key=mood`)
  await button(page, 'Show earlier values').click()
  await view(page, 'head of a Redis value')
  await expectText(page.getByRole('dialog'), 'keymesh restore --at')
  await button(page, 'Close').click()
  await view(page, 'calm')
  await button(page, 'Put this value back').click()
  await expect.poll(() => redis.get('mood')).toBe('calm')
})
