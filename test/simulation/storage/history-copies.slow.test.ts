import { expect, test } from 'vitest'
import { utf8 } from '../../../src/base/protocol/bytes.ts'
import type { KeyMesh } from '../../../src/client/api/api.ts'
import { dataKey } from '../../../src/core/state/rows/row-keys.ts'
import type { SimulatedNode } from '../../../src/testing/simulation/node.ts'
import { startCluster } from '../../support/simulation/cluster.ts'
import { ONE_NODE, type Program, runProgram } from '../../support/simulation/program.ts'
import { setFreeBytes } from '../faults/disk-space.ts'
import { serverOf } from '../logs/fixture.ts'
import { Connection, numbered } from '../redis/connection.ts'
import { historiesOn, MIB, WITH_HISTORY } from './history-fixture.ts'
import { damageRow, storeKeyOf } from './row-damage.ts'

// Goal: the old values that one write copies neither block a node nor fill its disk.

const KEYS = numbered('key', 12)
const LARGE_BYTES = 300_000
const FLUSHED_MS = 3_000
const NO_MEMORY = { ...WITH_HISTORY, partitions: 1, limits: { rowMemoryBytesMax: 0 } }
const SMALL_DISK = { ...WITH_HISTORY, limits: { diskFullBytes: MIB, diskLowBytes: 64 * MIB } }
const NO_ROOM = /the history would copy 3\.4 MiB of old values; the maximum is 2\.0 MiB/

const contentOf = (key: string, bytes = 20_000): string => key.padEnd(bytes, key)
const leads = (node: SimulatedNode) => serverOf(node).nodeReplicas.get(1)?.isLeader
const deleteAll = (kv: KeyMesh, keys = KEYS) => kv.batch(keys.map((key) => ({ delete: key })))

/** Returns the moment at which all keys have their values. */
async function fill({ clients: [kv], runtime }: Program, bytes?: number): Promise<string> {
  for (const key of KEYS) await kv.put(key, contentOf(key, bytes))
  await runtime.sleep(FLUSHED_MS)
  await using present = await kv.snapshot()
  return present.cursor as string
}

test('a transaction reads none of the values that the history and a snapshot copy', () =>
  runProgram('unread', { ...ONE_NODE, ...NO_MEMORY }, async (program) => {
    const { clients, cluster, runtime } = program
    const [kv, { disk }] = [clients[0], cluster.nodes[0] as SimulatedNode]
    const at = await fill(program)
    const open = await kv.snapshot()
    let readBytes = 0
    const read = disk.read.bind(disk)
    disk.read = (name, offset, length) => {
      if (name.startsWith('value-')) readBytes += length
      return read(name, offset, length)
    }
    let readWhileApplying: number | undefined
    cluster.invariants.subscribe(({ states }) => {
      if (states.get(1)?.keyCount === 0) readWhileApplying ??= readBytes
    })
    await deleteAll(kv)
    expect(readWhileApplying).toBe(0)
    for (const waitMs of [0, FLUSHED_MS]) {
      await runtime.sleep(waitMs)
      await using earlier = await kv.snapshot({ at })
      for (const key of KEYS)
        expect([await open.get(key), await earlier.get(key)]).toEqual(
          [key, key].map((one) => contentOf(one))
        )
    }
  }))

test('other writes go on while a flush copies the values', () => {
  const limits = { ...NO_MEMORY.limits, unflushedBytesMax: MIB }
  return runProgram('writes', { ...NO_MEMORY, limits }, async (program) => {
    const { clients, cluster, runtime } = program
    await fill(program, LARGE_BYTES)
    for (const { store } of cluster.nodes) store.delayMs = 10_000
    await deleteAll(clients[0])
    await runtime.sleep(1_000)
    await clients[0].put('other', 1)
    for (const node of cluster.nodes)
      expect(serverOf(node).services.flusher.unflushedBytes).toBeGreaterThan(3 * MIB)
  })
})

test('replicas store the same blocks, whether they have read the values or not', () =>
  runProgram('mixed', NO_MEMORY, async (program) => {
    const { clients, cluster, runtime } = program
    await fill(program)
    const [first, ...others] = cluster.nodes as [SimulatedNode, ...SimulatedNode[]]
    // A write in memory takes the place of the stored record.
    await clients[0].put(KEYS[0] as string, contentOf('new'))
    await clients[0].batch(KEYS.map((put) => ({ put, value: contentOf(put, 600) })))
    await runtime.sleep(FLUSHED_MS)
    const blocksOn = (node: SimulatedNode) =>
      historiesOn(node).flatMap((history) =>
        Array.from({ length: history.openBlock }, (_, block) => history.read(block))
      )
    const blocks = blocksOn(first)
    for (const node of others) expect(blocksOn(node)).toEqual(blocks)
    for (const [i, { start, bytes }] of blocks.slice(0, -1).entries())
      expect(blocks[i + 1]?.start.offset).toBe(start.offset + bytes)
  }))

test('the copy of a value that was damaged unnoticed is repaired from a peer', () =>
  runProgram(
    'damage',
    { ...NO_MEMORY, limits: { rowMemoryBytesMax: 0, scrubMs: 20_000 } },
    async (program) => {
      const { clients, cluster, runtime } = program
      const [kv, key] = [clients[0], KEYS[3] as string]
      const at = await fill(program)
      const open = await kv.snapshot()
      const leader = cluster.nodes.find(leads)
      damageRow(
        leader as SimulatedNode,
        storeKeyOf(leader as SimulatedNode, 1, dataKey(utf8(key))),
        'value'
      )
      await deleteAll(kv)
      await runtime.sleep(FLUSHED_MS)
      expect(await open.get(key)).toBe(contentOf(key))
      await runtime.sleep(60_000)
      expect(cluster.isHealthy).toBe(true)
      await using earlier = await kv.snapshot({ at })
      expect(await earlier.get(key)).toBe(contentOf(key))
    }
  ))

test.each([
  ['one log', { ...ONE_NODE, logs: 1 }, () => true],
  ['several logs', ONE_NODE, () => true],
  ['only the followers', { logs: 1 }, (node: SimulatedNode) => !leads(node)]
])('a low disk refuses a large copy, and accepts it in steps: %s', (name, shape, isLow) =>
  runProgram(name, { ...SMALL_DISK, ...shape }, async (program) => {
    const { clients, cluster, runtime } = program
    const [kv] = clients
    await fill(program, LARGE_BYTES)
    for (const node of cluster.nodes.filter(isLow)) setFreeBytes(node, 40 * MIB)
    await runtime.sleep(1_000)
    await expect(deleteAll(kv)).rejects.toThrow(NO_ROOM)
    expect(await kv.count()).toBe(KEYS.length)
    for (const half of [KEYS.slice(0, 6), KEYS.slice(6)]) await deleteAll(kv, half)
    expect(await kv.count()).toBe(0)
  })
)

test.each([
  ['refuses', WITH_HISTORY.history, expect.stringMatching(NO_ROOM)],
  ['without history accepts', undefined, '12']
])('a low disk %s a Redis command that deletes many large values', (name, history, reply) => {
  const limits = { ...SMALL_DISK.limits, redisInlineUnitsMax: 0 }
  const cluster = startCluster(name, 1, 0, { replicas: 1, history, limits })
  const redis = new Connection(cluster)
  for (const key of KEYS) redis.run(['set', key, contentOf(key, LARGE_BYTES)])
  cluster.run(FLUSHED_MS)
  setFreeBytes(cluster.nodes[0] as SimulatedNode, 40 * MIB)
  cluster.run(1_000)
  expect(JSON.stringify(redis.run(['del', ...KEYS]))).toEqual(reply)
})
