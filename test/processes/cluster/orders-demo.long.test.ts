import { execFile } from 'node:child_process'
import { promisify } from 'node:util'
import { expect, test } from 'vitest'

test('the books of the orders demo balance after a worker and a node were killed', async () => {
  const demo = ['cluster/demos/orders/main.ts', '--orders', '1000']
  const { stdout } = await promisify(execFile)(process.execPath, demo)
  expect(stdout).toMatch(/[1-9]\d* in dead letters.*the books balance\n$/s)
})
