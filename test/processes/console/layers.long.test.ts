import { readFileSync } from 'node:fs'
import { gzipSync } from 'node:zlib'
import { Redis } from 'ioredis'
import type { Page } from 'playwright-core'
import { afterAll, beforeAll, expect, test } from 'vitest'
import { z } from 'zod'
import { connect, type KeyMesh } from '../../../src/client/index.ts'
import { count } from '../../../src/interfaces/console/text/format.ts'
import { openFiles } from '../../../src/layers/files/index.ts'
import { defineTable, openTables } from '../../../src/layers/tables/index.ts'
import { get, NodeSandbox, READY_MS_MAX } from '../../support/processes/harness.ts'
import {
  button,
  expectAccessible,
  expectText,
  field,
  link,
  region,
  useBrowser
} from './console-page.ts'

const MARKUP = '<img src=x onerror=alert(1)>'
const SCRIPT = '<script>window.leaked = true</script>'

const open = useBrowser()
const sandbox = new NodeSandbox()
let url: string
let kv: KeyMesh
let redis: Redis

const numbers = (length: number): number[] => [...Array(length).keys()]

beforeAll(async () => {
  const flags = ['--bootstrap', '--partitions', '4', '--redis', '127.0.0.1:0', '--zone', 'east']
  const node = sandbox.start('node', flags)
  url = await node.ready(READY_MS_MAX)
  kv = await connect({ seeds: await node.listening(), timeout: READY_MS_MAX })
  redis = new Redis(await node.listening('redis'))
})

afterAll(async () => {
  redis.disconnect()
  await kv.close()
  await sandbox[Symbol.asyncDispose]()
})

async function download(page: Page): Promise<Buffer> {
  const [saved] = await Promise.all([
    page.waitForEvent('download'),
    button(page, 'Download').click()
  ])
  return readFileSync(await saved.path())
}

/** Expects a visible preview with exactly the pixels of `png`. */
async function expectPicture(page: Page, png: Buffer): Promise<void> {
  await page.getByRole('img', { name: 'Preview' }).locator('canvas').waitFor()
  const hasSamePixels = `(async () => {
    const bytes = Uint8Array.from(atob('${png.toString('base64')}'), (c) => c.charCodeAt(0))
    const picture = await createImageBitmap(new Blob([bytes]))
    const { width, height } = picture
    const expected = Object.assign(document.createElement('canvas'), { width, height })
    expected.getContext('2d').drawImage(picture, 0, 0)
    return document.querySelector('canvas').toDataURL() === expected.toDataURL()
  })()`
  await expect.poll(() => page.evaluate(hasSamePixels)).toBe(true)
}

async function writeOrders(): Promise<void> {
  const orders = defineTable({
    schema: z.object({
      id: z.number(),
      customer: z.string(),
      total: z.number(),
      placed: z.date(),
      items: z.array(z.string()),
      note: z.string().nullable()
    }),
    key: ['id'],
    indexes: { byCustomer: ['customer', 'placed'] }
  })
  const db = await openTables(kv, { orders }, { prefix: 'shop/' })
  await db.orders.insertMany(
    numbers(120).map((id) => ({
      id,
      customer: id % 2 ? 'ada' : 'bob',
      total: id * 1.5,
      placed: new Date(Date.UTC(2030, 0, 1 + id)),
      items: ['tea', 'milk'],
      note: id === 1 ? MARKUP : null
    }))
  )
}

test('a table is shown as rows and columns, and its raw keys are read-only', async () => {
  await writeOrders()
  const page = await open(`${url}/ui/#keys?prefix=shop/r/orders/`)
  await region(page, 'Keys').getByRole('link').last().click()
  await expectText(region(page, 'Key'), /read-only here.*Download/)
  expect(await button(page, /^(Edit|Delete…|New key)$/).count()).toBe(0)
  await expectAccessible(page)
  await link(page, 'Show the table').click()
  const rows = region(page, 'Table of rows')
  await expectText(rows, 'id customer total placed items note 0 bob 0 2030-01-01T00:00:00.000Z')
  await expectText(rows, MARKUP)
  expect(await page.locator('img').count()).toBe(0)
  await expectText(page.getByRole('main'), /120 rows.* byCustomer customer, placed not unique/)
  await expectAccessible(page)
  await button(page, 'Next').click()
  await expectText(rows, /note 50 bob/)
  await button(page, 'Previous').click()
  await expectText(rows, /note 0 bob/)
  await link(page, 'byCustomer').click()
  await field(page, 'customer is…').fill('bob')
  await button(page, 'Descending').click()
  await expect.poll(() => page.url()).toMatch(/(?=.*equals=bob)(?=.*reverse=true)/)
  await button(rows, '118').click()
  await expectText(page.getByRole('dialog'), '"total": 177')
  await expectAccessible(page)
  await button(page, 'Close').click()
  await link(page, 'All tables').click()
  await expectText(region(page, 'Tables'), 'orders id byCustomer 120 rows')
  await expectAccessible(page)
  await link(page, 'Keys').click()
  await button(page, 'New key').click()
  await field(page, 'Key').fill('shop/new')
  await button(page, 'Save').click()
  await expectText(region(page, 'New key'), 'belong to a layer')
  expect((await get(url, 'shop/new')).status).toBe(404)
})

test('files have their real size, a download and a preview', async () => {
  const page = await open(`${url}/ui/`)
  await expectText(page.getByRole('main'), 'All data is available')
  const picture = await page.screenshot()
  const log = 'é'.repeat(400_000)
  const files = await openFiles(kv)
  await files.write('photos/a #1?.png', picture)
  await files.write('photos/broken.png', SCRIPT)
  await files.write('photos/log.txt', `a${log}`)
  await Promise.all(numbers(110).map((i) => files.write(`many/${100 + i}`, '')))
  await link(page, 'Files').click()
  await link(page, 'photos/').click()
  await link(page, 'a #1?.png').click()
  const detail = region(page, 'File')
  await expectText(detail, `${count(picture.length)} bytes Type image/png`)
  await expectText(detail, '1,440 × 900 pixels')
  await expectPicture(page, picture)
  expect((await download(page)).equals(picture)).toBe(true)
  await expectAccessible(page)
  await link(page, 'broken.png').click()
  await expectText(detail, /cannot decode this picture.*<script>/)
  await link(page, 'log.txt').click()
  await expectText(detail, /800,001 bytes.* only the first 256 KiB.* aééé/)
  await expectAccessible(page)
  await field(page, 'Paths that start with…').fill('many/')
  await button(page, 'Next').click()
  await expectText(page.getByRole('rowheader'), /^200 .* 209$/)
  await field(page, 'Paths that start with…').fill('many/150')
  await expectText(page.getByRole('rowheader'), /^150$/)
  await page.goto(`${url}/ui/#files?file=missing`)
  await expectText(detail, 'does not exist')
})

test('a picture has a preview even if its type does not name its format', async () => {
  const page = await open(`${url}/ui/#files`)
  const picture = await page.screenshot()
  const files = await openFiles(kv)
  for (const [path, type] of [
    ['upload.PNG', 'application/octet-stream'],
    ['avatar', 'image/jpg']
  ] as const) {
    await files.write(path, picture, { type })
    await page.goto(`${url}/ui/#files?file=${path}`)
    await expectText(region(page, 'File'), new RegExp(`${type}.* 1,440 × 900 pixels`))
    await expectPicture(page, picture)
  }
})

test.each([
  ['text/html', SCRIPT, {}],
  ['image/svg+xml', `<svg xmlns="http://www.w3.org/2000/svg">${SCRIPT}</svg>`, {}],
  ['text/html', SCRIPT, { 'content-encoding': 'gzip' }]
])('a file of type %s is shown as text', async (type, text, headers) => {
  const body = 'content-encoding' in headers ? gzipSync(text) : text
  await fetch(`${url}/v1/files/active`, {
    method: 'PUT',
    body,
    headers: { ...headers, 'content-type': type }
  })
  const page = await open(`${url}/ui/#files?file=active`)
  await expectText(region(page, 'Preview'), text)
  expect(await download(page)).toEqual(Buffer.from(body))
  expect(await page.locator('main :is(iframe, object, embed, img, script)').count()).toBe(0)
  expect(await page.evaluate('window.leaked')).toBeUndefined()
})

test('a Redis database is one list with types and sizes, and can be searched', async () => {
  await redis.hset(
    'user:1',
    Object.fromEntries(numbers(5_000).map((i) => [`f${i}`, 'x'.repeat(40)]))
  )
  await redis.hset('user:{2}', 'name', 'Ada')
  await redis.zadd('scores', 1, MARKUP)
  await redis.xadd('events', '1-1', 'a', 'b')
  await redis.mset(numbers(150).flatMap((i) => [`visit:${100 + i}`, 'x']))
  const page = await open(`${url}/ui/#keys?key={redis:0}user:1`)
  await expectText(region(page, 'Key'), /belong to Redis.*Download/)
  expect(await button(page, /^(Edit|Delete…)$/).count()).toBe(0)
  await link(page, 'Redis').click()
  const keys = region(page, 'Redis keys')
  await expectText(keys, /user:1 hash 5,000 fields ≈ 2\d\d KiB user:\{2\} hash 1 field/)
  await expectText(keys, '154 keys in the database')
  await link(page, 'user:1').click()
  await expectText(region(page, 'Key'), /5,000 fields.*"f\d+".* the first page/)
  await expectAccessible(page)
  await button(region(page, 'Key'), 'Next').click()
  await expectText(region(page, 'Key'), 'one page of the value')
  await button(keys, 'Next').click()
  await expectText(page.getByRole('rowheader'), /^visit:196 .* visit:249$/)
  await field(page, 'A pattern, such as user:*').fill('*:2?9')
  await expectText(
    page.getByRole('rowheader'),
    /^visit:209 visit:219 visit:229 visit:239 visit:249$/
  )
})

test('Redis strings can be edited, and collections can be deleted', async () => {
  await redis.set('text', 'old', 'EX', 3_600)
  await redis.rpush('list', 'item')
  const page = await open(`${url}/ui/#redis?key=list`)
  await expectText(region(page, 'Key'), /list Length 1 item.*Download.*"item"/)
  expect(await button(page, 'Edit').count()).toBe(0)
  await button(page, 'Delete…').click()
  await button(page, 'Delete the key').click()
  await expectText(region(page, 'Key'), 'does not exist')
  expect(await redis.rpush('list', 'again')).toBe(1)
  await link(page, 'text').click()
  await button(page, 'Edit').click()
  await field(page, 'Value').fill('new')
  await button(page, 'Save').click()
  await expectText(region(page, 'Value'), 'new')
  expect(await redis.get('text')).toBe('new')
  expect(await redis.ttl('text')).toBeGreaterThan(0)
})

test('a search for keys points to the Redis keys that start with its prefix', async () => {
  await redis.mset('session[1]', 'Ada', 'session1', 'Bob')
  const page = await open(`${url}/ui/#keys?prefix=session[`)
  await link(page, 'Show them').waitFor()
  await expectAccessible(page)
  await link(page, 'Show them').click()
  await expectText(page.getByRole('rowheader'), /^session\[1\]$/)
})

test('charts have axes, and a node has its figures, weight and addresses', async () => {
  const { nodes } = (await (await fetch(`${url}/v1/cluster`)).json()) as { nodes: { id: string }[] }
  await kv.put('any', 1)
  await fetch(`${url}/v1/cluster/nodes/${nodes[0]?.id}/weight`, {
    method: 'PUT',
    body: '{"weight":2.5}'
  })
  await fetch(`${url}/v1/cluster`, { method: 'PATCH', body: '{"leaderZones":["east"]}' })
  const page = await open(`${url}/ui/`)
  await expectText(page.locator('.plot').last(), /^1 0.5 0 \d\d:\d\d:\d\d \d\d:\d\d:\d\d$/)
  await expectAccessible(page)
  await link(page, 'Cluster').click()
  const table = region(page, 'Table of nodes')
  await expectText(table, /east 4 4 2.5 \d+% [\d.,]+ \d+% [\d.]+ MiB [1-9][\d.,]* \w*B /)
  await expectText(table, new RegExp(`HTTP ${url} Redis redis://\\S+ libp2p /ip4/127.0.0.1/tcp/`))
  await expectText(region(page, 'Settings'), /Leader zones.* east/)
  await expectAccessible(page)
})
