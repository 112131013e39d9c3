import { afterAll, beforeAll, expect, test } from 'vitest'
import { NodeSandbox } from '../../support/processes/harness.ts'
import { button, expectText, field, link, region, useBrowser } from './console-page.ts'

const open = useBrowser()
const sandbox = new NodeSandbox()
const cluster = sandbox.cluster({ nodes: 4, partitions: 2 })

beforeAll(async () => {
  await cluster.start()
})
afterAll(() => sandbox[Symbol.asyncDispose]())

const send = (method: string, path: string, body?: object) =>
  fetch(`${cluster.urls[1]}/v1/${path}`, { method, body: body ? JSON.stringify(body) : null })
const nameOf = (i: number) => new URL(cluster.urls[i] ?? '').host

test('history is erased only after its loss was accepted', async () => {
  await send('PATCH', 'cluster?timeout=60000', { historyMs: 3_600_000 })
  const page = await open(`${cluster.urls[0]}/ui/#query?call=setCluster`)
  const dialog = page.getByRole('dialog')
  const changes: unknown[] = []
  page.on('request', (request) => request.method() === 'PATCH' && changes.push(request.postData()))
  await field(page, 'body').fill('{"historyMs": 0}')
  await button(page, 'Send…').click()
  await expectText(dialog, 'This erases the history of up to 1h')
  await button(dialog, 'Cancel').click()
  await link(page, 'Cluster').click()
  await button(page, 'Change: History').click()
  await field(page, 'History').fill('off')
  await expectText(dialog, 'This erases the history of up to 1h')
  for (const key of ['Enter', 'Enter', 'Control+Enter']) await page.keyboard.press(key)
  await dialog.getByRole('checkbox').check()
  expect(changes).toEqual([])
  await button(dialog, 'Set to off').click()
  await expectText(region(page, 'Events'), 'The setting history changed from 1h to 0.')
})

test('the table of nodes fits into 1,280 px', async () => {
  const page = await open(`${cluster.urls[0]}/ui/#cluster`)
  await page.setViewportSize({ width: 1280, height: 800 })
  const table = region(page, 'Table of nodes')
  await expectText(table, /MiB.* Version/)
  const [frame, content] = [await table.boundingBox(), await table.getByRole('table').boundingBox()]
  expect(content?.width).toBeCloseTo(frame?.width ?? 0, 0)
})

test('the locks say when a page or a holder is gone', async () => {
  const { token } = (await (await send('POST', 'locks/job', { ttl: 60_000 })).json()) as {
    token: number
  }
  const page = await open(`${cluster.urls[0]}/ui/#locks?offset=100`)
  await link(page, 'Go to the first page').click()
  await link(page, 'job').click()
  await button(page, 'Release…').click()
  await send('DELETE', `locks/job?token=${token}`)
  await button(page, 'Release the lock').click()
  await expectText(page.getByRole('dialog'), 'This holder no longer has the lock.')
})

test('a page moves to another node when its own is removed', { timeout: 180_000 }, async () => {
  const page = await open(`${cluster.urls[0]}/ui/#cluster`)
  await button(page, `Remove ${nameOf(0)}`).click()
  await button(page.getByRole('dialog'), `Remove ${nameOf(0)}`).click()
  await page.waitForURL(({ host }) => host !== nameOf(0))
  await expectText(page.getByRole('main'), `${nameOf(0)} was removed from the cluster. This page`)
  await expectText(region(page, 'Events'), `Node ${nameOf(0)} was removed.`)
})

test('the figures of a dead node are said to be missing', async () => {
  await cluster.kill(3)
  const page = await open(`${cluster.urls[1]}/ui/`)
  await expectText(region(page, 'Errors by code'), `The figures of ${nameOf(3)} are missing.`)
  await page.goto(`${cluster.urls[1]}/ui/#cluster`)
  await button(page, `Restart ${nameOf(3)}`).click()
  await expectText(page.getByRole('dialog'), 'npm run cluster')
})
