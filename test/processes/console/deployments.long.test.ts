import { readFileSync } from 'node:fs'
import { getCACertificates, setDefaultCACertificates } from 'node:tls'
import { expect, onTestFinished, test } from 'vitest'
import { runCommand } from '../../support/processes/command.ts'
import { NodeSandbox, READY_MS_MAX } from '../../support/processes/harness.ts'
import { createCertificate } from '../../support/transport/certificates.ts'
import { button, expectText, field, link, region, textOf, useBrowser } from './console-page.ts'

const open = useBrowser()

test('over TLS, a user with one prefix saves a draft after the node was killed', async () => {
  await using sandbox = new NodeSandbox()
  const { certFile, keyFile } = createCertificate(sandbox.directory, 'node')
  // `cluster.start` polls the nodes over HTTPS.
  const trusted = getCACertificates()
  setDefaultCACertificates([readFileSync(certFile, 'utf8')])
  onTestFinished(() => setDefaultCACertificates(trusted))
  const cluster = sandbox.cluster({
    partitions: 2,
    args: ['--tls-cert', certFile, '--tls-key', keyFile]
  })
  await cluster.start()
  const flags = ['--timeout', '60s', '--seed', (await cluster.nodes[0]?.listening()) ?? '']
  const keymesh = async (line: string): Promise<string> => {
    const run = await runCommand([...line.split(' '), ...flags])
    expect(run.code, run.stderr).toBe(0)
    return run.stdout.toString()
  }
  await keymesh('role add admin --admin')
  await keymesh('user add root --role admin')
  await keymesh('role add app --read app/ --write app/')
  const token = await keymesh('user add ada --role app')
  await keymesh('auth enable')
  const page = await open(`${cluster.urls[0]}/ui/`)
  await page.getByLabel('Token').fill(token)
  await button(page, 'Sign in').click()
  await link(page, 'app/').click()
  await button(page, 'New key').click()
  await field(page, 'Key').fill('app/note')
  await field(page, 'Value').fill('kept')
  await cluster.kill(0)
  await expectText(page.getByRole('main'), 'This page continues through')
  // On a slow machine, the election can take longer than the default timeout of a write.
  await page.route(/\/v1\/kv\//, (route) =>
    route.continue({ url: `${route.request().url()}&timeout=25000` })
  )
  await button(page, 'Save').click()
  await expectText(region(page, 'Key'), /app\/note Revision \d.* kept$/)
})

test('processes have their own names, and a change of process is no failure', async () => {
  await using sandbox = new NodeSandbox()
  const node = sandbox.start('node', ['--bootstrap', '--partitions', '2', '--processes', '2'])
  const page = await open(`${await node.ready(READY_MS_MAX)}/ui/#cluster`)
  await expectText(
    region(page, 'Table of nodes').getByRole('rowheader'),
    /^( ?127\.0\.0\.1:\d+ \w{8}){2}$/
  )
  const seen = new Set<string>()
  let streams = 0
  const reopen = async (): Promise<number> => {
    // A stream that a slow machine has interrupted does count as a failure.
    if (await button(page, 'Dismiss').isVisible()) {
      await button(page, 'Dismiss').click()
      seen.clear()
    }
    await page.evaluate(`location.hash = 'locks?key=${++streams}'`)
    await expectText(region(page, 'Lock'), `${streams} Nobody holds`)
    const [, name] = /Live via (\S+)/.exec(await textOf(page.getByRole('navigation'))) ?? []
    if (name !== undefined && !(await button(page, 'Dismiss').isVisible())) seen.add(name)
    return seen.size
  }
  await expect.poll(reopen, { timeout: READY_MS_MAX }).toBe(2)
})
