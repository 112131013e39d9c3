import { once } from 'node:events'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { expect, onTestFinished, test } from 'vitest'
import { z } from 'zod'
import { connect } from '../../../src/client/index.ts'
import { openFiles } from '../../../src/layers/files/index.ts'
import { PermanentError, queue } from '../../../src/layers/queue/index.ts'
import { defineTable, openTables } from '../../../src/layers/tables/index.ts'
import { FOREIGN_HOST } from '../../support/processes/chromium.ts'
import { runCommand } from '../../support/processes/command.ts'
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
const SINGLE = ['--bootstrap', '--partitions', '1']

const commandLine =
  (seed: string) =>
  async (line: string): Promise<string> => {
    const run = await runCommand([...line.split(' '), '--timeout', '60s', '--seed', seed])
    expect(run.code, run.stderr).toBe(0)
    return run.stdout.toString()
  }

test('a user signs in, and is offered only what the role allows', async () => {
  await using sandbox = new NodeSandbox()
  const node = sandbox.start('node', SINGLE)
  const url = await node.ready(READY_MS_MAX)
  const keymesh = commandLine(await node.listening())
  await put(url, 'cart:1', 'tea')
  await keymesh('role add admin --admin')
  await keymesh('user add root --role admin')
  await keymesh('role add support --read cart:')
  const token = await keymesh('user add ada --role support')
  const page = await open(`${url}/ui/`)
  await expectText(page.getByRole('main'), 'All data is available')
  await keymesh('auth enable')
  await page.getByLabel('Token').fill('wrong')
  await button(page, 'Sign in').click()
  await expectText(page.getByRole('alert'), 'token')
  await expectAccessible(page)
  await page.getByLabel('Token').fill(token)
  await button(page, 'Sign in').click()
  await expectText(page.getByRole('navigation').getByRole('listitem'), /^Keys Query$/)
  await link(page, 'cart:').click()
  await link(page, 'cart:1').click()
  await page.reload()
  await expectText(region(page, 'Value'), 'tea')
  expect(await button(page, /Edit|Delete|New key/).count()).toBe(0)
  await link(page, 'Query').click()
  await field(page, 'key').fill('secret')
  await button(page, 'Send').click()
  await expectText(region(page, 'Response'), '403 Forbidden')
  expect(await page.content()).not.toContain(token.trim())
  await button(page, 'Sign out ada').click()
  await page.reload()
  await button(page, 'Sign in').waitFor()
})

test('dead letters are paged, and only a writer can retry and discard them', async () => {
  await using sandbox = new NodeSandbox()
  const node = sandbox.start('node', SINGLE)
  const url = await node.ready(READY_MS_MAX)
  const keymesh = commandLine(await node.listening())
  {
    await using kv = await connect({ seeds: await node.listening(), timeout: READY_MS_MAX })
    for (const name of ['mails', 'bills']) {
      const jobs = queue<{ order: number }>(kv.namespace('shop/'), name)
      await Promise.all(Array.from({ length: 52 }, (_, order) => jobs.add({ order })))
      void jobs.work({ concurrency: 16, onError: () => {} }, ({ value }) => {
        throw new PermanentError(`<b>order ${value.order}</b> has no address`)
      })
      await expect.poll(() => jobs.counts(), { timeout: READY_MS_MAX }).toMatchObject({ dead: 52 })
    }
  }
  await keymesh('role add admin --admin')
  await keymesh('user add root --role admin')
  await keymesh('role add support --read shop/ --write shop/queue/{mails}/')
  const token = await keymesh('user add ada --role support')
  await keymesh('auth enable')
  const page = await open(`${url}/ui/#keys?prefix=shop/queue/{mails}/dead/`)
  await page.getByLabel('Token').fill(token)
  await button(page, 'Sign in').click()
  await link(page, 'Show the jobs').click()
  const list = region(page, 'Jobs')
  await expectText(list, '50 dead letters')
  await button(page, 'Next').click()
  await expectText(list, '2 dead letters')
  await list.getByRole('link').first().click()
  await expectText(region(page, 'Last error'), /<b>order 50<\/b>.*access.long.test/)
  await expectAccessible(page)
  await button(page, 'Retry').click()
  await expectText(list, '1 dead letter ')
  await list.getByRole('link').click()
  await button(page, 'Discard…').click()
  await button(page, 'Discard').click()
  await expectText(list, ' 0 dead letters')
  await button(page, 'Pending').click()
  await list.getByRole('link').click()
  await expectText(region(page, 'Job'), /waiting .*"order": 50/)
  await page.goto(`${url}/ui/#queues?prefix=shop/&queue=bills&list=dead`)
  await expectText(list, '50 dead letters')
  await list.getByRole('link').first().click()
  await expectText(region(page, 'Value'), '"order": 0')
  expect(await button(page, /Retry|Discard/).count()).toBe(0)
  await page.goto(`${url}/ui/#queues?queue=secret`)
  await expectText(page.getByRole('main'), 'do not let you read')
})

test('the menu leads to the stores with a custom prefix that a user may read', async () => {
  await using sandbox = new NodeSandbox()
  const node = sandbox.start('node', SINGLE)
  const url = await node.ready(READY_MS_MAX)
  const keymesh = commandLine(await node.listening())
  {
    await using kv = await connect({ seeds: await node.listening(), timeout: READY_MS_MAX })
    const orders = defineTable({ schema: z.object({ id: z.number() }), key: ['id'] })
    await openTables(kv, { orders }, { prefix: 'café/' })
    await (await openFiles(kv, { prefix: 'app/media/' })).write('menu.txt', 'tea')
  }
  await keymesh('role add admin --admin')
  await keymesh('user add root --role admin')
  await keymesh('role add staff --read cart: --read café/ --read app/')
  const token = await keymesh('user add ada --role staff')
  await keymesh('auth enable')
  const page = await open(`${url}/ui/`)
  await page.getByLabel('Token').fill(token)
  await button(page, 'Sign in').click()
  await expectText(page.getByRole('navigation').getByRole('listitem'), /^Keys Tables Files Query$/)
  await link(page, 'Tables').click()
  await expectText(region(page, 'Tables'), 'orders')
  await link(page, 'Files').click()
  await expectText(region(page, 'Files'), 'menu.txt')
})

test.each([{ flags: [] }, { flags: ['--insecure', '--http', '0.0.0.0:0'] }])(
  'other sites can neither write nor read through a node without a token: $flags',
  async ({ flags }) => {
    await using sandbox = new NodeSandbox()
    const { port } = new URL(await sandbox.start('node', [...SINGLE, ...flags]).ready(READY_MS_MAX))
    const url = `http://127.0.0.1:${port}`
    await put(url, 'script', 'window.leaked = true')
    const site = createServer((_, response) => {
      response
        .setHeader('content-type', 'text/html')
        .end(`<script src="${url}/v1/kv/script"></script>`)
    })
    onTestFinished(() => void site.close())
    await once(site.listen(0, '127.0.0.1'), 'listening')
    const increment = (origin: string): string =>
      `fetch('${origin}/v1/kv/n/increment', { method: 'POST', mode: 'no-cors' }).catch(String)`
    for (const host of [FOREIGN_HOST, '127.0.0.1']) {
      const page = await open(`http://${host}:${(site.address() as AddressInfo).port}`)
      await page.evaluate(increment(url))
      expect(await page.evaluate('window.leaked')).toBeUndefined()
    }
    const rebound = await open(`${url.replace('127.0.0.1', FOREIGN_HOST)}/livez`)
    await rebound.evaluate(increment(''))
    for (const headers of ['{}', "{ 'accept-language': '', 'user-agent': 'curl' }"]) {
      const read = `fetch('/v1/kv/script', { headers: ${headers} }).then(({ status }) => status)`
      expect(await rebound.evaluate(read)).toBe(403)
    }
    expect((await get(url, 'n')).status).toBe(404)
    await (await open(`${url}/ui/`)).evaluate(increment(url))
    expect((await get(url, 'n')).text).toBe('1')
  }
)

test('--no-ui turns the console off', async () => {
  await using sandbox = new NodeSandbox()
  const url = await sandbox.start('node', [...SINGLE, '--no-ui']).ready(READY_MS_MAX)
  expect((await fetch(`${url}/ui/`)).status).toBe(404)
})
