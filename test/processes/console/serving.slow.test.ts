import { readdirSync } from 'node:fs'
import { get, type IncomingMessage } from 'node:http'
import { expect, onTestFinished, test } from 'vitest'
import { silentLogger } from '../../../src/base/platform/logger.ts'
import type { ClusterMap } from '../../../src/base/protocol/cluster/map.ts'
import { type Backend, STARTING_BACKEND } from '../../../src/interfaces/backend/backend.ts'
import { startHttpServer } from '../../../src/interfaces/http/server.ts'

// These tests need the built files, but no browser.

const MEMBER = 'http://127.0.0.1:8102'
const REMOVED = 'http://127.0.0.1:8103'

async function serve(token?: string, ui = true): Promise<string> {
  const server = await startHttpServer({
    address: { host: '127.0.0.1', port: 0 },
    token,
    ui,
    logger: silentLogger
  })
  const nodes = [
    { state: 'down', http: MEMBER },
    { state: 'removed', http: REMOVED },
    { state: 'up', http: '' }
  ]
  const backend: Backend = { ...STARTING_BACKEND, map: () => ({ nodes }) as unknown as ClusterMap }
  server.serve(backend)
  onTestFinished(() => server.stop(0))
  return server.url.origin
}

test('all files are served without a token, and have less than 150 kB together', async () => {
  const url = await serve('secret')
  let bytes = 0
  for (const name of readdirSync('dist/console').filter((file) => file !== 'licenses.txt')) {
    const response = await fetch(`${url}/ui/${name.replace('index.html', '')}`, { method: 'HEAD' })
    expect(response.status, name).toBe(200)
    bytes += Number(response.headers.get('content-length'))
  }
  expect(bytes).toBeGreaterThan(50_000)
  expect(bytes).toBeLessThan(150_000)
  expect((await fetch(`${url}/ui/..%2fcli/main.js`)).status).toBe(401)
})

test('the policy allows only own files and connections to members', async () => {
  const response = await fetch(`${await serve()}/ui`)
  const policy = response.headers.get('content-security-policy')?.split('; ')
  const [, nonce] = /<script src="console.js" nonce="(.{24})"/.exec(await response.text()) ?? []
  expect(await (await fetch(response.url)).text()).not.toContain(nonce)
  expect(policy).toEqual(
    expect.arrayContaining([
      "default-src 'none'",
      `script-src 'nonce-${nonce}'`,
      "frame-ancestors 'none'",
      `connect-src 'self' ${MEMBER}`
    ])
  )
})

test.each([
  [REMOVED, 410],
  [MEMBER, 200],
  ['http://other.test:8103', 200]
])('only the page of a removed node is told so: %s', async (origin, status) => {
  const response = await fetch(`${await serve()}/ui/`, { method: 'HEAD', headers: { origin } })
  expect(response.status).toBe(status)
  if (origin !== MEMBER)
    expect(response.headers.has('access-control-allow-origin')).toBe(origin === REMOVED)
})

test('a node without a token does not serve the page under a foreign name', async () => {
  const url = `${await serve()}/ui/`
  const response = await new Promise<IncomingMessage>((resolve) =>
    get(url, { headers: { host: 'other.test' } }, resolve)
  )
  expect(response.resume().statusCode).toBe(403)
})

test.each([
  { origin: MEMBER, status: 200, isShared: true },
  { origin: 'http://localhost:8102', status: 200, isShared: true },
  { origin: MEMBER, ui: false, status: 403 },
  { origin: REMOVED, status: 403 },
  { origin: 'null', status: 403 },
  { origin: 'http://other.test:8102', status: 403 },
  { origin: 'http://other.test:8102', token: 'secret', status: 401, isShared: true },
  { origin: 'http://other.test', token: 'secret', status: 401 }
])('a page from $origin gets $status', async ({ origin, token, ui, status, isShared }) => {
  const url = `${await serve(token, ui)}/openapi.json`
  const headers = { origin, 'sec-fetch-site': 'cross-site', 'access-control-request-method': 'PUT' }
  const response = await fetch(url, { method: 'HEAD', headers })
  expect(response.status).toBe(status)
  expect(response.headers.get('access-control-allow-origin')).toBe(isShared ? origin : null)
  expect((await fetch(url, { method: 'OPTIONS', headers })).status).toBe(isShared ? 204 : status)
})
