import { readFileSync } from 'node:fs'
import { Redis } from 'ioredis'
import type { Page } from 'playwright-core'
import { afterAll, beforeAll, expect, test } from 'vitest'
import { connect, type KeyMesh } from '../../../src/client/index.ts'
import { openFiles } from '../../../src/layers/files/index.ts'
import { PermanentError, queue } from '../../../src/layers/queue/index.ts'
import { get, NodeSandbox, put, READY_MS_MAX } from '../../support/processes/harness.ts'
import { button, expectText, field, link, region, useBrowser } from './console-page.ts'

const open = useBrowser()
const sandbox = new NodeSandbox()
let url: string
let kv: KeyMesh
let redis: Redis

beforeAll(async () => {
  const node = sandbox.start('node', ['--bootstrap', '--partitions', '4', '--redis', '127.0.0.1:0'])
  url = await node.ready(READY_MS_MAX)
  kv = await connect({ seeds: await node.listening(), timeout: READY_MS_MAX })
  redis = new Redis(await node.listening('redis'))
})

afterAll(async () => {
  redis.disconnect()
  await kv.close()
  await sandbox[Symbol.asyncDispose]()
})

async function edit(page: Page, text: string): Promise<void> {
  await button(page, 'Edit').click()
  await field(page, 'Value').fill(text)
}

test.each(['text', 'counter'])('an edit of leased %s keeps the lease', async (type) => {
  const key = `{${type}}state`
  const lock = await kv.lock(type, { ttl: 600_000 })
  await kv.put(key, 1, { lease: lock })
  if (type === 'counter') await kv.increment(key)
  const page = await open(`${url}/ui/#keys?key=${key}`)
  await expectText(region(page, 'Key'), 'Expires with the lock')
  await edit(page, '77')
  await button(page, 'Save').click()
  await expectText(region(page, 'Key'), /Expires with the lock.*Download.* 77$/)
  await lock.release()
  expect(await kv.has(key)).toBe(false)
})

test('Overwrite does not bring back an expiry that was removed, and "never" removes one', async () => {
  await put(url, 'session?ttl=3600000', 'first')
  await redis.set('session', 'first', 'EX', 3_600)
  const page = await open(`${url}/ui/#keys?key=session`)
  const overwriteAfter = async (removeTtl: () => Promise<unknown>): Promise<void> => {
    await expectText(region(page, 'Key'), /Expires in .*first/)
    await edit(page, 'mine')
    await removeTtl()
    await button(page, 'Save').click()
    await expectText(page.locator('.framed'), 'Expires never')
    await button(page, /^Overwrite/).click()
    await expectText(region(page, 'Key'), /Expires never.*Download.* mine$/)
  }
  await overwriteAfter(() => put(url, 'session', 'first'))
  await page.goto(`${url}/ui/#redis?key=session`)
  await overwriteAfter(() => redis.persist('session'))
  await redis.expire('session', 3_600)
  await button(page, 'Refresh').click()
  await expectText(region(page, 'Key'), 'Expires in')
  await edit(page, 'lasting')
  await field(page, 'TTL').fill('never')
  await button(page, 'Save').click()
  await expectText(region(page, 'Value'), 'lasting')
  expect(await redis.ttl('session')).toBe(-1)
})

test('a key that was deleted during an edit is created again only on request', async () => {
  await put(url, 'gone', 'first')
  const page = await open(`${url}/ui/#keys?key=gone`)
  await edit(page, 'mine')
  await kv.delete('gone')
  await button(page, 'Save').click()
  await button(page, 'Create the key again').click()
  await expect.poll(() => get(url, 'gone')).toEqual({ status: 200, text: 'mine' })
})

test('a Redis key that keeps changing can be deleted anyway', async () => {
  await redis.rpush('busy', 'a')
  const page = await open(`${url}/ui/#redis?key=busy`)
  await button(page, 'Delete…').click()
  await redis.rpush('busy', 'b')
  await button(page, 'Delete the key').click()
  await expectText(page.getByRole('dialog'), 'the condition failed')
  await button(page, 'Even if changed').click()
  await button(page, 'Delete the key').click()
  await expectText(region(page, 'Key'), 'does not exist')
})

test('a folder names its export command, and a new key can be a counter', async () => {
  const page = await open(`${url}/ui/#keys?prefix=visits:`)
  await expectText(page.getByRole('main'), 'keymesh export --prefix=visits: keys.jsonl')
  await button(page, 'New key').click()
  await field(page, 'Value').fill('5')
  await button(page, 'Counter').click()
  await button(page, 'Save').click()
  await expectText(region(page, 'Key'), /Type counter.* 5$/)
})

test('a file keeps its name and its bytes, even if these do not match its encoding', async () => {
  const name = 'हिंदी (1) [a].txt.gz'
  const path = encodeURIComponent(name)
  const headers = { 'content-encoding': 'gzip' }
  await fetch(`${url}/v1/files/${path}`, { method: 'PUT', body: 'not gzip at all', headers })
  const page = await open(`${url}/ui/#files?file=${path}`)
  await expectText(region(page, 'Preview'), 'not gzip at all')
  const [saved] = await Promise.all([
    page.waitForEvent('download'),
    button(page, 'Download').click()
  ])
  expect(readFileSync(await saved.path(), 'utf8')).toBe('not gzip at all')
  expect(saved.suggestedFilename()).toBe(name)
})

test('a search that finds exactly one page of files offers no second', async () => {
  const files = await openFiles(kv)
  await Promise.all(Array.from({ length: 101 }, (_, i) => files.write(`many/${100 + i}`, '')))
  const page = await open(`${url}/ui/#files?path=many/1`)
  await expectText(region(page, 'Files'), /100 files$/)
})

test('a dead letter shows its whole error, and Retry and Discard report their effect', async () => {
  const jobs = queue<number>(kv, 'mails')
  await Promise.all([jobs.add(1), jobs.add(2)])
  const stop = new AbortController()
  const worker = jobs.work({ signal: stop.signal, onError: () => {} }, () => {
    throw new PermanentError('the mail server has refused the address of this customer for good')
  })
  await expect.poll(() => jobs.counts(), { timeout: READY_MS_MAX }).toMatchObject({ dead: 2 })
  stop.abort()
  await worker
  const page = await open(`${url}/ui/#queues?queue=mails&list=dead`)
  await page.setViewportSize({ width: 1280, height: 800 })
  await link(page, '1').click()
  const overflow = "(({ scrollWidth: s, clientWidth: c }) => s - c)(document.querySelector('td'))"
  expect(await page.evaluate(overflow)).toBe(0)
  await button(page, 'Retry').click()
  await expectText(page.getByRole('status'), 'The job is pending again.')
  await link(page, '2').click()
  await button(page, 'Discard…').click()
  await button(page, 'Discard').click()
  await expectText(page.getByRole('main'), 'The dead letter was discarded. No dead letters')
})
