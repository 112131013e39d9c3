import { promisify } from 'node:util'
import { expect, test } from 'vitest'
import { z } from 'zod'
import { NODE_LIMITS } from '../../../src/core/runtime/limits.ts'
import { Store } from '../../../src/layers/aedes/store.ts'
import { openFiles } from '../../../src/layers/files/files.ts'
import { CHUNK_BYTES } from '../../../src/layers/files/layout.ts'
import { queue } from '../../../src/layers/queue/index.ts'
import { defineTable, dropTable, openTables } from '../../../src/layers/tables/index.ts'
import type { SimulatedNode } from '../../../src/testing/simulation/node.ts'
import { contentOf, toArray } from '../../support/files/workload.ts'
import { Device } from '../../support/mqtt/device.ts'
import { closeBroker, startBroker } from '../../support/mqtt/traffic.ts'
import { startCluster } from '../../support/simulation/cluster.ts'
import {
  keyIn,
  LOG_COUNTS,
  ONE_NODE,
  type Program,
  runProgram
} from '../../support/simulation/program.ts'
import { setFreeBytes } from '../faults/disk-space.ts'
import { storeOf, subscriber } from '../mqtt/scenario.ts'
import { Connection, spread } from '../redis/connection.ts'

// Goal: a low disk refuses new data, and accepts whatever keeps or frees space.

const LOW_BYTES = NODE_LIMITS.diskLowBytes / 2
const REFUSED = /almost full/

async function makeLow({ cluster, runtime }: Program, nodes = cluster.nodes): Promise<void> {
  for (const node of nodes) setFreeBytes(node, LOW_BYTES)
  const knows = ({ server }: SimulatedNode) => server?.view()?.low.length === nodes.length
  while (!cluster.nodes.every(knows)) await runtime.sleep(100)
}

test.each(LOG_COUNTS)('keys are deleted and renewed, with %i logs', async (logs) => {
  await runProgram('keys', { ...ONE_NODE, logs }, async (program) => {
    const [kv] = program.clients
    const [a, b, c] = [keyIn(0, 'k'), keyIn(1, 'k'), keyIn(2, 'k')]
    for (const key of [a, b, c]) await kv.put(key, 'old')
    await kv.put('beat', 'one', { ttl: 60_000 })
    await kv.put('service', 1, { lease: await kv.lock('service', { ttl: 2_000 }) })
    await makeLow(program)
    await expect(kv.put(a, 'new')).rejects.toThrow(REFUSED)
    await expect(kv.put('beat', 'longer', { ttl: 60_000 })).rejects.toThrow(REFUSED)
    await expect(kv.batch([{ delete: a }, { put: b, value: 1 }])).rejects.toThrow(REFUSED)
    await kv.put('beat', 'two', { ttl: 1_000 })
    await kv.touch('beat', 60_000)
    await kv.batch([{ delete: a }, { delete: b }])
    await kv.transaction(async (tx) => {
      for await (const { key } of tx.scan({ prefix: 'k' })) tx.delete(key)
    })
    await kv.txn({ ops: [{ put: 'note', value: 1 }] }, { allowLowDisk: true })
    await program.runtime.sleep(6_000)
    expect((await toArray(kv.scan())).map(({ key }) => key)).toEqual(['beat', 'note', 'service'])
  })
})

test.each(LOG_COUNTS)('version 7 commits its scans on a low disk, with %i logs', (logs) =>
  runProgram('reads', { ...ONE_NODE, logs, version: 7 }, async (program) => {
    const [kv] = program.clients
    for (const partition of [1, 2]) await kv.put(keyIn(partition, 'k'), 1)
    await makeLow(program)
    expect(await kv.transaction((tx) => toArray(tx.scan()))).toHaveLength(2)
  })
)

test('a low leader holds no write for a follower that cannot catch up', async () => {
  await runProgram('hung follower', { nodes: 3, partitions: 1 }, async (program) => {
    const { clients, cluster, runtime } = program
    const hung = cluster.nodes.find(({ server }) => !server?.nodeReplicas.get(1)?.isLeader)
    hung?.disk.hangSyncs()
    await clients[0].put('key', 1)
    await makeLow(
      program,
      cluster.nodes.filter((node) => node !== hung)
    )
    await runtime.sleep(1_000)
    await clients[0].delete('key')
    expect(await clients[0].get('key')).toBeUndefined()
  })
})

test('a service registers with a small value', async () => {
  await runProgram('registry', ONE_NODE, async (program) => {
    const [kv] = program.clients
    await makeLow(program)
    const lease = await kv.lock('service')
    await kv.put('service', '10.0.0.1:80', { lease })
    await expect(kv.put('service', 'x'.repeat(5_000), { lease })).rejects.toThrow(REFUSED)
    await expect(kv.put('service', 'lasting', { fence: lease })).rejects.toThrow(REFUSED)
  })
})

test('a transaction is refused if only the disk of a participant is low', async () => {
  await runProgram('participant', { nodes: 2, replicas: 1 }, async (program) => {
    const others = program.cluster.nodes.filter(({ server }) => !server?.nodeReplicas.get(1))
    await makeLow(program, others)
    const puts = [0, 1, 2, 3].map((partition) => ({ put: keyIn(partition, 'k'), value: 1 }))
    await expect(program.clients[0].batch(puts)).rejects.toThrow(REFUSED)
  })
})

test('files, rows, indexes and tables are deleted', async () => {
  await runProgram('layers', ONE_NODE, async (program) => {
    const [kv] = program.clients
    const schema = z.object({ id: z.number(), email: z.string() })
    const indexes = { byEmail: { on: 'email', unique: true } } as const
    const tables = { users: defineTable({ schema, key: 'id', shards: 2, indexes }) }
    await (await openTables(kv, tables)).users.insertMany(
      [1, 2].map((id) => ({ id, email: `e${id}` }))
    )
    await (await openFiles(kv)).write('a', contentOf('a', 10_000))
    await makeLow(program)
    const [files, { users }] = [await openFiles(kv), await openTables(kv, tables)]
    await expect(files.write('b', contentOf('b', 10))).rejects.toThrow(REFUSED)
    await expect(users.insert({ id: 3, email: 'e3' })).rejects.toThrow(REFUSED)
    expect(await files.delete('a')).toEqual({ existed: true })
    expect(await files.collect({ immediate: true })).toEqual({ chunks: 1 })
    await users.delete({ id: 1 })
    expect(await users.get({ id: 1 })).toBeUndefined()
    expect(await users.dropIndex('byEmail')).toBe(true)
    await expect(openTables(kv, tables)).rejects.toThrow(REFUSED)
    expect(await dropTable(kv, 'users')).toBe(true)
  })
})

test('the chunks of the upload that has made the disk low can be collected', async () => {
  await runProgram('upload', ONE_NODE, async (program) => {
    const files = await openFiles(program.clients[0])
    async function* source(): AsyncIterable<Uint8Array> {
      yield new Uint8Array(CHUNK_BYTES + 1)
      await program.runtime.sleep(1_000)
      await makeLow(program)
    }
    await expect(files.write('a', source())).rejects.toThrow(REFUSED)
    expect(await files.collect({ immediate: true })).toEqual({ chunks: 1 })
  })
})

test('an MQTT broker starts and sends queued messages and wills, but no new ones', async () => {
  await runProgram('mqtt', ONE_NODE, async (program) => {
    const [kv, other] = program.clients
    const a = await startBroker(kv, 'a')
    const device = await subscriber(a, 't')
    device.drop()
    const will = { topic: 't', payload: Buffer.from('gone'), qos: 1, retain: true } as const
    const sensor = await new Device('sensor', { will }).connect(a)
    await sensor.publish('t', 'queued', 2)
    await makeLow(program)
    const b = await startBroker(other, 'b')
    const packet = {
      cmd: 'publish',
      topic: 't',
      payload: 'new',
      qos: 0,
      retain: false,
      dup: false
    } as const
    const publish = (fields: object) => promisify(a.publish).call(a, { ...packet, ...fields })
    for (const fields of [{}, { qos: 1 }, { retain: true }])
      await expect(publish(fields)).rejects.toThrow(REFUSED)
    await (await device.connect(b)).subscribe('t', 2)
    // The first broker hears of the new connection, closes the old one, and publishes its will.
    await sensor.connect(b)
    expect(await device.through('gone')).toEqual(['queued', 'gone'])
    await device.unsubscribe('t')
    for await (const abandoned of storeOf(a).streamWill({}))
      await promisify(a.publish).call(a, abandoned)
    const outcomes = await Promise.allSettled([publish({}), publish({ retain: true, payload: '' })])
    expect(outcomes.map(({ status }) => status)).toEqual(['rejected', 'fulfilled'])
    await program.runtime.sleep(500)
    const keys = (await toArray(kv.scan({ keysOnly: true }))).map(({ key }) => key)
    expect(keys.filter((key) => /\/(queued|sent|r)\//.test(key))).toEqual([])
    await Promise.all([a, b].map(closeBroker))
  })
})

test('a refused MQTT message does not fail the other writes of its batch', async () => {
  await runProgram('mqtt batch', ONE_NODE, async (program) => {
    const store = new Store(program.clients[0], {})
    await makeLow(program)
    const write = (key: string, addsData: boolean) =>
      store.write('session', [{ put: key, value: new Uint8Array(1) }], { addsData })
    const outcomes = await Promise.allSettled([write('queued', true), write('sent', false)])
    expect(outcomes.map(({ status }) => status)).toEqual(['rejected', 'fulfilled'])
    expect(await store.keys('')).toMatchObject([{ key: 'sent' }])
  })
})

test('a queue drains, and a job whose result is refused keeps its attempts', async () => {
  await runProgram('queue', ONE_NODE, async (program) => {
    const { clients, runtime, cluster } = program
    const [kv, worker] = clients
    const values = ['succeeds', 'fails', 'stores']
    await kv.transaction(async (tx) => values.map((value) => queue(kv, 'q').add(tx, value)))
    await makeLow(program)
    const working = queue(worker, 'q').work({ attempts: 1 }, async ({ value, complete }) => {
      if (value === 'fails') throw new Error('failed')
      if (value === 'stores') await complete((tx) => tx.put('result', 1))
    })
    const jobs = async (kind: string) =>
      (await toArray(kv.scan({ prefix: `queue/{q}/${kind}/` }))).map(({ value }) => value)
    await runtime.sleep(3_000)
    expect([await jobs('pending'), await jobs('dead')]).toEqual([['stores'], ['fails']])
    const [dead] = await toArray(queue(kv, 'q').deadLetters())
    expect(await queue(kv, 'q').retry(dead?.id ?? '')).toBe(true)
    for (const node of cluster.nodes) setFreeBytes(node, Number.POSITIVE_INFINITY)
    while (!(await kv.has('result'))) await runtime.sleep(1_000)
    await worker.close()
    await working
  })
})

test.each([
  ['at the leader', {}, false],
  ['in a worker', { redisInlineUnitsMax: 0 }, false],
  ['across partitions', {}, true]
])('Redis refuses only the commands that add data, %s', (name, limits, isSpread) => {
  const cluster = startCluster(name, 1, 0, { replicas: 1, limits })
  if (isSpread) spread(cluster, 0)
  const redis = new Connection(cluster)
  redis.pipeline(['RPUSH jobs a b c', 'HSET h f 1 g 2', 'SET beat 1 EX 60', 'MSET x 1 y 2'])
  for (const node of cluster.nodes) setFreeBytes(node, LOW_BYTES)
  cluster.run(200)
  const refused = expect.toSatisfy((reply) =>
    /TRYAGAIN unavailable: .*almost full/.test(JSON.stringify(reply))
  )
  const script = (...calls: string[]) => [
    'EVAL',
    `${calls.map((call) => `redis.call(${call})`).join(' ')} return 1`,
    '0'
  ]
  expect(redis.exec('DEL x', 'SET new 1')).toEqual(refused)
  const replies = new Map<string | string[], unknown>([
    ['RPUSH jobs d', refused],
    ['LPOP jobs', 'a'],
    ['LMOVE jobs active LEFT LEFT', 'b'],
    ['MSET x 1 new 2', refused],
    ['HDEL h f', 1],
    ['EXPIRE h 60', 1],
    ['SET beat 22 EX 60', refused],
    ['SET beat 2 EX 60 GET', '1'],
    [script("'incr', 'count'", "'lpop', 'jobs'"), refused],
    [script("'lpop', 'jobs'", "'incr', 'count'"), 1],
    ['BLMOVE active done LEFT LEFT 1', 'b'],
    ['DEL x y new jobs', 2],
    ['UNLINK h', 1],
    ['FLUSHDB', 'OK'],
    ['FLUSHALL', 'OK'],
    ['DBSIZE', 0]
  ])
  expect(redis.pipeline([...replies.keys()])).toEqual([...replies.values()])
})

test('two followers that are nearly full commit deletes', async () => {
  await runProgram('short followers', { nodes: 3, partitions: 1 }, async (program) => {
    const { clients, cluster, runtime } = program
    await clients[0].put('key', 1)
    const followers = cluster.nodes.filter(({ server }) => !server?.nodeReplicas.get(1)?.isLeader)
    for (const node of followers) setFreeBytes(node, 1.15 * NODE_LIMITS.diskFullBytes)
    await runtime.sleep(3_000)
    expect(followers.map(({ server }) => server?.diskMonitor.level)).toEqual(['low', 'low'])
    await clients[0].delete('key')
    expect(await clients[0].get('key')).toBeUndefined()
  })
})
