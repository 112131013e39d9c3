import { afterAll, beforeAll, expect, test } from 'vitest'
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
const cluster = sandbox.cluster({ partitions: 8 })

beforeAll(async () => {
  await cluster.start()
})
afterAll(() => sandbox[Symbol.asyncDispose]())

test('the overview shows the health and the partition of a key', async () => {
  const page = await open(`${cluster.urls[0]}/ui/`)
  await expectText(page.getByRole('main'), /All data is available\. .* any one node can fail/)
  await field(page, 'Locate a key').fill('user:1')
  await expectText(page.locator('output'), 'Partition 6 led by')
  await expectAccessible(page)
  await button(page, 'Change leader…').click()
  const [request] = await Promise.all([
    page.waitForRequest(/partitions\/6\/leader$/),
    button(page, /^Make/).click()
  ])
  expect(request.postDataJSON()).toEqual({ node: expect.stringMatching(/^12D3/) })
})

test('a node is added, drained and removed, each after its plan', {
  timeout: 240_000
}, async () => {
  const page = await open(`${cluster.urls[0]}/ui/#cluster`)
  const dialog = page.getByRole('dialog')
  await expectText(region(page, 'Nodes'), 'add a node before you drain')
  await page.route('**/v1/cluster/plan?replicas=1', async (route) => {
    const plan = await (await route.fetch()).json()
    await route.fulfill({ json: { ...plan, sizeUnknown: true } })
  })
  await button(page, 'Change: Replicas').click()
  await field(page, 'Replicas').fill('1')
  await expectText(dialog, /one failed node makes data unavailable.* Now After/)
  await expectText(dialog, /Unknown: a node did not answer(?!.*Takes about)/)
  await button(page, 'Cancel').click()
  await button(page, 'Change: Move rate').click()
  await field(page, 'Move rate').fill('64 MiB/s')
  await button(page, 'Set to 64MiB').click()
  await dialog.waitFor({ state: 'detached' })
  await expectText(region(page, 'Settings'), '64MiB')
  await button(page, 'Add a node…').click()
  await expectText(region(page, 'Plan'), 'The new node')
  await expectAccessible(page)
  const seed = /--seed \S+/.exec(await textOf(dialog))?.[0].split(' ') ?? []
  const added = sandbox.start('added', seed)
  const name = new URL(await added.ready(READY_MS_MAX)).host
  await expectText(dialog, `${name} has joined`)
  await button(page, 'Close').click()
  const row = region(page, 'Table of nodes').getByRole('row', { name }).first()
  await expectText(row, /up – \d [1-9]/)
  // The row also counts replicas that are still arriving, and a drain would only cancel those.
  const readStatus = async () => (await fetch(`${cluster.urls[0]}/v1/cluster`)).json()
  await expect
    .poll(readStatus, { timeout: READY_MS_MAX, interval: 200 })
    .toMatchObject({ moves: { running: 0, waiting: 0 } })
  await button(row, `Drain ${name}`).click()
  await expectText(dialog, new RegExp(`Takes about.* ${name} [1-9] 0`))
  await button(dialog, `Drain ${name}`).click()
  await expectText(row, 'drained – 0 0')
  await region(page, 'Moving replicas').waitFor({ state: 'detached' })
  await expectAccessible(page)
  await button(row, `Remove ${name}`).click()
  await button(dialog, `Remove ${name}`).click()
  await row.waitFor({ state: 'detached' })
})

test('a page continues through another node when its own is killed', async () => {
  const [first = '', second = ''] = cluster.urls
  const name = new URL(first).host
  await put(first, 'note?timeout=60000', 'before')
  const page = await open(`${first}/ui/`)
  const main = page.getByRole('main')
  await expectText(main, 'All data is available')
  await cluster.kill(0)
  await expectText(main, 'stopped responding. This page continues through')
  await expectText(main, `All data is available, but ${name} is down.`)
  await expectAccessible(page)
  await link(page, 'Keys').click()
  await link(page, 'note').click()
  await button(page, 'Edit').click()
  await field(page, 'Value').fill('after')
  await button(page, 'Save').click()
  await expect.poll(() => get(second, 'note')).toEqual({ status: 200, text: 'after' })
  await link(page, 'Overview').click()
  await cluster.kill(1)
  await expectText(main, 'No data is available')
  await cluster.kill(2)
  await expectText(main, /No connection to .* The state of the cluster is unknown/)
  expect(await link(main, name).getAttribute('href')).toBe(`${first}/ui/#overview`)
})
