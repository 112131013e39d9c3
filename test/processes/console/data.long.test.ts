import { execFileSync } from 'node:child_process'
import { readFileSync } from 'node:fs'
import process from 'node:process'
import { gzipSync } from 'node:zlib'
import { afterAll, beforeAll, expect, onTestFinished, test } from 'vitest'
import type { NodeProcess } from '../../../cluster/nodes.ts'
import type { KeyListing } from '../../../src/base/protocol/inspection/api.ts'
import { connect, msgpack } from '../../../src/client/index.ts'
import { cbor } from '../../../src/layers/cbor/index.ts'
import { queue } from '../../../src/layers/queue/queue.ts'
import { packTuple } from '../../../src/layers/tables/index.ts'
import { get, NodeSandbox, put, READY_MS_MAX } from '../../support/processes/harness.ts'
import {
  button,
  expectAccessible,
  expectText,
  field,
  link,
  region,
  textOf,
  useBrowser
} from './console-page.ts'

const open = useBrowser()
const sandbox = new NodeSandbox()
let node: NodeProcess
let url: string

beforeAll(async () => {
  node = sandbox.start('node', ['--bootstrap', '--partitions', '4'])
  url = await node.ready(READY_MS_MAX)
})
afterAll(() => sandbox[Symbol.asyncDispose]())

async function post(path: string, body: object): Promise<void> {
  const response = await fetch(`${url}/v1/${path}?timeout=60000`, {
    method: 'POST',
    body: JSON.stringify(body)
  })
  expect(response.status, await response.text()).toBe(200)
}

test('keys are browsed by folder, by page and with the keyboard', async () => {
  const ops = Array.from({ length: 150 }, (_, i) => ({
    put: `user:${100 + i}`,
    value: `{"id":9007199254740${100 + i}1}`
  }))
  await post('txn', { ops })
  const page = await open(url)
  await link(page, 'Keys').click()
  await link(page, 'user:').press('Enter')
  await expectText(page.locator(':focus'), /^user:1\d\d$/)
  await button(page, 'Next').click()
  await link(page, 'user:249').waitFor()
  await button(page, 'Previous').click()
  await link(page, 'user:100').press('ArrowDown')
  await page.keyboard.press('Enter')
  await expectText(region(page, 'Value'), '"id": 90071992547401011')
  await field(page, 'Go to').fill('248')
  await page.keyboard.press('Enter')
  await expectText(page.getByRole('rowheader'), /^user:248 user:249$/)
  await expectAccessible(page)
  await link(page, 'user:248').press('/')
  await page.keyboard.press('End')
  await page.keyboard.type('177')
  await expectText(page.getByRole('rowheader'), /^user:177$/)
  await page.keyboard.type('*')
  await expectText(page.getByRole('main'), 'Try user:177')
})

test('an edit overwrites no concurrent change, and keeps the text and the TTL', async () => {
  await put(url, 'title', 'first')
  const page = await open(`${url}/ui/#keys?key=title`)
  await button(page, 'Edit').click()
  await field(page, 'Value').fill('mine')
  await link(page, 'Query').click()
  await button(page, 'Send').waitFor()
  await put(url, 'title?ttl=3600000', 'theirs')
  await page.goBack()
  await button(page, 'Save').click()
  await expectText(region(page, 'Stored value'), 'theirs')
  expect((await get(url, 'title')).text).toBe('theirs')
  await expectAccessible(page)
  await button(page, /^Overwrite/).click()
  await expectText(region(page, 'Key'), /Expires in .*Download.* mine$/)
})

test('creating and deleting are conditional too', async () => {
  await put(url, 'taken', 'old')
  const page = await open(`${url}/ui/#keys`)
  await button(page, 'New key').click()
  await field(page, 'Key').fill('taken')
  await button(page, 'Save').click()
  await expectText(region(page, 'New key'), 'already exists')
  await field(page, 'Key').fill('fresh')
  await field(page, 'TTL').fill('soon')
  await button(page, 'Save').click()
  await expectText(region(page, 'New key'), 'must be a duration')
  await field(page, 'TTL').fill('50 min')
  await button(page, 'Save').click()
  await button(page, 'Delete…').click()
  await put(url, 'fresh', 'changed')
  await button(page, 'Delete the key').click()
  await expectText(page.getByRole('dialog'), 'the condition failed')
  await button(page, 'Cancel').click()
  await expectText(region(page, 'Value'), 'changed')
  await button(page, 'Delete…').click()
  await button(page, 'Delete the key').click()
  await expectText(region(page, 'Key'), 'does not exist')
})

test('markup, control characters, invalid UTF-8 and long lines stay text', async () => {
  const markup = '<img src=x onerror=alert(1)>'
  const binary = Buffer.from('odd:\xff\r\n\\x41\0', 'latin1')
  const encoded = { base64: binary.toString('base64') }
  const ops = [
    { put: `odd:${markup}`, value: markup },
    { put: 'odd:\u202egnp', value: 'x'.repeat(1024 * 1024) },
    { put: encoded, value: encoded }
  ]
  await post('txn', { ops })
  const page = await open(`${url}/ui/#keys?prefix=odd:`)
  await link(page, /img/).click()
  await expectText(region(page, 'Value'), markup)
  expect(await page.locator('img').count()).toBe(0)
  await link(page, /U\+202E/).click()
  await expectText(region(page, 'Key'), 'first 4.0 KiB of 1.0 MiB')
  await expectAccessible(page)
  await link(page, /\\xff/).click()
  await expectText(region(page, 'Value'), '6f 64 64 3a ff 0d 0a')
  await button(page, 'Edit').click()
  await field(page, 'Value').fill(`${await field(page, 'Value').inputValue()}!`)
  await button(page, 'Save').click()
  await expectText(region(page, 'Value'), '00 21')
  const [download] = await Promise.all([
    page.waitForEvent('download'),
    button(page, 'Download').click()
  ])
  expect(readFileSync(await download.path())).toEqual(Buffer.concat([binary, Buffer.from('!')]))
})

test('a compressed value is shown as it is stored', async () => {
  await fetch(`${url}/v1/kv/page`, {
    method: 'PUT',
    headers: { 'content-encoding': 'gzip' },
    body: gzipSync('hello')
  })
  const page = await open(`${url}/ui/#keys?key=page`)
  await expectText(region(page, 'Value'), '1f 8b')
  expect(await button(page, 'Edit').count()).toBe(0)
})

test('a slow listing shows its first rows, and then all', async () => {
  for (const key of ['slow:1', 'slow:2']) await put(url, key, '')
  const page = await open(`${url}/ui/`)
  const rest = Promise.withResolvers<void>()
  await page.route(/delimiter/, async (route) => {
    const json = (await (
      await fetch(
        route
          .request()
          .url()
          .replace(/&partialAfter=\d+/, '')
      )
    ).json()) as KeyListing
    if (!route.request().url().includes('partialAfter'))
      await rest.promise.then(() => route.fulfill({ json }))
    else
      await route.fulfill({
        json: { ...json, entries: json.entries.slice(1), missingPartitions: 3 }
      })
  })
  await page.goto(`${url}/ui/#keys?prefix=slow:`)
  await expectText(region(page, 'Keys'), /TTL slow:2 .* Reading 3 more partitions/)
  rest.resolve()
  await expectText(region(page, 'Keys'), /slow:1 .* slow:2 .* 2 keys/)
})

test('a value of the cbor codec is shown with its types', async () => {
  const seeds = await node.listening()
  await using kv = await connect({ seeds, codec: cbor(), timeout: READY_MS_MAX })
  await kv.put('typed', new Map([[1n, new Set(['<b>'])]]))
  const page = await open(`${url}/ui/#keys?key=typed`)
  await expectText(region(page, 'Value'), 'Map { 1n: Set [ "<b>" ] }')
})

test('the msgpack codec can read its values and counters after an edit', async () => {
  const kv = await connect({
    seeds: await node.listening(),
    codec: msgpack(),
    timeout: READY_MS_MAX
  })
  onTestFinished(() => kv.close())
  await kv.put('packed', { name: 'Ada', id: 2n ** 60n })
  await kv.increment('count')
  const page = await open(`${url}/ui/#keys?key=packed`)
  await expectText(region(page, 'Value'), '"name": "Ada", "id": "1152921504606846976"')
  await button(page, 'Edit').click()
  await field(page, 'Value').fill((await field(page, 'Value').inputValue()).replace('Ada', 'Bob'))
  await button(page, 'Save').click()
  await expectText(page.locator(':focus'), '"name": "Bob"')
  expect(await kv.get('packed')).toEqual({ name: 'Bob', id: 2n ** 60n })
  await page.goto(`${url}/ui/#keys?key=count`)
  await expectText(region(page, 'Key'), 'Type counter')
  await button(page, 'Edit').click()
  await field(page, 'Value').fill('7')
  await field(page, 'TTL').fill('2h')
  await kv.increment('count')
  await button(page, 'Save').click()
  await button(page, /^Overwrite/).click()
  await expectText(region(page, 'Key'), /Expires in [12] h.*Download.* 7$/)
  expect(await kv.get('count')).toBe(7)
})

test('a semaphore shows its limit, and a release says that it deletes leased keys', async () => {
  await using kv = await connect({ seeds: await node.listening() })
  await using slot = await kv.lock('renderers', { limit: 3, owner: 'Ada' })
  await kv.put('{renderers}ada', 1, { lease: slot })
  const page = await open(`${url}/ui/#locks?prefix=renderers&key=renderers`)
  await expectText(region(page, 'Locks'), 'Ada limit 3, 1 leased key')
  await expectText(region(page, 'Lock'), '1 of 3 in use')
  await expectAccessible(page)
  await button(page, 'Release…').click()
  await expectText(page.getByRole('dialog'), 'This deletes 1 leased key.')
  await button(page, 'Release the lock').click()
  await expect.poll(() => kv.has('{renderers}ada')).toBe(false)
})

test('queues show their jobs, and lead to their keys', async () => {
  await using kv = await connect({ seeds: await node.listening() })
  const mails = queue(kv.namespace('shop/'), 'mails', { codec: msgpack() })
  await mails.add({ to: 'ada' })
  const page = await open(`${url}/ui/#queues`)
  await mails.add([2], { delay: 600_000 })
  await expectText(page.getByRole('row', { name: 'shop/mails' }), /mails 2 1 \d+\ss 0$/)
  await expectAccessible(page)
  await page.getByRole('link', { name: 'shop/mails' }).click()
  await expectText(
    region(page, 'Jobs'),
    /"to": ?"ada"} [\d-]{10} [\d:]{8} waiting \[2] .* due in \d+ min/
  )
  await link(page, 'Show the keys').click()
  await expectText(region(page, 'Keys'), /TTL …\/delay\/ .* …\/pending\//)
})

test('tuples are listed as their parts, also if their bytes contain a delimiter', async () => {
  await using kv = await connect({ seeds: await node.listening() })
  for (const part of [1001, 26, 'a/b'])
    await kv.namespace('bill:').put(packTuple(['ada', part]), part)
  const page = await open(`${url}/ui/#keys?prefix=bill:`)
  await expectText(
    page.getByRole('rowheader'),
    'bill:["ada", 26] bill:["ada", 1001] bill:["ada", "a/b"]'
  )
  await link(page, 'bill:["ada", 26]').click()
  await expectText(region(page, 'Value'), '26')
})

test('the cluster view shows the busiest keys', async () => {
  await using kv = await connect({ seeds: await node.listening() })
  await Promise.all(Array.from({ length: 2_000 }, () => kv.get('popular')))
  const page = await open(`${url}/ui/#cluster`)
  await expectText(page.getByRole('row', { name: 'popular' }), /popular [\d,]+$/)
  await expectAccessible(page)
})

test('the pages of locks say which rows they show, and Next stays in its place', async () => {
  await using kv = await connect({ seeds: await node.listening() })
  const names = Array.from({ length: 250 }, (_, i) => `paged:${1_000 + i}`)
  const locks = await Promise.all(names.map((name) => kv.lock(name)))
  const page = await open(`${url}/ui/#locks?prefix=paged:&sort=key`)
  await page.setViewportSize({ width: 1280, height: 800 })
  const places: unknown[] = []
  for (const first of [0, 100, 200]) {
    if (first > 0) await button(page, 'Next').click()
    await expectText(
      region(page, 'Locks'),
      new RegExp(`${names[first]} .* ${first + 1} to \\d+ of 250 held`)
    )
    expect(await page.evaluate('scrollY')).toBe(0)
    places.push(await button(page, 'Next').boundingBox())
    await page.evaluate('scrollTo(0, 1000)')
  }
  expect(places).toEqual([places[0], places[0], places[0]])
  expect(await button(page, 'Next').isDisabled()).toBe(true)
  await Promise.all(locks.map((lock) => lock.release()))
})

test('changes under a prefix appear live', async () => {
  const page = await open(`${url}/ui/#keys?prefix=job:`)
  const changes = region(page, 'Live changes')
  const writeAndRead = async (): Promise<string> => {
    await put(url, 'unrelated', '')
    await put(url, 'job:1', '')
    return await textOf(changes)
  }
  await expect.poll(writeAndRead, { interval: 500 }).toContain('job:1')
  expect(await textOf(changes)).not.toContain('unrelated')
  await link(region(page, 'Keys'), 'job:1').waitFor()
})

test('a lock shows its holder and queue, and passes on when it is released', async () => {
  const acquire = (owner: string) => post('locks/report', { owner, ttl: 600_000, wait: 600_000 })
  await acquire('writer')
  const waiter = acquire('<b>next</b>')
  const page = await open(`${url}/ui/#locks`)
  await link(page, 'report').click()
  await expectText(region(page, 'Lock'), /Held by writer .* 1 <b>next<\/b>/)
  await expectAccessible(page)
  await button(page, 'Release…').click()
  await expectText(page.getByRole('dialog'), 'The lock passes to <b>next</b>')
  await expectText(page.locator(':focus'), /^Cancel$/)
  await button(page, 'Release the lock').click()
  await waiter
  await expectText(region(page, 'Lock'), /Held by <b>next.* Nobody is waiting/)
})

test('a query, its curl command and its TypeScript all do the same', async () => {
  const [key, value] = ["it's a/../b?", '@file $HOME "\\ `x` \'\nü']
  const take = async (): Promise<string> => {
    const { text } = await get(url, encodeURIComponent(key))
    await put(url, encodeURIComponent(key), '')
    return text
  }
  const page = await open(`${url}/ui/#query?call=put`)
  const code = region(page, 'Code')
  await field(page, 'key').fill(key)
  await field(page, 'body').fill(value)
  await button(page, 'Send').click()
  await expectText(region(page, 'Response'), /200 OK.*"revision"/)
  expect(await take()).toBe(value)
  execFileSync('bash', ['-c', await textOf(code)], { stdio: 'pipe' })
  expect(await take()).toBe(value)
  await button(page, 'TypeScript').click()
  await expectText(code, 'kv.put')
  execFileSync(process.execPath, ['--input-type=module', '-e', await textOf(code)])
  expect(await take()).toBe(value)
  await expectAccessible(page)
})
