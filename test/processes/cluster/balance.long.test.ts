import { randomBytes } from 'node:crypto'
import { Redis } from 'ioredis'
import { afterAll, expect, test } from 'vitest'
import { bytes, connect, partitionOf } from '../../../src/client/index.ts'
import { runCommand } from '../../support/processes/command.ts'
import { NodeSandbox, READY_MS_MAX } from '../../support/processes/harness.ts'

const PARTITIONS = 8

const sandbox = new NodeSandbox()
afterAll(() => sandbox[Symbol.asyncDispose]())

async function repeat(count: number, call: (i: number) => Promise<unknown>): Promise<void> {
  for (let i = 0; i < count; i += 100)
    await Promise.all(Array.from({ length: 100 }, (_, j) => call(i + j)))
}

/** A tag in another partition with the same leader. */
function tagBeside(home: number, leaders: readonly string[]): string {
  for (let i = 0; ; i++) {
    const partition = partitionOf(`t${i}`, PARTITIONS)
    if (partition !== home && leaders[partition] === leaders[home]) return `t${i}`
  }
}

test('an operator finds what is large and busy, and balances by load', async () => {
  const flags = `--bootstrap --replicas 1 --partitions ${PARTITIONS} --redis 127.0.0.1:0`
  const first = sandbox.start('a', flags.split(' '))
  const seed = await first.listening()
  const url = await first.ready(READY_MS_MAX)
  const environment = { KEYMESH_SEED: seed, KEYMESH_TIMEOUT: '60s' }
  const attempt = (line: string) => runCommand(line.split(' '), { environment })
  const run = async (line: string): Promise<string> => {
    const { code, stdout, stderr } = await attempt(line)
    expect({ code, stderr }).toMatchObject({ code: 0 })
    return String(stdout)
  }
  const fetchJson = async (path: string) =>
    JSON.parse(await (await fetch(`${url}/v1/cluster${path}`)).text())
  const leaders = async (): Promise<string[]> =>
    (await fetchJson('')).partitions.map(({ leader }: { leader: string }) => leader)
  await sandbox.start('b', ['--seed', seed]).ready(READY_MS_MAX)
  expect(await run('cluster wait')).toContain('all moves have finished')
  expect((await attempt('cluster balance load')).stderr).toContain('too few requests')

  const before = await leaders()
  const home = partitionOf('redis:0', PARTITIONS)
  const tag = tagBeside(home, before)
  await using kv = await connect({ seeds: seed, codec: bytes, timeout: 60_000 })
  await repeat(400, (i) => kv.put(`${i % 2 ? 'a' : 'z'}/${i}`, randomBytes(100)))
  await repeat(8_000, (i) => kv.put(`orders/{${tag}}/${i}`, randomBytes(600)))
  const redis = new Redis(await first.listening('redis'))
  await repeat(4_000, (i) => redis.hset('cart', `${i}`, randomBytes(100)))
  redis.disconnect()

  const usage = await run('status --usage')
  expect(usage).toContain('{redis:0}cart')
  expect(usage).toMatch(/ Redis database 0 +\d+% +Redis database 0$/m)
  expect(await run('cluster partitions --top')).toMatch(
    new RegExp(`tag ${tag} +\\d+% +tag ${tag}$`, 'm')
  )
  expect((await fetchJson('/usage')).partitions).toContainEqual(
    expect.objectContaining({ partition: home, workCause: { kind: 'redis-database', name: '0' } })
  )

  expect(await run('cluster plan --balance load')).toMatch(
    /would move.*cross logs: 50% now.*WORK LATER/s
  )
  expect(await leaders()).toEqual(before)
  expect(await run('cluster balance load --wait')).toMatch(/partitions? moved/)
  const after = await leaders()
  expect(after[home]).not.toBe(after[partitionOf(tag, PARTITIONS)])
  expect(await kv.get(`orders/{${tag}}/7999`)).toHaveLength(600)
})
