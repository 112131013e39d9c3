import { spawnSync } from 'node:child_process'
import { X509Certificate } from 'node:crypto'
import { once } from 'node:events'
import { writeFileSync } from 'node:fs'
import { get } from 'node:https'
import { text } from 'node:stream/consumers'
import { expect, test } from 'vitest'
import { MINUTE_MS } from '../../support/alerts/promtool.ts'
import { NodeSandbox, READY_MS_MAX } from '../../support/processes/harness.ts'
import { createCertificate, type TestCertificate } from '../../support/transport/certificates.ts'
import { ONE_NODE, Timeline } from './scraping.ts'

// Goal: the alerts about TLS come while callers can still connect.

const DAY_MINUTES = 24 * 60

/** Returns a function that scrapes the node over a new connection. */
async function startSecured(sandbox: NodeSandbox, own: TestCertificate, client: TestCertificate) {
  const files = ['--tls-cert', own.certFile, '--tls-key', own.keyFile]
  const node = sandbox.start('node', [...ONE_NODE, ...files, '--tls-client-ca', client.certFile])
  const url = await node.ready(READY_MS_MAX)
  return async (): Promise<string> => {
    const request = get(`${url}/metrics`, { agent: false, ca: own.cert, ...client })
    const [response] = await once(request, 'response')
    return await text(response)
  }
}

function isAcceptedAt({ certFile }: TestCertificate, date: number): boolean {
  const args = ['verify', '-attime', `${date / 1_000}`, '-CAfile', certFile, certFile]
  return spawnSync('openssl', args).status === 0
}

// The series of a certificate are constants, so one scrape stands for any date. The recording
// covers the two hours around the time at which the renewal becomes overdue.
test.each([
  { which: 'node', days: 90, overdueDays: 14 },
  { which: 'node', days: 6, overdueDays: 1.5 },
  { which: 'client', days: 365, overdueDays: 14 }
])('the certificate of $which for $days days is reported $overdueDays days ahead', async (one) => {
  await using sandbox = new NodeSandbox()
  const create = (name: string): TestCertificate =>
    createCertificate(sandbox.directory, name, name === one.which ? one.days : 3_650)
  const [own, client] = [create('node'), create('client')]
  const scrape = await startSecured(sandbox, own, client)
  const expiring = one.which === 'node' ? own : client
  const expiresAt = Date.parse(new X509Certificate(expiring.cert).validTo)
  const accepted = [-1_000, 1_000].map((ms) => isAcceptedAt(expiring, expiresAt + ms))
  expect(accepted).toEqual([true, false])
  const marginMinutes = one.overdueDays * DAY_MINUTES - 1
  const lifeLeftMs = (marginMinutes + 61) * MINUTE_MS
  const timeline = new Timeline(await scrape(), expiresAt - lifeLeftMs)
  const incident = timeline.healthyFor(59)
  timeline.add(await scrape(), 60)
  incident.expectBefore('KeyMeshCertificateExpiry', lifeLeftMs, marginMinutes)
})

test('a renewal with a broken file is reported while the old certificate serves', async () => {
  await using sandbox = new NodeSandbox()
  const own = createCertificate(sandbox.directory, 'node')
  const scrape = await startSecured(sandbox, own, createCertificate(sandbox.directory, 'client'))
  const timeline = new Timeline(await scrape())
  const incident = timeline.healthyFor(2)
  writeFileSync(own.certFile, own.cert.slice(0, 200))
  await expect.poll(scrape).toMatch(/^keymesh_tls_reload_failed 1/m)
  // Each scrape is a handshake with the old certificate. The last one is repeated.
  timeline.add(await scrape(), 1)
  incident.expectWithin('KeyMeshCertificateFiles', 1)
})
