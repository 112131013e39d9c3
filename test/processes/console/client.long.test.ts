import { once } from 'node:events'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import type { Browser } from 'playwright-core'
import { afterAll, beforeAll, expect, test } from 'vitest'
import type { ProcessCluster } from '../../../cluster/process-cluster.ts'
import { policyOf } from '../../../src/base/protocol/access/policy.ts'
import { changePolicy, fetchFullMap } from '../../../src/client/auth/administration.ts'
import { formatToken } from '../../../src/client/auth/token.ts'
import { openClient } from '../../../src/client/connect.ts'
import { FOREIGN_HOST, launchChromium } from '../../support/processes/chromium.ts'
import { NodeSandbox } from '../../support/processes/harness.ts'
import { tokenOf, USERS } from '../../support/server/users.ts'
import { Consumer } from '../consumer.ts'
import { bundle, PROGRAM } from '../installed/runtime-bundle.ts'
import type * as Program from '../installed/runtime-program.ts'

/** These exist in the page. */
declare const program: typeof Program
declare const disturb: () => Promise<void>

const sandbox = new NodeSandbox()
const consumer = new Consumer()
let script = ''
// The policy forbids eval and WebAssembly.
const site = createServer(({ url }, response) => {
  response.setHeader('content-security-policy', "script-src 'self'")
  response.setHeader('content-type', url === '/' ? 'text/html' : 'text/javascript; charset=utf-8')
  response.end(url === '/' ? '<script src="/program.js"></script>' : script)
})
const originOn = (host: string): string => `http://${host}:${(site.address() as AddressInfo).port}`
let browser: Browser
let cluster: ProcessCluster

beforeAll(async () => {
  await once(site.listen(0, '127.0.0.1'), 'listening')
  await consumer.install({ allPackages: true })
  script = await bundle(consumer, PROGRAM, { format: 'iife', globalName: 'program' })
  const args = ['--allow-origin', originOn('127.0.0.1')]
  cluster = await sandbox.cluster({ partitions: 4, args }).start()
  await enableUsers()
  browser = await launchChromium()
})

afterAll(async () => {
  await browser?.close()
  site.close()
  consumer[Symbol.dispose]()
  await sandbox[Symbol.asyncDispose]()
})

async function enableUsers(): Promise<void> {
  const timeout = 30_000
  const { router } = await openClient({ seeds: cluster.seeds, timeout })
  await changePolicy(router, { type: 'user import', policy: USERS }, timeout)
  const listeners = async () => policyOf(await fetchFullMap(router, timeout)).listeners.length
  while ((await listeners()) !== cluster.nodes.length);
  await changePolicy(router, { type: 'auth enable', now: 0 }, timeout)
  await new Promise<void>((resolve) => router.close(resolve))
}

async function openPage(host = '127.0.0.1') {
  const page = await browser.newPage()
  await page.goto(originOn(host))
  return page
}

const optionsOf = (user: string) => ({
  seeds: cluster.urls.map((url) => url.replace('http', 'ws')),
  token: formatToken(tokenOf(user))
})

test('a page uses each part of the client through one socket', async () => {
  const page = await openPage()
  let sockets = 0
  page.on('websocket', () => sockets++)
  const options = { ...optionsOf('root'), seeds: optionsOf('root').seeds[0] ?? '' }
  const results = await page.evaluate((it) => program.useClient(it, 'page/'), options)
  expect(results).toEqual(await page.evaluate(() => program.EXPECTED))
  expect(sockets).toBe(1)
})

test('a page has the permissions of its token', async () => {
  const page = await openPage()
  const messages = await page.evaluate(async (options) => {
    const kv = await program.connect({ ...options, timeout: 30_000 })
    const reads = [kv.get('bob/key'), kv.redis(0).get('bob/key')]
    return await Promise.all(reads.map((read) => read.catch(String))).finally(() => kv.close())
  }, optionsOf('ada'))
  expect(messages).toEqual([
    expect.stringContaining('user ada'),
    expect.stringMatching(/user ada/i)
  ])
})

test('a page of another origin cannot connect, even with a token', async () => {
  const page = await openPage(FOREIGN_HOST)
  const connecting = page.evaluate(
    (it) => program.connect({ ...it, wait: false }),
    optionsOf('ada')
  )
  await expect(connecting).rejects.toThrow('--allow-origin')
})

test('when its node is killed, a page loses no write, no event and no lock', async () => {
  const page = await openPage()
  let linked = -1
  page.on('websocket', (socket) =>
    socket.once('framereceived', () => {
      linked = cluster.urls.findIndex((url) => new URL(url).host === new URL(socket.url()).host)
    })
  )
  let killed = -1
  await page.exposeFunction('disturb', async () => {
    killed = linked
    await cluster.kill(killed)
  })
  const { counted, watched, transfers, balances } = await page.evaluate(
    (it) => program.useDuringFault(it, disturb),
    optionsOf('ada')
  )
  expect(linked).not.toBe(killed)
  const each = counted.map((_, i) => i + 1)
  expect(counted.toSorted((a, b) => a - b)).toEqual(each)
  expect(watched).toEqual(each)
  expect(balances).toEqual([-transfers, transfers])
})
