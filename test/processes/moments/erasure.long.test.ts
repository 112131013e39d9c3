import { randomBytes } from 'node:crypto'
import { readdirSync, readFileSync, statSync } from 'node:fs'
import { join } from 'node:path'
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

test('an erasure covers what the cluster deletes only in the background', async () => {
  await using sandbox = new NodeSandbox()
  const node = sandbox.start('node', ['--bootstrap', '--partitions', '4', '--redis', '0'])
  await node.ready(READY_MS_MAX)
  const seeds = await node.listening()
  const setHistory = async (age: string): Promise<void> => {
    const args = ['cluster', 'set', 'history', age, '--seed', seeds, '--timeout', '60s']
    expect(await runCommand(args)).toMatchObject({ code: 0 })
  }
  await setHistory('24h')
  await using kv = await connect({ seeds, timeout: READY_MS_MAX })
  const samples = new Map<string, Buffer>()
  const medium = new Map<string, string>()
  const data = join(sandbox.directory, 'node')
  // LevelDB's own records of its tables and compactions may name keys.
  const holders = (sample: Buffer): string[] =>
    readdirSync(data, { recursive: true })
      .map((name) => join(data, String(name)))
      .filter((path) => !(isKeySample(sample) && /MANIFEST|LOG/.test(path)) && holds(path, sample))
  const isKeySample = (sample: Buffer): boolean =>
    [...medium.values()].some((key) => key.includes(`${sample}`))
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
  // Such values share a file with others, and their keys are in two indexes.
  for (const name of ['kept', 'deleted', 'replaced']) {
    const [key, value] = [randomBytes(32).toString('hex'), randomBytes(400).toString('hex')]
    samples.set(`${name} key`, Buffer.from(key.slice(16, 48)))
    samples.set(`${name} value`, Buffer.from(value.slice(100, 132)))
    await kv.put(`m${key}`, value)
    medium.set(name, `m${key}`)
  }
  await expect.poll(() => holders(samples.get('replaced value') as Buffer).join()).toMatch(/value-/)
  await kv.put(medium.get('replaced') as string, 'small')
  for (const name of ['deleted', 'replaced']) await kv.delete(medium.get(name) as string)
  const redis = new Redis(await node.listening('redis'))
  await redis.rpush('list', secret('list'), secret('list, second item'))
  await redis.flushdb()
  redis.disconnect()
  await setHistory('0')
  await setHistory('24h')

  const log = (): string => readFileSync(node.logFile, 'utf8')
  await expect.poll(log, { timeout: READY_MS_MAX }).toContain('deleted values erased')
  const found = [...samples].filter(([, sample]) => holders(sample).length > 0)
  expect(found.map(([name]) => name)).toEqual([
    'files/kept',
    'uploads:kept',
    'kept key',
    'kept value'
  ])
  await using snapshot = await kv.snapshot()
  expect(snapshot.cursor).toBeDefined()
})
