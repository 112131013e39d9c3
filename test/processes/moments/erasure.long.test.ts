import { randomBytes } from 'node:crypto'
import { readdirSync, readFileSync, statSync } from 'node:fs'
import { basename, join } from 'node:path'
import { Redis } from 'ioredis'
import { expect, test } from 'vitest'
import { connect } from '../../../src/client/connect.ts'
import { openFiles } from '../../../src/layers/files/files.ts'
import { runCommand } from '../../support/processes/command.ts'
import { NodeSandbox, READY_MS_MAX } from '../../support/processes/harness.ts'

/** A file that the node has deleted since the listing holds nothing. */
function holds(path: string, sample: Buffer): boolean {
  return (
    !!statSync(path, { throwIfNoEntry: false })?.isFile() && readFileSync(path).includes(sample)
  )
}

const filesIn = (data: string): string[] =>
  readdirSync(data, { recursive: true }).map((name) => join(data, String(name)))

/** The key does not compress, and has no zeros, which the key index would escape. */
const newRecord = () => ({
  key: Uint8Array.from(randomBytes(64), (byte) => byte | 0x80),
  value: randomBytes(400).toString('hex')
})

async function setHistory(seeds: string, age: string): Promise<void> {
  const args = ['cluster', 'set', 'history', age, '--seed', seeds, '--timeout', '60s']
  expect(await runCommand(args)).toMatchObject({ code: 0 })
}

test('an erasure covers what the cluster deletes only in the background', async () => {
  await using sandbox = new NodeSandbox()
  const node = sandbox.start('node', ['--bootstrap', '--partitions', '4', '--redis', '0'])
  await node.ready(READY_MS_MAX)
  const seeds = await node.listening()
  await setHistory(seeds, '24h')
  await using kv = await connect({ seeds, timeout: READY_MS_MAX })
  const samples = new Map<string, Buffer>()
  const secret = (name: string): Buffer => {
    const content = randomBytes(300_000)
    samples.set(name, content.subarray(5_000, 5_032))
    return content
  }
  // The search for stores skips these keys, and must go on after them.
  for (const tag of 'ab')
    await kv.batch(Array.from({ length: 600 }, (_, i) => ({ put: `g/{${tag}}${i}`, value: i })))
  for (const prefix of ['files/', 'uploads:']) {
    const files = await openFiles(kv, { prefix })
    await files.write('a', secret(`${prefix}replaced`))
    await files.write('a', secret(`${prefix}kept`))
    await files.write('b', secret(`${prefix}deleted`))
    await files.delete('b')
    const aborted = async function* () {
      yield secret(`${prefix}aborted`)
      await Promise.reject(new Error('the source has failed'))
    }
    await expect(files.write('c', aborted())).rejects.toThrow('the source has failed')
  }
  const redis = new Redis(await node.listening('redis'))
  await redis.rpush('list', secret('list'), secret('list, second item'))
  await redis.flushdb()
  redis.disconnect()
  await setHistory(seeds, '0')
  await setHistory(seeds, '24h')

  const log = (): string => readFileSync(node.logFile, 'utf8')
  await expect.poll(log, { timeout: READY_MS_MAX }).toContain('deleted values erased')
  const paths = filesIn(join(sandbox.directory, 'node'))
  const found = [...samples].filter(([, sample]) => paths.some((path) => holds(path, sample)))
  expect(found.map(([name]) => name)).toEqual(['files/kept', 'uploads:kept'])
  await using snapshot = await kv.snapshot()
  expect(snapshot.cursor).toBeDefined()
})

test('an erasure removes values that share a file with others, and their keys', async () => {
  await using sandbox = new NodeSandbox()
  const node = sandbox.start('node', ['--bootstrap', '--partitions', '4'])
  await node.ready(READY_MS_MAX)
  const seeds = await node.listening()
  await setHistory(seeds, '24h')
  await using kv = await connect({ seeds, timeout: READY_MS_MAX })
  const [kept, deleted, replaced] = [newRecord(), newRecord(), newRecord()]
  for (const { key, value } of [kept, deleted, replaced]) await kv.put(key, value)
  const holders = (text: string | Uint8Array): string[] =>
    filesIn(join(sandbox.directory, 'node')).filter((path) =>
      holds(path, Buffer.from(text.slice(16, 48)))
    )
  await expect.poll(() => holders(replaced.value).join()).toMatch(/value-/)
  await kv.put(replaced.key, 'small')
  for (const { key } of [deleted, replaced]) await kv.delete(key)
  await setHistory(seeds, '0')

  await expect.poll(() => node.log, { timeout: READY_MS_MAX }).toContain('deleted values erased')
  // LevelDB's own records of its tables and compactions may name keys.
  const found = [kept, deleted, replaced].map(({ key, value }) => [
    holders(key).some((path) => !/MANIFEST|LOG/.test(basename(path))),
    holders(value).length > 0
  ])
  expect(found).toEqual([
    [true, true],
    [false, false],
    [false, false]
  ])
})
