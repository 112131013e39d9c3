import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterAll, expect, test } from 'vitest'
import { planDev } from '../../../../src/cli/node/dev-plan.ts'

const directory = mkdtempSync(join(tmpdir(), 'keymesh-dev-plan-'))
afterAll(() => rmSync(directory, { recursive: true }))

test('the first node uses the requested address, which must be loopback', async () => {
  const request = { data: join(directory, 'data'), nodes: 2, http: '127.0.0.1:0' }
  const [first, second] = await planDev({ ...request, listen: '127.0.0.1:34567' })
  expect(first?.listen).toBe('/ip4/127.0.0.1/tcp/34567')
  expect(second?.listen).toMatch(/^\/ip4\/127\.0\.0\.1\/tcp\/(?!34567$)\d+$/)
  await expect(planDev({ ...request, listen: '0.0.0.0:34567' })).rejects.toThrow(
    'listen: keymesh dev'
  )
})

const DEFAULTS = { data: join(directory, 'data'), nodes: 1, http: 'off', listen: '127.0.0.1:0' }

test('port 0 is replaced by a free port, which other nodes can dial', async () => {
  expect((await planDev(DEFAULTS))[0]?.listen).toMatch(/\/tcp\/[1-9]\d*$/)
})

test('a file is rejected as the data directory', async () => {
  await expect(planDev({ ...DEFAULTS, data: import.meta.filename })).rejects.toMatchObject({
    name: 'InvalidOptions',
    message: expect.stringContaining('not a directory')
  })
})

test.each([0, 34_567, 65_535])('with port %i, no node takes a default port', async (port) => {
  const nodes = await planDev({ ...DEFAULTS, nodes: 3, http: '0', listen: `127.0.0.1:${port}` })
  expect(JSON.stringify(nodes)).not.toMatch(/[:/][678]10\d"/)
})

test('the other nodes avoid the ports that are requested for the first', async () => {
  const adjacent = { listen: '127.0.0.1:24567', http: '24568', redis: '24569' }
  const [, ...others] = await planDev({ ...DEFAULTS, nodes: 3, ...adjacent })
  expect(JSON.stringify(others)).not.toMatch(/[:/]2456[789]"/)
})
