import { randomBytes } from 'node:crypto'
import fs from 'node:fs'
import { join } from 'node:path'
import { expect, test } from 'vitest'
import { NodeProcess } from '../../../cluster/nodes.ts'
import { Sandbox } from '../../../cluster/sandbox.ts'

const WAIT_MS = 60_000

function starter(sandbox: Sandbox): () => NodeProcess {
  const data = join(sandbox.directory, 'data')
  const addresses = ['--listen', '/ip4/127.0.0.1/tcp/0', '--http', '127.0.0.1:0']
  const args = ['--data', data, ...addresses, '--bootstrap', '--partitions', '2']
  return () => sandbox.add(new NodeProcess(args, join(sandbox.directory, 'node.log')))
}

/** Large enough to fill tables quickly, and too small for a value file. */
const ROW_BYTES = 16_000

test.each([
  { place: 'a table', bytes: ROW_BYTES },
  { place: 'a value file', bytes: 500_000 }
])('a large store is verified, and damage to $place costs one key', async (variant) => {
  await using sandbox = new Sandbox()
  const data = join(sandbox.directory, 'data')
  const start = starter(sandbox)
  const body = randomBytes(variant.bytes)
  let node = start()
  const url = await node.ready(WAIT_MS)
  const count = Math.ceil(6_000_000 / body.length)
  for (let i = 0; i < count; i++) {
    const response = await fetch(`${url}/v1/kv/key${i}?timeout=${WAIT_MS}`, { method: 'PUT', body })
    expect(response.status).toBe(200)
  }
  for (const signal of ['SIGTERM', 'SIGKILL'] as const) {
    node.kill(signal)
    await node.exited()
    node = start()
    const response = await fetch(`${await node.ready(WAIT_MS)}/v1/kv/key7?timeout=${WAIT_MS}`)
    expect(body.equals(Buffer.from(await response.arrayBuffer()))).toBe(true)
    await expect.poll(() => node.log, { timeout: WAIT_MS }).toContain('"data verified"')
  }
  node.kill('SIGTERM')
  await node.exited()

  const files = fs.readdirSync(join(data, 'state')).map((name) => join(data, 'state', name))
  const table = files.find((file) => fs.statSync(file).size > 1_000_000) as string
  const bytes = fs.readFileSync(table)
  const at = bytes.indexOf(body, 250_000) + 1_000
  fs.writeFileSync(table, bytes.fill(0, at, at + 100))
  for (const signal of ['SIGKILL', 'SIGTERM'] as const) {
    node = start()
    const url = await node.ready(WAIT_MS)
    const failures: string[] = []
    for (let i = 0; i < count; i++) {
      const response = await fetch(`${url}/v1/kv/key${i}?timeout=${WAIT_MS}`)
      if (response.ok) expect(body.equals(Buffer.from(await response.arrayBuffer()))).toBe(true)
      else failures.push(await response.text())
    }
    expect(failures).toEqual([expect.stringContaining('damaged')])
    node.kill(signal)
    await node.exited()
  }
})

test('a key that is damaged and then compacted is never served after a restart', async () => {
  await using sandbox = new Sandbox()
  const state = join(sandbox.directory, 'data', 'state')
  const start = starter(sandbox)
  let node = start()
  let url = await node.ready(WAIT_MS)
  const body = randomBytes(ROW_BYTES)
  const put = (key: string) =>
    fetch(`${url}/v1/kv/${key}?timeout=${WAIT_MS}`, { method: 'PUT', body })
  await put('the-damaged-key')
  // A start moves the rows from LevelDB's log to a table.
  node.kill('SIGTERM')
  await node.exited()
  node = start()
  url = await node.ready(WAIT_MS)
  const table = join(state, fs.readdirSync(state).find((name) => /^\d+\.ldb$/.test(name)) as string)
  const bytes = fs.readFileSync(table)
  bytes.write('X', bytes.indexOf('damaged-key'))
  fs.writeFileSync(table, bytes, { flag: 'r+' })

  // The last puts fail if the node exits before it responds.
  for (let i = 0; i < 1_000 && fs.existsSync(table); i++) {
    await Promise.allSettled(Array.from({ length: 32 }, (_, j) => put(`key${i}-${j}`)))
  }
  expect([await node.exited(), node.log]).toEqual([
    2,
    expect.stringContaining('does not match its checksum')
  ])
  node = start()
  url = await node.ready(WAIT_MS)
  const get = (key: string) => fetch(`${url}/v1/kv/${key}?timeout=${WAIT_MS}`)
  for (const key of ['the-damaged-key', 'the-Xamaged-key']) {
    const response = await get(key)
    expect([response.status, await response.text()]).toEqual([
      503,
      expect.stringMatching(/is damaged/)
    ])
  }
  expect(body.equals(Buffer.from(await (await get('key0-0')).arrayBuffer()))).toBe(true)
})
