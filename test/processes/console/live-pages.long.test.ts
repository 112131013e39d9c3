import { once } from 'node:events'
import { readFileSync, writeFileSync } from 'node:fs'
import { createServer } from 'node:http'
import {
  type AddressInfo,
  connect,
  createServer as createRelay,
  type Server,
  type Socket
} from 'node:net'
import { join } from 'node:path'
import { pipeline } from 'node:stream'
import { afterAll, beforeAll, expect, onTestFinished, test } from 'vitest'
import { parseExamples } from '../../docs/examples.ts'
import { launchChromium } from '../../support/processes/chromium.ts'
import { Consumer } from '../consumer.ts'
import { bundle } from '../installed/runtime-bundle.ts'
import { securedNode, userToken, visitorToken } from '../node/secured-node.ts'

// Renders the React examples of docs/live-pages.md in Node.js, and hydrates them in Chromium. Only
// the address of the cluster is replaced.

const path = 'docs/live-pages.md'
const [FIRST = '', RENDERED = '', ...UNTESTED] = parseExamples({
  path,
  text: readFileSync(path, 'utf8')
})
  .map(({ code }) => code)
  .filter((code) => code.includes('keymesh/react'))
const BANNERS = `${FIRST}\nconst app = () => [h(Banner, { key: 1 }), '|', h(Offline, { key: 2 })]`
const WITH_INITIAL = `${RENDERED}\nconst app = () => h(Banner, { initial: 'Rendered' })`
/** Has the client of the first example, and private data from the server in each hook. */
const PRIVATE = `${FIRST.replaceAll('createReader', 'createClient')}
  import { useLiveQuery, usePrefix } from 'keymesh/react'
  import { bindTables, defineTable } from 'keymesh/tables'
  import { z } from 'zod'
  const notes = defineTable({ schema: z.object({ id: z.number() }), key: ['id'] })
  const storeOf = (kv) => ({ kv, db: bindTables(kv, { notes }) })
  const stores = [kv, createClient({ seeds: 'wss://kv.example.com', token: 'other' })].map(storeOf)
  function Account({ store = 0 }) {
    const { kv, db } = stores[store]
    const options = { initial: 'private' }
    const states = [useKey(kv, 'k', options), usePrefix(kv, 'k', options)]
    states.push(useLiveQuery(db.notes, {}, options))
    const textOf = ({ status, data }) => status + (data === 'private' ? ' private' : '')
    return [...new Set(states.map(textOf))].join()
  }
  const app = (props) => h(Account, props)`
const SERVER = `import { renderToString } from 'react-dom/server'
  process.stdout.write(renderToString(h(StrictMode, null, app())))`
const BROWSER = `import { refreshToken } from 'keymesh'
  import { hydrateRoot } from 'react-dom/client'
  const root = hydrateRoot(document.querySelector('main'), h(StrictMode, null, app()))
  window.render = (props) => root.render(h(StrictMode, null, app(props)))
  window.refresh = () => refreshToken(kv, { timeout: 1_000 }).catch(({ code }) => code)`
/** Longer than the default timeout of a call. */
const OUTAGE_MS = 6_000
const LOGGED_OUT = /nobody is logged in\|$/

const { node, open, change } = await securedNode(['loopback'])
const browser = await launchChromium()
const consumer = new Consumer()
beforeAll(async () => void (await consumer.install({ allPackages: true })))
afterAll(() => browser.close().finally(() => consumer[Symbol.dispose]()))

interface World {
  isUp: boolean
  /** The visitor, or the HTTP status with which the backend refuses a token. */
  session: string | number
}

async function listen(server: Server): Promise<string> {
  await once(server.listen(0, '127.0.0.1'), 'listening')
  onTestFinished(() => void server.close())
  return `127.0.0.1:${(server.address() as AddressInfo).port}`
}

async function relayToNode(world: World) {
  const sockets: Socket[] = []
  const refusedAt: number[] = []
  const relay = createRelay((socket) => {
    sockets.push(socket)
    const port = Number(new URL(String(node.urls.http)).port)
    if (world.isUp) return void pipeline(socket, connect(port, '127.0.0.1'), socket, () => {})
    refusedAt.push(performance.now())
    socket.destroy()
  })
  return {
    seed: `ws://${await listen(relay)}`,
    sockets,
    refusedForMs: () => (refusedAt.at(-1) ?? 0) - (refusedAt[0] ?? 0),
    cut() {
      world.isUp = false
      for (const socket of sockets) socket.destroy()
    }
  }
}

async function openPage(example: string, world: World) {
  const relay = await relayToNode(world)
  const source = `${example.replaceAll('wss://kv.example.com', relay.seed)}
    import { createElement as h, StrictMode } from 'react'\n`
  const server = await bundle(consumer, source + SERVER, { bundle: false })
  writeFileSync(join(consumer.directory, 'server.js'), server)
  const html = `<main>${await consumer.run('server.js', [])}</main>`
  expect(relay.sockets, 'the connections of the server').toEqual([])
  const site = createServer(async ({ url }, response) => {
    const { session: subject } = world
    if (url !== '/api/token') response.setHeader('content-type', 'text/html').end(html)
    else if (typeof subject === 'number') response.writeHead(subject).end()
    else response.end(await visitorToken({ subject, read: [''], write: [''] }, 'root'))
  })
  const page = await browser.newPage()
  const errors: string[] = []
  page.on('pageerror', ({ message }) => errors.push(message))
  page.on('console', (line) => line.type() === 'error' && errors.push(line.text()))
  onTestFinished(async () => {
    await page.close()
    expect(errors.filter((text) => !/^(WebSocket conn|Failed to load)/.test(text))).toEqual([])
  })
  await page.goto(`http://${await listen(site)}`)
  await page.addScriptTag({ content: await bundle(consumer, source + BROWSER, { format: 'iife' }) })
  const shows = (text: RegExp) =>
    expect.poll(() => page.locator('main').textContent()).toMatch(text)
  const changeSession = (session: World['session']) => {
    world.session = session
    return page.evaluate('refresh()')
  }
  return { ...relay, page, shows, changeSession }
}

async function setBanner(text: string): Promise<void> {
  await using kv = await open(userToken('root'))
  await kv.put('shop/banner', text)
}

test('the page has no further example for React', () => expect(UNTESTED).toEqual([]))

test.each([
  ['normally', { isUp: true, session: 'ann' }, /^Sale\|$/],
  ['during an outage', { isUp: false, session: 'ann' }, /^no node .*\|Reconnecting$/],
  ['without its backend', { isUp: true, session: 502 }, /status 502\|Reconnecting$/],
  ['logged out', { isUp: true, session: 401 }, LOGGED_OUT],
  ['logged out during an outage', { isUp: false, session: 401 }, LOGGED_OUT]
])('the first example becomes live when opened %s', async (_, world: World, atFirst) => {
  await setBanner('Sale')
  const { shows, changeSession, refusedForMs, cut } = await openPage(BANNERS, world)
  await shows(atFirst)
  if (world.session === 401) await changeSession('ann')
  if (!world.isUp) await expect.poll(refusedForMs).toBeGreaterThan(OUTAGE_MS)
  Object.assign(world, { isUp: true, session: 'ann' })
  await shows(/^Sale\|$/)
  await setBanner('Closed')
  await shows(/^Closed\|$/)
  cut()
  await shows(/^Closed \(may be outdated\)\|Reconnecting$/)
  await changeSession(401)
  await shows(LOGGED_OUT)
})

test('the example for server rendering shows its data during an outage, and recovers', async () => {
  await setBanner('Sale')
  await change({ type: 'auth disable' })
  const world = { isUp: false, session: 401 }
  const { shows, refusedForMs } = await openPage(WITH_INITIAL, world)
  await expect.poll(refusedForMs).toBeGreaterThan(OUTAGE_MS)
  await shows(/^Rendered$/)
  world.isUp = true
  await shows(/^Sale$/)
})

test('the example for server rendering says that it lacks a token', async () => {
  await setBanner('Sale')
  const { shows } = await openPage(WITH_INITIAL, { isUp: true, session: 401 })
  await shows(/token/)
  await change({ type: 'auth disable' })
  await shows(/^Sale$/)
})

test.each([
  ['was live', { isUp: true, session: 'ann' }, /^live$/],
  ['has never connected', { isUp: false, session: 'ann' }, /^loading private$/],
  ['has never had a token', { isUp: false, session: 502 }, /^loading private$/],
  ['was logged out', { isUp: false, session: 401 }, /^failed$/]
])('the next visitor sees no initial data in a page that %s', async (_, world: World, atFirst) => {
  const { page, shows, changeSession, cut, sockets } = await openPage(PRIVATE, world)
  if (world.session === 'ann') {
    await expect.poll(() => sockets.length).toBeGreaterThan(0)
    await changeSession('ann')
  }
  await shows(atFirst)
  cut()
  await changeSession('bob')
  await shows(/^loading$/)
  await page.evaluate(
    'render({ key: "mounted again" }), new Promise((r) => requestIdleCallback(r))'
  )
  await shows(/^loading$/)
  world.isUp = true
  await shows(/^live$/)
})

test('a hook that gets another client shows no initial data', async () => {
  const { page, shows, sockets } = await openPage(PRIVATE, { isUp: false, session: 'ann' })
  await expect.poll(() => sockets.length).toBeGreaterThan(0)
  await shows(/^loading private$/)
  await page.evaluate('render({ store: 1 })')
  await shows(/^loading$/)
})
