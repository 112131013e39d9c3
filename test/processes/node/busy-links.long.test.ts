import { randomBytes } from 'node:crypto'
import fs from 'node:fs'
import { join } from 'node:path'
import { expect, test } from 'vitest'
import { NodeSandbox, READY_MS_MAX } from '../../support/processes/harness.ts'

const ONE = ['--bootstrap', '--partitions', '2', '--replicas', '1']
/** Emulates Windows, where the link of an open table cannot be removed. */
const BUSY_LINKS = `
const fs = require('node:fs')
for (const name of ['rmSync', 'unlinkSync', 'unlink']) {
  const remove = fs[name]
  fs[name] = (file, argument) => {
    if (!/unverified-.*ldb$/.test(file)) return remove(file, argument)
    console.error('a link is busy')
    const error = Object.assign(new Error('EBUSY: resource busy or locked'), { code: 'EBUSY' })
    if (name !== 'unlink') throw error
    setImmediate(argument, error)
  }
}`

test('a node keeps running if it cannot remove a temporary link', async () => {
  await using sandbox = new NodeSandbox()
  const preload = join(sandbox.directory, 'busy-links.cjs')
  fs.writeFileSync(preload, BUSY_LINKS)
  const body = randomBytes(500_000)
  // The second start moves the rows to a table, and the third verifies it.
  for (let start = 1; start <= 3; start++) {
    const node = sandbox.start('node', ONE, { NODE_OPTIONS: `--require ${preload}` })
    const url = await node.ready(READY_MS_MAX)
    if (start === 3) await expect.poll(() => node.log).toContain('a link is busy')
    for (let i = 0; i < 12; i++) {
      const key = `${url}/v1/kv/key${i}?timeout=${READY_MS_MAX}`
      expect((await fetch(key, { method: 'PUT', body })).status).toBe(200)
    }
    node.kill('SIGTERM')
    expect(await node.exited()).toBe(0)
  }
})
