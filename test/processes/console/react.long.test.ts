import { once } from 'node:events'
import { readFileSync, writeFileSync } from 'node:fs'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { join } from 'node:path'
import { afterAll, beforeAll, expect, test } from 'vitest'
import { freePorts } from '../../../cluster/ports.ts'
import { launchChromium } from '../../support/processes/chromium.ts'
import { NodeSandbox } from '../../support/processes/harness.ts'
import { Consumer } from '../consumer.ts'
import { bundle, pageOf } from '../installed/runtime-bundle.ts'
import type * as Program from './react-program.ts'

/** These exist in the page. */
declare const program: typeof Program
declare const container: Element

const PROGRAM = readFileSync(new URL('react-program.ts', import.meta.url), 'utf8')
const MANUAL = readFileSync(new URL('../../../docs/reference/react.md', import.meta.url), 'utf8')

const consumer = new Consumer()
beforeAll(async () => void (await consumer.install({ allPackages: true })))
afterAll(() => consumer[Symbol.dispose]())

const pageWith = (names: string) => {
  const packageOf = (name: string): string =>
    name.startsWith('use')
      ? '/react'
      : /Table/.test(name)
        ? '/tables'
        : name === 'queue'
          ? '/queue'
          : ''
  const lines = names
    .match(/\w+/g)
    ?.map((name) => `export { ${name} } from 'keymesh${packageOf(name)}'`)
  return pageOf(consumer, lines?.join('\n') ?? '')
}

test('pages have the sizes that the manual states', async () => {
  const rows = [...MANUAL.matchAll(/\| (`.+`) \| (\d+) kB \|$/gm)]
  expect(rows).toHaveLength(4)
  for (const [, names = '', stated] of rows) {
    const { bytes } = await pageWith(names)
    expect
      .soft(Math.abs(bytes - 1_000 * Number(stated)), `${names}: ${bytes} bytes`)
      .toBeLessThan(1_500)
  }
})

test.each([
  ['hasCode', /routing/],
  ['connectReader useKey', /tables|lock-manager|transaction-callback|client\/keymesh/],
  ['createReader useKey', /tables|lock-manager|transaction-callback|client\/keymesh/],
  ['createReader', /settings\/(table|types)/],
  ['connect', /mirror|subscription|layers|client\/(locks\/hold|codecs\/msgpack)\.js/],
  ['connect queue', /cron/]
])('a page with %s loads nothing of %s', async (names, unused) => {
  const { modules } = await pageWith(names)
  expect(modules).toContain('base/protocol/errors.js')
  expect(modules.filter((name) => unused.test(name))).toEqual([])
})

test('a page keeps the definition of Symbol.asyncDispose', async () => {
  expect((await pageWith('connectReader')).modules).toContain('base/platform/async-dispose.js')
})

test.each(['dist', 'dist/browser'])('the hooks in %s are marked as client code', (folder) => {
  const code = readFileSync(join(consumer.installed, folder, 'layers/react/index.js'), 'utf8')
  expect(code).toMatch(/^"use client"/)
})

async function renderOnServer(): Promise<string> {
  const source = `${PROGRAM}\nprocess.stdout.write(render())`
  writeFileSync(
    join(consumer.directory, 'server.js'),
    await bundle(consumer, source, { bundle: false })
  )
  return `<main id="container">${await consumer.run('server.js', [])}</main>`
}

async function serve(html: string) {
  const site = createServer((_, response) =>
    response.setHeader('content-type', 'text/html').end(html)
  )
  await once(site.listen(0, '127.0.0.1'), 'listening')
  return site
}

async function startCluster(sandbox: NodeSandbox, origin: string) {
  const [http = 0] = await freePorts(1)
  const args = ['--allow-origin', origin]
  return await sandbox.cluster({ nodes: 1, partitions: 2, portsOf: () => ({ http }), args }).start()
}

test('a page hydrates in strict mode, and stays exact through an outage', async () => {
  await using site = await serve(await renderOnServer())
  const origin = `http://127.0.0.1:${(site.address() as AddressInfo).port}`
  await using sandbox = new NodeSandbox()
  const cluster = await startCluster(sandbox, origin)
  await using browser = await launchChromium()
  const page = await browser.newPage()
  const errors: string[] = []
  page.on('pageerror', ({ message }) => errors.push(message))
  page.on('console', (line) => line.type() === 'error' && errors.push(line.text()))
  const shows = (text: string) =>
    expect.poll(async () => (await page.locator('p').allTextContents()).join('; ')).toBe(text)
  await page.goto(origin)
  await shows('connecting; loading rendered; loading rendered; loading []; loading []')

  await page.addScriptTag({
    content: await bundle(consumer, PROGRAM, { format: 'iife', globalName: 'program' })
  })
  const seed = String(cluster.urls[0]).replace('http', 'ws')
  const shop = await page.evaluateHandle((seeds) => program.hydrate(container, seeds), seed)
  const watches = () => shop.evaluate((it) => it.countWatches())
  await shop.evaluate(async ({ kv, db }) => {
    await kv.put('site/banner', 'sale')
    await kv.put('stock/tea', 3)
    await db.orders.insertMany(['ada', 'bob'].map((owner, id) => ({ owner, id })))
  })
  await shows('connected; live sale; live sale; live [stock/tea,3]; live [0]')
  expect(await watches(), 'the connection, the key, two prefixes and the query').toBe(5)
  await shop.evaluate((it) => it.showOwner('bob'))
  await shows('connected; live sale; live sale; live [stock/tea,3]; live [1]')

  const invoices = () => page.locator('li').allTextContents()
  await shop.evaluate(async ({ kv, packTuple }) => {
    for (const [i, number] of [1010, 1008, 2, 1009].entries())
      await kv.namespace('invoice:').put(packTuple(['ada', number]), i)
  })
  await expect.poll(invoices).toEqual(['2 2', '1008 1', '1009 3', '1010 0'])

  await cluster.kill(0)
  await shows('disconnected; stale sale; stale sale; stale [stock/tea,3]; stale [1]')
  await cluster.restart(0)
  await shop.evaluate(({ kv }) => kv.delete('stock/tea'))
  await shows('connected; live sale; live sale; live []; live [1]')
  await shop.evaluate((it) => it.kv.namespace('invoice:').delete(it.packTuple(['ada', 1009])))
  await expect.poll(invoices).toEqual(['2 2', '1008 1', '1010 0'])
  await shop.evaluate(({ root }) => root.unmount())
  await expect.poll(watches).toBe(0)
  expect(errors.filter((text) => !text.startsWith('WebSocket connection'))).toEqual([])
})
