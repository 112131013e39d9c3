import { randomBytes } from 'node:crypto'
import fs from 'node:fs'
import { join, parse } from 'node:path'
import { expect, test } from 'vitest'
import { NodeProcess } from '../../../cluster/nodes.ts'
import { Sandbox } from '../../../cluster/sandbox.ts'
import { readManifest } from '../../../src/core/storage/leveldb/formats/file-formats.ts'
import { currentManifest } from '../../../src/core/storage/leveldb/formats/file-names.ts'

const WAIT_MS = 60_000

function starter(sandbox: Sandbox): () => NodeProcess {
  const data = join(sandbox.directory, 'data')
  const addresses = ['--listen', '/ip4/127.0.0.1/tcp/0', '--http', '127.0.0.1:0']
  const args = ['--data', data, ...addresses, '--bootstrap', '--partitions', '2']
  return () => sandbox.add(new NodeProcess(args, join(sandbox.directory, 'node.log')))
}

/** Too small for a value file. */
const SMALL_BYTES = 450
/** Ends a key. Long keys fill the tables quickly, which values cannot do. */
const longSuffix = (): string => randomBytes(2_900).toString('base64url')

test.each([
  { place: 'a table', extension: '.ldb', bytes: SMALL_BYTES, count: 1_000 },
  { place: 'a value file', extension: '.data', bytes: 500_000, count: 12 }
])('a large store is verified, and damage to $place costs one key', async (variant) => {
  await using sandbox = new Sandbox()
  const data = join(sandbox.directory, 'data')
  const start = starter(sandbox)
  const records = Array.from({ length: variant.count }, (_, i) => ({
    path: `/v1/kv/key${i}-${longSuffix()}?timeout=${WAIT_MS}`,
    body: randomBytes(variant.bytes)
  }))
  let node = start()
  const url = await node.ready(WAIT_MS)
  for (const { path, body } of records)
    expect((await fetch(url + path, { method: 'PUT', body })).status).toBe(200)
  const { path, body } = records[7] as (typeof records)[number]
  for (const signal of ['SIGTERM', 'SIGKILL'] as const) {
    node.kill(signal)
    await node.exited()
    node = start()
    const response = await fetch((await node.ready(WAIT_MS)) + path)
    expect(body.equals(Buffer.from(await response.arrayBuffer()))).toBe(true)
    await expect.poll(() => node.log, { timeout: WAIT_MS }).toContain('"data verified"')
  }
  node.kill('SIGTERM')
  await node.exited()

  const file = fs
    .readdirSync(join(data, 'state'))
    .map((name) => join(data, 'state', name))
    .find((name) => name.endsWith(variant.extension) && fs.readFileSync(name).includes(body))
  const bytes = fs.readFileSync(file as string)
  const at = bytes.indexOf(body) + 200
  fs.writeFileSync(file as string, bytes.fill(0, at, at + 100))
  for (const signal of ['SIGKILL', 'SIGTERM'] as const) {
    node = start()
    const url = await node.ready(WAIT_MS)
    const failures: string[] = []
    for (const { path, body } of records) {
      const response = await fetch(url + path)
      if (response.ok) expect(body.equals(Buffer.from(await response.arrayBuffer()))).toBe(true)
      else failures.push(await response.text())
    }
    expect(failures).toEqual([expect.stringContaining('damaged')])
    node.kill(signal)
    await node.exited()
  }
})

/** The file of a compacted table remains if a read was open when the compaction ended. */
function isInUse(table: string): boolean {
  const { dir, name } = parse(table)
  return readManifest(fs.readFileSync(join(dir, currentManifest(dir)))).tables.has(Number(name))
}

test('a key that is damaged and then compacted is never served after a restart', async () => {
  await using sandbox = new Sandbox()
  const state = join(sandbox.directory, 'data', 'state')
  const start = starter(sandbox)
  let node = start()
  let url = await node.ready(WAIT_MS)
  const body = randomBytes(SMALL_BYTES)
  const put = (key: string) =>
    fetch(`${url}/v1/kv/${key}?timeout=${WAIT_MS}`, { method: 'PUT', body })
  // The length keeps the block uncompressed: LevelDB would cache a compressed one, and compact that
  // copy. The tag keeps the changed key in the same partition.
  const suffix = `${longSuffix()}{tag}`
  await put(`the-damaged-key${suffix}`)
  // A start moves the rows from LevelDB's log to a table.
  node.kill('SIGTERM')
  await node.exited()
  node = start()
  url = await node.ready(WAIT_MS)
  // New keys would make the node scan for its key filter, and find the damage before a compaction.
  const batches = Array.from({ length: 24 }, () => Array.from({ length: 32 }, longSuffix))
  const putBatch = (i: number) =>
    Promise.allSettled(batches[i % batches.length]?.map((end) => put(`key-${end}`)) ?? [])
  await put('an-intact-key')
  for (const i of batches.keys()) await putBatch(i)
  const table = join(state, fs.readdirSync(state).find((name) => /^\d+\.ldb$/.test(name)) as string)
  const bytes = fs.readFileSync(table)
  // The key index has the key too, but without the value.
  bytes.write('X', bytes.lastIndexOf('damaged-key', bytes.indexOf(body)))
  fs.writeFileSync(table, bytes, { flag: 'r+' })

  // The last puts fail if the node exits before it responds.
  const hasFound = (): boolean => node.log.includes('does not match its checksum')
  for (let i = 0; i < 1_000 && !hasFound(); i++) await putBatch(i)
  expect(isInUse(table), `the table was never compacted: ${node.log}`).toBe(false)
  expect([await node.exited(), node.log]).toEqual([
    2,
    expect.stringContaining('does not match its checksum')
  ])
  node = start()
  url = await node.ready(WAIT_MS)
  const get = (key: string) => fetch(`${url}/v1/kv/${key}?timeout=${WAIT_MS}`)
  for (const key of ['the-damaged-key', 'the-Xamaged-key']) {
    const response = await get(key + suffix)
    expect([response.status, await response.text()], key).toEqual([
      503,
      expect.stringMatching(/is damaged/)
    ])
  }
  expect(body.equals(Buffer.from(await (await get('an-intact-key')).arrayBuffer()))).toBe(true)
})
