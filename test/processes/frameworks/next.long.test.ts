import { execFile, spawn } from 'node:child_process'
import { scryptSync } from 'node:crypto'
import { once } from 'node:events'
import { cpSync } from 'node:fs'
import { join } from 'node:path'
import process from 'node:process'
import { promisify } from 'node:util'
import type { Page } from 'playwright-core'
import { afterAll, beforeAll, expect, onTestFinished, test } from 'vitest'
import { freePorts } from '../../../cluster/ports.ts'
import type { ProcessCluster } from '../../../cluster/process-cluster.ts'
import { connect } from '../../../src/client/index.ts'
import { runCommand } from '../../support/processes/command.ts'
import { NodeSandbox, READY_MS_MAX } from '../../support/processes/harness.ts'
import { button, region, useBrowser } from '../console/console-page.ts'
import { installPacked } from '../install.ts'

// Goal: the production build of a Next.js shop keeps exact books, and its pages stay current, while
// tokens expire, rights change and a node dies. No page receives a row that it may not see.

const NEXT = 'node_modules/next/dist/bin/next'
/**
 * The test outlasts Ada's tokens, while only `refreshToken` replaces Adam's. Her name is a prefix
 * of his, which must not widen her grant.
 */
const TOKEN_MS = { ada: 10_000, adam: 3_600_000, club: 3_600_000 }
const NEWS = 'Open on Sundays'
const PASSWORD = 'correct horse'
const PRICE = 7
const STEP_MS_MAX = 300_000
const POLL = { timeout: READY_MS_MAX, interval: 200 }

type Customer = keyof typeof TOKEN_MS

/** The ids of the orders, the latest last. */
const placed: Record<Customer, string[]> = { ada: [], adam: [], club: [] }
const sandbox = new NodeSandbox()
const cwd = join(sandbox.directory, 'shop')
const env = { ...process.env, NODE_ENV: 'production', NEXT_TELEMETRY_DISABLED: '1' }
const openPage = useBrowser()
let cluster: ProcessCluster
let site: URL

const run = (...args: string[]) => promisify(execFile)(process.execPath, args, { cwd, env })

beforeAll(async () => {
  cpSync(new URL('shop', import.meta.url), cwd, { recursive: true })
  await installPacked(cwd)
}, STEP_MS_MAX)

beforeAll(() => run(NEXT, 'build'), STEP_MS_MAX)

beforeAll(async () => {
  site = new URL(`http://127.0.0.1:${(await freePorts(1))[0]}`)
  const args = ['--allow-origin', site.origin]
  cluster = await sandbox.cluster({ partitions: 8, logs: 3, args }).start()
  await fillStore()
  await enableUsers()
}, STEP_MS_MAX)

afterAll(() => sandbox[Symbol.asyncDispose]())

async function fillStore(): Promise<void> {
  await using kv = await connect({ seeds: cluster.seeds, timeout: READY_MS_MAX })
  for (const [name, tokenMs] of Object.entries(TOKEN_MS)) {
    const hash = scryptSync(PASSWORD, name, 32).toString('hex')
    await kv.put(`shop/accounts/${name}`, { salt: name, hash, tokenMs })
  }
  await kv.put('shop/news/1', NEWS)
}

async function enableUsers(): Promise<void> {
  const keymesh = async (line: string) => {
    const args = `${line} --json --seed ${cluster.seeds[0]} --timeout 60s`.split(' ')
    const { code, stdout } = await runCommand(args)
    expect(code, `${stdout}`).toBe(0)
    return JSON.parse(`${stdout}`)
  }
  const rights = ['shop/', 'tables/', 'queue/'].map(
    (it) => `--read ${it} --write ${it} --lock ${it}`
  )
  await keymesh('role add admin --admin')
  await keymesh('user add root --role admin')
  await keymesh(`role add shop ${rights.join(' ')}`)
  const { token, seeds } = await keymesh('user add shop --role shop --issuer')
  await keymesh('auth enable')
  const sockets = cluster.urls.map((url) => url.replace('http', 'ws'))
  Object.assign(env, { SHOP_TOKEN: token, SHOP_SEEDS: seeds.join(), SHOP_SOCKETS: sockets.join() })
}

/** Starts a process that must run until the end of the test. */
function startService(...args: string[]): void {
  const child = spawn(process.execPath, args, { cwd, env, stdio: ['ignore', 'ignore', 'inherit'] })
  const exited = once(child, 'exit')
  onTestFinished(async () => {
    child.kill('SIGKILL')
    expect(await exited, args[0]).toEqual([null, 'SIGKILL'])
  })
}

interface Visit {
  readonly customer: Customer
  readonly page: Page
  readonly firstToken: string
  /** What its WebSockets have received, the latest last. */
  readonly frames: readonly { readonly port: string; readonly text: string }[]
}

async function logIn(customer: Customer): Promise<Visit> {
  const page = await openPage(site.href)
  const frames: Visit['frames'][number][] = []
  page.on('websocket', (socket) => {
    const { port } = new URL(socket.url())
    socket.on('framereceived', ({ payload }) => frames.push({ port, text: `${payload}` }))
  })
  const response = page.waitForResponse('**/api/token')
  await page.getByLabel('Name').fill(customer)
  await page.getByLabel('Password').fill(PASSWORD)
  await button(page, 'Log in').click()
  return { customer, page, firstToken: await (await response).text(), frames }
}

async function buy({ customer, page }: Visit, count: number): Promise<void> {
  for (let i = 0; i < count; i++) {
    const [response] = await Promise.all([
      page.waitForResponse('**/api/orders'),
      button(page, 'Buy').click()
    ])
    expect(response.status()).toBe(201)
    placed[customer].push(await response.text())
  }
}

async function expectLines(
  { customer, page }: Visit,
  name: string,
  ...lines: string[]
): Promise<void> {
  const read = async () => (await region(page, name).allInnerTexts()).join().trim().split(/\n+/)
  await expect.poll(read, { ...POLL, message: `${name} of ${customer}` }).toEqual(lines)
}

const paidOrdersOf = (customer: Customer) => placed[customer].map((id) => `${id} paid`)

async function expectCurrent(...visits: Visit[]): Promise<void> {
  for (const visit of visits) {
    await expectLines(visit, 'Orders', 'live', ...paidOrdersOf(visit.customer))
    await expectLines(visit, 'Spent', `${placed[visit.customer].length * PRICE}`)
    await expectLines(visit, 'News', NEWS)
    await expectLines(visit, 'Connection', 'connected')
  }
}

/** An order's id is in its key, its value and its index entries. */
function expectReceived({ customer, frames }: Visit, allowed: readonly string[]): void {
  const received = frames.map(({ text }) => text).join('')
  const ids = Object.values(placed)
    .flat()
    .filter((id) => received.includes(id))
  expect(new Set(ids), `the orders in the frames of ${customer}`).toEqual(new Set(allowed))
}

async function statusOfRead({ firstToken }: Visit, prefix: string): Promise<number> {
  const headers = { authorization: `Bearer ${firstToken}` }
  return (await fetch(`${cluster.urls[0]}/v1/kv?prefix=${prefix}`, { headers })).status
}

async function expectExactBooks(): Promise<void> {
  const paid = Object.values(placed).flat().length
  expect(JSON.parse((await run('books.js', ...Object.keys(placed))).stdout)).toMatchObject({
    spent: Object.values(placed).map((ids) => ids.length * PRICE),
    orders: { open: 0, paid },
    jobs: { pending: 0, dead: 0 }
  })
  expect(await (await fetch(new URL('/api/revenue', site))).json()).toBe(paid * PRICE)
}

/** Kills the node that the first visit is connected to, while all of them buy. */
async function buyThroughKill(first: Visit, ...others: Visit[]): Promise<void> {
  const buyAndKill = async () => {
    await buy(first, 5)
    const port = first.frames.at(-1)?.port
    await cluster.kill(cluster.urls.findIndex((url) => new URL(url).port === port))
    await buy(first, 5)
  }
  await Promise.all([buyAndKill(), ...others.map((visit) => buy(visit, 10))])
}

test('each order is paid once, and reaches only the pages that may see it', {
  timeout: STEP_MS_MAX
}, async () => {
  startService(NEXT, 'start', '--hostname', site.hostname, '--port', site.port)
  startService('worker.js')
  await expect.poll(async () => (await fetch(site)).status, POLL).toBe(200)
  const [adam, club, ada] = [await logIn('adam'), await logIn('club'), await logIn('ada')]
  expect(await statusOfRead(ada, 'shop/news/')).toBe(200)
  expect(await statusOfRead(adam, 'tables/')).toBe(403)
  await Promise.all([buy(ada, 2), buy(adam, 2), buy(club, 2)])
  await expectCurrent(ada, adam, club)

  // The server renders the rows, and a mismatch during hydration would be a page error.
  const adasPhone = await logIn('ada')
  await expectCurrent(adasPhone)
  const html = await (await adasPhone.page.reload())?.text()
  for (const line of paidOrdersOf('ada')) expect(html).toContain(`<li>${line}</li>`)

  await expectLines(adam, 'Club', 'forbidden')
  expectReceived(adam, placed.adam)
  await button(adam.page, 'Join the club').click()
  await expectLines(adam, 'Club', 'live', ...paidOrdersOf('club'))

  await expect.poll(() => statusOfRead(ada, 'shop/news/'), POLL).toBe(401)
  await buyThroughKill(ada, adam, club)
  await expectLines(adam, 'Club', 'live', ...paidOrdersOf('club'))
  await expectCurrent(ada, adasPhone, adam, club)

  const earlier = structuredClone(placed)
  await button(adam.page, 'Leave the club').click()
  await expectLines(adam, 'Club', 'forbidden')
  await button(adasPhone.page, 'Log out').click()
  await expectLines(adasPhone, 'Orders', 'unauthenticated')
  await expectLines(adasPhone, 'Connection', 'unauthenticated')
  for (const visit of [club, ada, adam]) await buy(visit, 1)
  await expectCurrent(ada, adam, club)

  await expectExactBooks()
  expectReceived(ada, placed.ada)
  expectReceived(adasPhone, earlier.ada)
  expectReceived(adam, [...placed.adam, ...earlier.club])
  expectReceived(club, placed.club)
})
