import { once } from 'node:events'
import { readFileSync } from 'node:fs'
import { createServer, request } from 'node:https'
import type { AddressInfo } from 'node:net'
import { pipeline } from 'node:stream'
import { afterAll, beforeAll, expect, onTestFinished, test } from 'vitest'
import { runCommand } from '../../support/processes/command.ts'
import { NodeSandbox, READY_MS_MAX } from '../../support/processes/harness.ts'
import { createCertificate } from '../../support/transport/certificates.ts'
import { button, expectText, field, link, region, useBrowser } from './console-page.ts'

const PREFIX = '/tools/keymesh'

const open = useBrowser()
const sandbox = new NodeSandbox()
const { certFile, keyFile } = createCertificate(sandbox.directory, 'node')
const [cert, key] = [readFileSync(certFile), readFileSync(keyFile)]
let nodeUrl: string
let token: string

beforeAll(async () => {
  const tls = ['--tls-cert', certFile, '--tls-key', keyFile]
  const node = sandbox.start('node', ['--bootstrap', '--partitions', '1', ...tls])
  nodeUrl = await node.ready(READY_MS_MAX)
  const flags = ['--timeout', '60s', '--seed', await node.listening()]
  const keymesh = async (line: string): Promise<string> => {
    const run = await runCommand([...line.split(' '), ...flags])
    expect(run.code, run.stderr).toBe(0)
    return run.stdout.toString()
  }
  await keymesh('role add admin --admin')
  await keymesh('user add root --role admin')
  await keymesh('role add app --monitor --read app/ --write app/')
  token = await keymesh('user add ada --role app')
  await keymesh('auth enable')
})
afterAll(() => sandbox[Symbol.asyncDispose]())

/** Serves the node below PREFIX, and answers 502 while it is broken. */
async function startProxy() {
  let isBroken = false
  const server = createServer({ cert, key }, (incoming, response) => {
    const { method, headers, url = '' } = incoming
    if (!url.startsWith(PREFIX)) return void response.writeHead(404).end()
    if (isBroken) return void response.writeHead(502).end('<h1>Bad Gateway</h1>')
    const outgoing = request(nodeUrl + url.slice(PREFIX.length), { method, headers, ca: cert })
    outgoing.on('response', (answer) => {
      pipeline(answer, response.writeHead(answer.statusCode ?? 502, answer.headers), () => {})
    })
    incoming.pipe(outgoing.on('error', () => response.destroy()))
  })
  await once(server.listen(0, '127.0.0.1'), 'listening')
  onTestFinished(() => server.close().closeAllConnections())
  return {
    url: `https://127.0.0.1:${(server.address() as AddressInfo).port}${PREFIX}`,
    setBroken(value: boolean): void {
      isBroken = value
      server.closeAllConnections()
    }
  }
}

async function signIn(url: string) {
  const page = await open(`${url}/ui`)
  await button(page, 'Sign in').click()
  await expectText(page.getByRole('alert'), 'Enter a token.')
  await page.getByLabel('Token').fill(token)
  await button(page, 'Sign in').click()
  await expectText(page.getByRole('main'), 'All data is available')
  return page
}

test.each(['TLS', 'proxy'])('a user watches, writes and copies code through %s', async (way) => {
  const url = way === 'TLS' ? nodeUrl : (await startProxy()).url
  const page = await signIn(url)
  await link(page, 'Locks').click()
  await expectText(page.getByRole('main'), 'Your roles let you see no lock')
  await page.goto(`${url}/ui/#query?call=put`)
  await field(page, 'key').fill(`app/${way}`)
  await field(page, 'body').fill('written')
  await button(page, 'Send').click()
  await expectText(region(page, 'Response'), '200 OK')
  await expectText(region(page, 'Code'), `${url}/v1/kv/app%2F${way}`)
  await page.goto(`${url}/ui/#keys?key=app/${way}`)
  await expectText(region(page, 'Value'), 'written')
})

test('a page stays with its proxy, and recovers with it', async () => {
  const proxy = await startProxy()
  const page = await signIn(proxy.url)
  const probed = page.waitForRequest(`${nodeUrl}/ui/`)
  proxy.setBroken(true)
  await expectText(page.getByRole('main'), 'No connection to')
  await probed
  proxy.setBroken(false)
  await expectText(page.getByRole('main'), /^All data is available/)
  expect(page.url()).toBe(`${proxy.url}/ui/`)
})
