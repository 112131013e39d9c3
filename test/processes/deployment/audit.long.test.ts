import { execFile } from 'node:child_process'
import { once } from 'node:events'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { buffer } from 'node:stream/consumers'
import { gunzipSync } from 'node:zlib'
import { expect, onTestFinished, test } from 'vitest'

const COMPONENTS = [
  { name: '@scope/one', version: '1.0.0' },
  { name: 'two', version: '1.2.3' },
  { name: 'two', version: '2.0.0' }
]

/** Audits COMPONENTS with the real npm, at a registry that gives this answer to every audit. */
async function audit(status: number, answer: object = {}) {
  const asked: unknown[] = []
  const registry = createServer((request, response) => {
    void buffer(request).then((body) => {
      const isAudit = request.method === 'POST'
      if (isAudit) asked.push(JSON.parse(gunzipSync(body).toString()))
      response.writeHead(isAudit ? status : 404, { 'content-type': 'application/json' })
      response.end(JSON.stringify(isAudit ? answer : {}))
    })
  }).listen(0, '127.0.0.1')
  const directory = mkdtempSync(join(tmpdir(), 'keymesh-audit-test-'))
  onTestFinished(() => {
    registry.close()
    rmSync(directory, { recursive: true })
  })
  await once(registry, 'listening')
  const sbom = join(directory, 'sbom.cdx.json')
  writeFileSync(sbom, JSON.stringify({ components: COMPONENTS }))
  const env = {
    PATH: process.env.PATH,
    npm_config_registry: `http://127.0.0.1:${(registry.address() as AddressInfo).port}`,
    npm_config_noproxy: '127.0.0.1',
    npm_config_cache: join(directory, 'cache'),
    npm_config_fetch_retries: '0',
    npm_config_update_notifier: 'false'
  }
  const result = await new Promise<{ code: unknown; output: string }>((resolve) => {
    execFile(process.execPath, ['scripts/audit-bundled.js', sbom], { env }, (error, out, err) =>
      resolve({ code: error?.code ?? 0, output: out + err })
    )
  })
  return { ...result, asked }
}

test.each([
  ['moderate', 0],
  ['high', 1],
  ['critical', 1]
])('a %s advisory for a bundled version gives the exit code %i', async (severity, expected) => {
  const advisory = { id: 1, title: 'a flaw', url: 'its-page', vulnerable_versions: '<2', severity }
  const { code, output, asked } = await audit(200, { two: [advisory] })
  expect(asked).toEqual([{ '@scope/one': ['1.0.0'], two: ['1.2.3', '2.0.0'] }])
  expect(output).toContain(`${severity}: two <2: a flaw (its-page)`)
  expect(code).toBe(expected)
})

test.each([
  [200, 0, 'audited 3 bundled packages: 0 advisories'],
  [404, 0, 'the registry offers no audit endpoint'],
  [500, 1, 'cannot audit the bundled packages']
])('an empty answer with the status %i gives the exit code %i', async (status, code, text) => {
  expect(await audit(status)).toMatchObject({ code, output: expect.stringContaining(text) })
})
