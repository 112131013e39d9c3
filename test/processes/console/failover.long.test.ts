import { readFileSync } from 'node:fs'
import { afterAll, afterEach, beforeAll, expect, test } from 'vitest'
import { get, NodeSandbox, put, READY_MS_MAX } from '../../support/processes/harness.ts'
import { button, expectText, field, link, region, useBrowser } from './console-page.ts'

const MIB = 1024 * 1024

const open = useBrowser()
const sandbox = new NodeSandbox()
const cluster = sandbox.cluster({ partitions: 2 })

beforeAll(async () => {
  await cluster.start()
})
afterEach(() => cluster.restartExited())
afterAll(() => sandbox[Symbol.asyncDispose]())

test('a save whose node dies before it responds is repeated without a conflict', async () => {
  const [first = '', second = ''] = cluster.urls
  await put(first, 'note?timeout=60000', 'before')
  const page = await open(`${first}/ui/#keys?key=note`)
  await button(page, 'Edit').click()
  await field(page, 'Value').fill('after')
  await page.route(`${first}/v1/kv/*`, async (route) => {
    if (route.request().method() !== 'PUT') return await route.continue()
    await route.fetch()
    await cluster.kill(0)
    await route.abort()
  })
  await button(page, 'Save').click()
  await expectText(page.getByRole('main'), 'This page continues through')
  expect((await get(second, 'note?timeout=60000')).text).toBe('after')
  await button(page, 'Save').click()
  await expectText(region(page, 'Key'), /Download.* after$/)
})

test('a download continues in another view, and resumes through another node', async () => {
  const [, second = ''] = cluster.urls
  const body = Buffer.from(Uint32Array.from({ length: 5 * MIB }, (_, i) => i).buffer)
  expect((await fetch(`${second}/v1/files/large`, { method: 'PUT', body })).status).toBe(200)
  const page = await open(`${second}/ui/#files?file=large`)
  await region(page, 'Preview').waitFor()
  const network = await page.context().newCDPSession(page)
  const limitRate = (downloadThroughput: number) =>
    network.send('Network.emulateNetworkConditions', {
      offline: false,
      latency: 0,
      uploadThroughput: -1,
      downloadThroughput
    })
  await network.send('Network.enable')
  await limitRate(MIB / 8)
  await button(page, 'Download').click()
  await link(page, 'Tables').click()
  await expectText(page.getByRole('status'), /Downloading large [\d.]+ [KM]iB of 20/)
  const resumed = page.waitForResponse((response) => response.status() === 206)
  const saved = page.waitForEvent('download', { timeout: 2 * READY_MS_MAX })
  await cluster.kill(1)
  await limitRate(-1)
  expect((await resumed).url()).not.toContain(second)
  expect(readFileSync(await (await saved).path()).equals(body)).toBe(true)
})
