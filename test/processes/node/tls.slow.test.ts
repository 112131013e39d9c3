import { once } from 'node:events'
import { writeFileSync } from 'node:fs'
import { Agent, type RequestOptions, request } from 'node:https'
import { connect } from 'node:net'
import { join } from 'node:path'
import { text } from 'node:stream/consumers'
import { expect, test } from 'vitest'
import type * as NodeModule from '../../../src/node/index.ts'
import { longTest } from '../../long-test.ts'
import { parseMetrics, total } from '../../support/http/metrics-parser.ts'
import { get, NodeSandbox } from '../../support/processes/harness.ts'
import { createCertificate, type TestCertificate } from '../../support/transport/certificates.ts'

const { createNode } = (await import(
  new URL('../../../dist/node/index.js', import.meta.url).href
)) as typeof NodeModule

const POLL = { timeout: 30_000, interval: 200 }

async function start(
  { directory }: NodeSandbox,
  { certFile, keyFile }: TestCertificate,
  more: Partial<NodeModule.NodeOptions> = {}
): Promise<NodeModule.Node> {
  const base = { listen: '127.0.0.1:0', http: 0, bootstrap: true, partitions: 1 }
  const data = join(directory, 'data')
  const node = await createNode({ ...base, data, tlsCert: certFile, tlsKey: keyFile, ...more })
  await node.ready
  return node
}

async function send({ http }: NodeModule.Node, path: string, options: RequestOptions, body = '') {
  const sent = request(new URL(path, http), { agent: false, ...options }).end(body)
  const [response] = await once(sent, 'response')
  return await text(response)
}

test('a node serves HTTPS, and refuses plain HTTP and TLS 1.1', async () => {
  await using sandbox = new NodeSandbox()
  const own = createCertificate(sandbox.directory, 'node')
  await using node = await start(sandbox, own)
  const value = 'v'.repeat(500_000)
  await send(node, '/v1/kv/key', { ca: own.cert, method: 'PUT' }, value)
  expect(await send(node, '/v1/kv/key', { ca: own.cert, maxVersion: 'TLSv1.2' })).toBe(value)
  const agent = new Agent({ keepAlive: true, maxSockets: 1, ca: own.cert })
  await send(node, '/livez', { agent })
  expect(await send(node, '/v1/kv/key', { agent })).toBe(value)
  expect(await send(node, '/metrics', { agent })).toContain('_direct_requests_total 1\n')
  const plain = await get(`http://${node.http?.host}`, 'key')
  expect(plain).toEqual({ status: 400, text: expect.stringContaining('use https://') })
  const old = { minVersion: 'TLSv1', maxVersion: 'TLSv1.1', ciphers: 'ALL:@SECLEVEL=0' } as const
  await expect(send(node, '/livez', { ca: own.cert, ...old })).rejects.toThrow(/protocol version/)
})

test('with a client CA, only certificates of that CA are admitted', async () => {
  await using sandbox = new NodeSandbox()
  const own = createCertificate(sandbox.directory, 'node')
  const client = createCertificate(sandbox.directory, 'client', 7)
  await using node = await start(sandbox, own, { tlsClientCa: client.certFile })
  const ca = own.cert
  expect(await send(node, '/livez', { ca, ...client })).toBe('{"live":true}')
  await expect(send(node, '/livez', { ca })).rejects.toThrow(/certificate required|hang up|RESET/)
  await expect(send(node, '/livez', { ca, ...own })).rejects.toThrow(/hang up|RESET/)
  const metrics = parseMetrics(await send(node, '/metrics', { ca, ...client }))
  const days = (name: string): number => total(metrics, `keymesh_tls_client_ca_${name}`) / 86_400
  expect(days('lifetime_seconds')).toBeCloseTo(7, 0)
  expect(days('expiry_timestamp_seconds') - Date.now() / 86_400_000).toBeCloseTo(7, 0)
})

test('unusable files are refused at startup with the cause', async () => {
  await using sandbox = new NodeSandbox()
  const own = createCertificate(sandbox.directory, 'node')
  const other = createCertificate(sandbox.directory, 'other')
  const cases = [
    [{ tlsKey: other.keyFile }, /other.key does not match the certificate in .*node.crt/],
    [{ tlsKey: own.certFile }, /holds no unencrypted private key/],
    [{ tlsCert: own.keyFile }, /tls-cert: .* holds no certificate/],
    [{ tlsClientCa: own.keyFile }, /tls-client-ca: .* holds no certificate/],
    [{ tlsCert: sandbox.directory }, /not a regular file/],
    [{ tlsKey: own.key }, /^the TLS options must be the paths of PEM files, not their contents$/]
  ] as const
  for (const [more, message] of cases)
    await expect(start(sandbox, own, more)).rejects.toThrow(message)
})

longTest('new files are loaded while connections stay open, and broken ones are not', async () => {
  await using sandbox = new NodeSandbox()
  const first = createCertificate(sandbox.directory, 'node')
  const events: string[] = []
  const log = (_level: string, event: string): void => void events.push(event)
  await using node = await start(sandbox, first, { logger: { log, isEnabled: () => true } })
  // This agent trusts only the first certificate, so it fails if its connection is dropped.
  const agent = new Agent({ keepAlive: true, ca: first.cert, maxCachedSessions: 0 })
  const metric = async (name: string): Promise<number> =>
    Math.round(total(parseMetrics(await send(node, '/metrics', { agent })), `keymesh_tls_${name}`))
  expect(await metric('certificate_expiry_days')).toBe(30)

  writeFileSync(first.certFile, first.cert.slice(0, 200))
  await expect.poll(() => metric('reload_failed'), POLL).toBe(1)
  expect(events).toContain('cannot reload the TLS certificate')
  await expect.poll(() => send(node, '/v1/cluster', { agent }), POLL).toContain('"tls-files"')
  expect(await send(node, '/livez', { ca: first.cert })).toBe('{"live":true}')

  const second = createCertificate(sandbox.directory, 'node', 90)
  await expect.poll(() => metric('certificate_expiry_days'), POLL).toBe(90)
  expect(await metric('reload_failed')).toBe(0)
  expect(await send(node, '/livez', { ca: second.cert })).toBe('{"live":true}')

  const silent = connect(Number(node.http?.port), '127.0.0.1').resume()
  await once(silent, 'connect')
  await Promise.all([node.stop(), once(silent, 'close')])
})
