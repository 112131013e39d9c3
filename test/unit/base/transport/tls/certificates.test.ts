import { once } from 'node:events'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { createServer, get, type RequestOptions } from 'node:https'
import { type AddressInfo, connect } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import tls from 'node:tls'
import { afterAll, expect, onTestFinished, test } from 'vitest'
import { Certificates } from '../../../../../src/base/transport/tls/certificates.ts'
import type { ConnectionSettings } from '../../../../../src/cli/client-settings.ts'
import { readTlsOptions, tlsAdvice } from '../../../../../src/cli/client-tls.ts'
import { createCertificate } from '../../../../support/transport/certificates.ts'

const directory = mkdtempSync(join(tmpdir(), 'keymesh-tls-'))
afterAll(() => rmSync(directory, { recursive: true }))

const root = createCertificate(directory, 'root')
const issuer = createCertificate(directory, 'issuer', 3, root)
const own = createCertificate(directory, 'own', 20, issuer)
const stranger = createCertificate(directory, 'stranger', 20, root)
const chainFile = join(directory, 'chain.crt')
writeFileSync(chainFile, own.cert + issuer.cert)

let clockAheadMs = 0
const now = () => Date.now() + clockAheadMs

async function serve(clientCa?: string, cert = chainFile) {
  const lines: object[] = []
  const log = (_: string, event: string, fields = {}) => void lines.push({ event, ...fields })
  const files = { cert, key: own.keyFile, clientCa }
  const certificates = await Certificates.open(files, { log, isEnabled: () => true }, now)
  const server = createServer(certificates.serverOptions, (_, response) => response.end())
  await once(certificates.attach(server, '').listen(0, '127.0.0.1'), 'listening')
  onTestFinished(() => void server.close())
  const { port } = server.address() as AddressInfo
  const call = async (options: RequestOptions): Promise<unknown> => {
    const request = get({ host: '127.0.0.1', port, agent: false, ...options })
    const [response] = await once(request, 'response')
    return response.resume().statusCode
  }
  return { certificates, server, lines, call }
}

test('an intermediate client CA admits its own callers, and no others of its root', async () => {
  const { certificates, server, lines, call } = await serve(issuer.certFile)
  expect(await call({ ca: root.cert, ...own })).toBe(200)
  for (let i = 0; i < 3; i++) {
    const failed = once(server, 'tlsClientError')
    await expect(call({ ca: root.cert, ...stranger })).rejects.toThrow(/hang up|RESET/)
    await failed
  }
  expect(certificates.failedHandshakes).toBe(3)
  expect(lines).toMatchObject([
    { event: 'TLS handshake failed', reason: 'SELF_SIGNED_CERT_IN_CHAIN' }
  ])
})

test('--ca may be an intermediate', async () => {
  const { call } = await serve()
  const trusting = (ca: string) => readTlsOptions({ tls: { ca } } as ConnectionSettings)
  expect(await call(await trusting(issuer.certFile))).toBe(200)
  await expect(call(await trusting(stranger.certFile))).rejects.toThrow('issuer certificate')
})

test('the expiry is that of the first certificate of the chain to expire', async () => {
  const { daysLeft, lifetimeMs } = (await serve()).certificates
  expect([daysLeft, lifetimeMs / 86_400_000].map(Math.round)).toEqual([3, 3])
})

test('an expiry is a problem from the last quarter of the lifetime on', async () => {
  onTestFinished(() => {
    clockAheadMs = 0
  })
  const chain = await serve()
  const clientCa = await serve(issuer.certFile, own.certFile)
  const problemsAfter = (days: number) => {
    clockAheadMs = days * 86_400_000
    return [chain, clientCa].map(({ certificates }) => certificates.problem)
  }
  expect(problemsAfter(2)).toEqual([undefined, undefined])
  for (const days of [2.5, 4]) expect(problemsAfter(days)).toEqual(['expiry', 'expiry'])
})

test('the advice for a wrong host name lists the right ones', async () => {
  const { call } = await serve()
  const error = await call({ ca: root.cert, servername: 'other' }).catch((cause) => cause)
  expect(tlsAdvice(error, '')).toMatch(/certificate lists: .*127\.0\.0\.1/)
})

test('a handshake that times out is closed, also by a server without HTTP', async () => {
  const { certificates } = await serve()
  const server = tls.createServer({ ...certificates.serverOptions, handshakeTimeout: 1 })
  await once(certificates.attach(server, '').listen(0, '127.0.0.1'), 'listening')
  const client = connect((server.address() as AddressInfo).port, '127.0.0.1')
  onTestFinished(() => {
    client.destroy()
    server.close()
  })
  client.write(Uint8Array.of(22, 3, 1))
  const [, socket] = await once(server, 'tlsClientError')
  expect(socket.destroyed).toBe(true)
  await once(client.resume(), 'close')
  expect(certificates.failedHandshakes).toBe(1)
})

function write(name: string, text: string): string {
  writeFileSync(join(directory, name), text)
  return join(directory, name)
}

function expireIssuer(): void {
  clockAheadMs = 4 * 86_400_000
  onTestFinished(() => {
    clockAheadMs = 0
  })
}

test('an intermediate client CA admits nobody once it has expired', async () => {
  const running = await serve(issuer.certFile)
  expireIssuer()
  await running.certificates.reload()
  for (const { call, lines } of [running, await serve(issuer.certFile)]) {
    await expect(call({ ca: root.cert, ...own })).rejects.toThrow(/hang up|RESET/)
    expect(JSON.stringify(lines)).toMatch(/tls-client-ca: CN=issuer in .* is valid only/)
  }
})

test.each([
  ['cut off', issuer.cert.slice(0, 200)],
  ['missing a line', root.cert.replace(/\n.*/, '') + issuer.cert]
])('a list of client CAs that is %s does not replace a sound one', async (_, rest) => {
  const { certificates, call } = await serve(write('cas.crt', issuer.cert))
  const file = write('cas.crt', stranger.cert + rest)
  await certificates.reload()
  await certificates.reload()
  expect(certificates.hasReloadFailed).toBe(true)
  expect(await call({ ca: root.cert, ...own })).toBe(200)
  expect(JSON.stringify((await serve(file)).lines)).toMatch(/certificate 2 in .* is damaged/)
})

test('a chain with an expired issuer does not replace a valid one', async () => {
  const { certificates } = await serve(undefined, write('renewed.crt', own.cert))
  expireIssuer()
  const file = write('renewed.crt', own.cert + issuer.cert)
  await certificates.reload()
  await certificates.reload()
  expect([certificates.hasReloadFailed, Math.round(certificates.daysLeft)]).toEqual([true, 16])

  const restarted = await serve(undefined, file)
  write('renewed.crt', own.cert + issuer.cert + root.cert)
  await restarted.certificates.reload()
  expect(restarted.lines).toMatchObject([
    { event: 'TLS certificate is not valid', reason: expect.stringContaining('CN=issuer') },
    { event: 'TLS certificate reloaded' }
  ])
})

test('a certificate that is commented out is ignored', async () => {
  const comment = root.cert.replace(/^(?=.)/gm, '# ')
  const { call, lines } = await serve(
    write('cas.crt', comment + issuer.cert),
    write('renewed.crt', own.cert + comment + issuer.cert)
  )
  expect(await call({ ca: root.cert, ...own })).toBe(200)
  expect(lines).toEqual([])
})

test('the expiry of the client CAs is that of the old one until it is removed', async () => {
  const { certificates } = await serve(write('rotated.crt', root.cert + issuer.cert))
  const days = () => {
    const { expiresAt = 0, lifetimeMs = 0 } = certificates.clientCa ?? {}
    return [expiresAt - now(), lifetimeMs].map((ms) => Math.round(ms / 86_400_000))
  }
  expect(days()).toEqual([3, 3])
  expireIssuer()
  await certificates.reload()
  expect(days()).toEqual([-1, 3])
  write('rotated.crt', root.cert)
  await certificates.reload()
  expect(days()).toEqual([26, 30])
  expect((await serve()).certificates.clientCa).toBeUndefined()
})
