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
import { button, useBrowser } from '../console/console-page.ts'
import { installPacked } from '../install.ts'

// Goal: the production build of a Next.js shop keeps exact books, and its pages stay current, while
// tokens expire and a node dies.

const NEXT = 'node_modules/next/dist/bin/next'
const CUSTOMERS = ['ada', 'bob'] as const
const PASSWORD = 'correct horse'
const PRICE = 7
const STEP_MS_MAX = 300_000
const POLL = { timeout: READY_MS_MAX, interval: 200 }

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
  await run(NEXT, 'build')
}, STEP_MS_MAX)

beforeAll(async () => {
  site = new URL(`http://127.0.0.1:${(await freePorts(1))[0]}`)
  const args = ['--allow-origin', site.origin]
  cluster = await sandbox.cluster({ partitions: 8, logs: 3, args }).start()
  await addAccounts()
  await enableUsers()
}, STEP_MS_MAX)

afterAll(() => sandbox[Symbol.asyncDispose]())

async function addAccounts(): Promise<void> {
  await using kv = await connect({ seeds: cluster.seeds, timeout: READY_MS_MAX })
  for (const name of CUSTOMERS) {
    const hash = scryptSync(PASSWORD, name, 32).toString('hex')
    await kv.put(`shop/accounts/${name}`, { salt: name, hash })
  }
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
  readonly page: Page
  readonly firstToken: string
  /** The ports of the WebSockets that have received data, the latest last. */
  readonly ports: readonly string[]
}

async function logIn(name: string): Promise<Visit> {
  const page = await openPage(site.href)
  const ports: string[] = []
  page.on('websocket', (socket) =>
    socket.on('framereceived', () => ports.push(new URL(socket.url()).port))
  )
  const response = page.waitForResponse('**/api/token')
  await page.getByLabel('Name').fill(name)
  await page.getByLabel('Password').fill(PASSWORD)
  await button(page, 'Log in').click()
  return { page, firstToken: await (await response).text(), ports }
}

async function buy({ page }: Visit, count: number): Promise<void> {
  for (let i = 0; i < count; i++) await button(page, 'Buy').click()
}

async function expectPaid({ page }: Visit, count: number): Promise<void> {
  await expect
    .poll(() => page.getByRole('listitem').allInnerTexts(), POLL)
    .toEqual(Array(count).fill('paid'))
}

async function statusOfRead({ firstToken }: Visit, customer: string): Promise<number> {
  const headers = { authorization: `Bearer ${firstToken}` }
  return (await fetch(`${cluster.urls[0]}/v1/kv?prefix=shop/lists/${customer}/`, { headers }))
    .status
}

test('each order is paid once, and appears on all devices of its customer', {
  timeout: STEP_MS_MAX
}, async () => {
  startService(NEXT, 'start', '--hostname', site.hostname, '--port', site.port)
  startService('worker.js')
  await expect.poll(async () => (await fetch(site)).status, POLL).toBe(200)
  const [bob, adasPhone, ada] = [await logIn('bob'), await logIn('ada'), await logIn('ada')]
  expect([await statusOfRead(ada, 'ada'), await statusOfRead(ada, 'bob')]).toEqual([200, 403])
  await buy(ada, 3)
  await expectPaid(ada, 3)

  await expect.poll(() => statusOfRead(ada, 'ada'), POLL).toBe(401)
  await Promise.all([buy(ada, 7), buy(bob, 5)])
  await cluster.kill(cluster.urls.findIndex((url) => new URL(url).port === ada.ports.at(-1)))
  await Promise.all([buy(ada, 10), buy(bob, 5)])

  await Promise.all([expectPaid(ada, 20), expectPaid(adasPhone, 20), expectPaid(bob, 10)])
  expect(JSON.parse((await run('books.js', ...CUSTOMERS)).stdout)).toMatchObject({
    spent: [20 * PRICE, 10 * PRICE],
    orders: { open: 0, paid: 30 },
    jobs: { pending: 0, dead: 0 }
  })
  expect(await (await fetch(new URL('/api/revenue', site))).json()).toBe(30 * PRICE)
})
