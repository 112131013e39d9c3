import { assert, expect, test } from 'vitest'
import { seededRandom } from '../../../src/base/platform/random.ts'
import type { Request } from '../../../src/base/protocol/links/request.ts'
import { decodeMergedScan } from '../../../src/base/protocol/reads/merged-scan.ts'
import type { KeyMesh } from '../../../src/client/api/api.ts'
import { partitionOf } from '../../../src/client/keys/placement.ts'
import { mirror } from '../../../src/client/watches/mirror.ts'
import type { NodeServer } from '../../../src/core/server/node.ts'
import { scaled } from '../../scale.ts'
import { ONE_NODE, type Program, runProgram } from '../../support/simulation/program.ts'
import type { SimulatedCluster } from '../../support/simulation/simulated-cluster.ts'

// Goal: a short scan is one request to each leader, and returns what a sorted map would.

const PARTITIONS = 16
const SHAPE = { partitions: PARTITIONS, logs: 1 }
const SINGLE = { ...ONE_NODE, ...SHAPE }
const keyAt = (i: number): string => `k${1_000 + i}`
const firstKeys = (count: number): string[] => Array.from({ length: count }, (_, i) => keyAt(i))
const serversOf = ({ nodes }: SimulatedCluster) => nodes.map(({ server }) => server as NodeServer)

async function keysOf(entries: AsyncIterable<{ readonly key: string }>): Promise<string[]> {
  const keys: string[] = []
  for await (const { key } of entries) keys.push(key)
  return keys
}

/** Stores `count` keys, and waits until the transactions are resolved and the index is built. */
async function fill({ clients: [kv], runtime }: Program, count: number): Promise<void> {
  const keys = firstKeys(count)
  while (keys.length > 0) await kv.batch(keys.splice(0, 100).map((put) => ({ put, value: 1 })))
  await runtime.sleep(2_000)
  // The client learns which logs have the same leader.
  await keysOf(kv.scan({ limit: 1 }))
}

/** Lists every scan request that a node receives from now on. */
function recordScans(cluster: SimulatedCluster): Request[] {
  const requests: Request[] = []
  for (const { requestHandler } of serversOf(cluster)) {
    const handle = requestHandler.handle.bind(requestHandler)
    requestHandler.handle = (from, request, respond) => {
      if (request.kind.includes('scan')) requests.push({ ...request, body: request.body.slice() })
      handle(from, request, respond)
    }
  }
  return requests
}

const formatOf = ({ kind }: Request): string => (kind === 'merged-scan' ? 'ordered' : kind)

test.each([
  { nodes: 3, logs: 2 },
  { nodes: 6, logs: 4 }
])('scans of $nodes nodes match a model among deletes, TTLs and transactions', async (shape) => {
  const TTL_MS = 400
  await runProgram('model', { ...SHAPE, ...shape }, async ({ clients: [kv], cluster, runtime }) => {
    const random = seededRandom(`model ${shape.nodes}`)
    const drawKey = (): string => keyAt(random.below(60))
    /** A key with a TTL may or may not be shown between the two times. */
    const model = new Map<string, { value: number; until: [number, number] }>()
    const forever = (value: number) => ({ value, until: [Infinity, Infinity] as [number, number] })
    const requests = recordScans(cluster)
    for (let value = 0; value < scaled(80, 1_500); value++) {
      const [key, other, before] = [drawKey(), drawKey(), cluster.sim.now]
      const kind = key === other ? 0 : random.below(4)
      if (kind === 0) await kv.put(key, value)
      else if (kind === 1) await kv.put(key, value, { ttl: TTL_MS })
      else if (kind === 2) await kv.batch([key, other].map((put) => ({ put, value })))
      else await kv.batch([{ put: key, value }, { delete: other }])
      model.set(key, forever(value))
      if (kind === 1)
        model.set(key, { value, until: [before + TTL_MS - 5, cluster.sim.now + TTL_MS + 5] })
      if (kind === 2) model.set(other, forever(value))
      if (kind === 3) model.delete(other)
      await runtime.sleep(random.below(2) * random.below(100))

      const [start = '', end = ''] = [drawKey(), `${drawKey()}~`].sort()
      const [reverse, limit, startedAt] = [
        random.below(2) === 0,
        1 + random.below(20),
        cluster.sim.now
      ]
      const consistency = random.below(3) === 0 ? 'session' : 'strong'
      const found = new Map<string, unknown>()
      for await (const entry of kv.scan({ start, end, reverse, limit, consistency }))
        found.set(entry.key, entry.value)
      const expected = [...model]
        .filter(([one, { until }]) => one >= start && one < end && startedAt < until[1])
        .filter(([one, { until }]) => cluster.sim.now < until[0] || found.has(one))
        .map(([one, stored]) => [one, stored.value] as const)
        .sort(([a], [b]) => (a < b !== reverse ? -1 : 1))
      expect([...found]).toEqual(expected.slice(0, limit))
    }
    const ordered = requests.filter((request) => formatOf(request) === 'ordered')
    expect(ordered.length).toBeGreaterThan(requests.length / 2)
  })
})

test.each<[string, (kv: KeyMesh) => Promise<unknown>, unknown, number]>([
  ['a scan', (kv) => keysOf(kv.scan({ limit: 50 })), firstKeys(50), 1],
  [
    'a reverse scan',
    (kv) => keysOf(kv.scan({ end: keyAt(9), reverse: true })),
    firstKeys(9).reverse(),
    1
  ],
  ['a scan of several pages', (kv) => keysOf(kv.scan({ limit: 550 })), firstKeys(550), 3],
  [
    'a scan of two prefixes',
    async (kv) => (await keysOf(kv.scan({ prefixes: ['k100', 'k101'] }))).length,
    20,
    2
  ],
  ['a count', (kv) => kv.count({ prefix: 'k11' }), 100, 1],
  [
    'the first load of a mirror',
    async (kv) => {
      await using copy = await mirror(kv, { prefix: 'k10' })
      return copy.size
    },
    100,
    1
  ]
])('%s needs only ordered pages', async (name, read, expected, pages) => {
  await runProgram(name, { ...SINGLE, logs: 2 }, async (program) => {
    await fill(program, 600)
    const requests = recordScans(program.cluster)
    expect(await read(program.clients[0])).toEqual(expected)
    expect(requests.map(formatOf)).toEqual(Array(pages).fill('ordered'))
  })
})

test('the first key after many deleted ones takes one request', async () => {
  await runProgram('head', SINGLE, async (program) => {
    const [kv] = program.clients
    await fill(program, 600)
    for (let from = 0; from < 500; from += 100)
      await kv.batch(Array.from({ length: 100 }, (_, i) => ({ delete: keyAt(from + i) })))
    const requests = recordScans(program.cluster)
    expect(await keysOf(kv.scan({ limit: 1 }))).toEqual([keyAt(500)])
    expect(requests.map(formatOf)).toEqual(['ordered'])
  })
})

test('a long scan goes on with an iterator for each partition', async () => {
  await runProgram('long', SINGLE, async (program) => {
    await fill(program, 1_200)
    const requests = recordScans(program.cluster)
    expect(await keysOf(program.clients[0].scan({}))).toEqual(firstKeys(1_200))
    expect(requests.map(formatOf)).toEqual([
      ...Array(4).fill('ordered'),
      ...Array(PARTITIONS).fill('scan')
    ])
  })
})

test('a log is confirmed once, and a partition that has left it is read alone', async () => {
  await runProgram('confirm', { ...SINGLE, logs: 2 }, async (program) => {
    await fill(program, 40)
    const [{ nodeReplicas }] = serversOf(program.cluster) as [NodeServer]
    const { readIndex } = nodeReplicas
    const request = readIndex.request.bind(readIndex)
    const confirmed: number[] = []
    const mover = nodeReplicas.get(PARTITIONS)
    assert(mover !== undefined)
    readIndex.request = (replica, read) => {
      request(replica, read)
      if (confirmed.push(replica.group) === 2) mover.moves++
    }
    const requests = recordScans(program.cluster)
    expect(await keysOf(program.clients[0].scan({}))).toEqual(firstKeys(40))
    expect(requests.map(formatOf)).toEqual(['ordered', 'scan'])
    expect([confirmed.length, confirmed[2]]).toEqual([3, mover.group])
  })
})

test('a node that does not lead redirects a strong scan', async () => {
  await runProgram('follower', SHAPE, async (program) => {
    await fill(program, 10)
    const requests = recordScans(program.cluster)
    await keysOf(program.clients[0].scan({}))
    const [request] = requests
    const follower = serversOf(program.cluster).find(
      ({ nodeReplicas }) => !nodeReplicas.get(1)?.isLeader
    )
    assert(request !== undefined && follower !== undefined)
    const replies: unknown[] = []
    follower.requestHandler.handle('test', request, (reply) => replies.push(reply))
    await program.runtime.sleep(100)
    const leader = follower.nodeReplicas.get(1)?.leaderNode
    expect(replies).toMatchObject([{ code: 'not_leader', leader }])
  })
})

test('scans stay ordered while their leader is slow, and after it has failed', async () => {
  await runProgram('failover', SHAPE, async (program) => {
    const {
      clients: [kv],
      cluster
    } = program
    await fill(program, 10)
    const requests = recordScans(cluster)
    const leader = cluster.nodes.find(({ server }) => server?.nodeReplicas.get(1)?.isLeader)
    assert(leader !== undefined)
    leader.store.delayMs = 2_000
    expect(await keysOf(kv.scan({}))).toEqual(firstKeys(10))
    leader.kill()
    expect(await keysOf(kv.scan({ timeout: 20_000 }))).toEqual(firstKeys(10))
    expect(new Set(requests.map(formatOf))).toEqual(new Set(['ordered']))
  })
})

test('a strong scan omits an expired key only once that time is committed', async () => {
  await runProgram('expiry', SINGLE, async (program) => {
    const {
      clients: [kv],
      cluster,
      runtime
    } = program
    await fill(program, 3)
    const [{ nodeReplicas }] = serversOf(cluster) as [NodeServer]
    const replica = nodeReplicas.get(1 + partitionOf(keyAt(1), PARTITIONS))
    assert(replica !== undefined)
    for (const ttl of [310, 350, 390]) {
      await kv.put(keyAt(1), 1, { ttl })
      const expiresAt = replica.state.time + ttl
      await runtime.sleep(expiresAt - replica.clock.peek())
      expect(await keysOf(kv.scan({}))).toEqual([keyAt(0), keyAt(2)])
      expect(replica.state.time).toBeGreaterThanOrEqual(expiresAt)
    }
  })
})

test('64 callers of short scans are admitted at once', async () => {
  await runProgram('admission', SINGLE, async (program) => {
    await fill(program, 100)
    const requests = recordScans(program.cluster)
    const scan = () => keysOf(program.clients[0].scan({ limit: 100 }))
    await Promise.all(Array.from({ length: 64 }, scan))
    expect(requests).toHaveLength(64)
  })
})

test('a later page of a session scan is at least as new as the writes before it', async () => {
  await runProgram('session', SINGLE, async (program) => {
    const {
      clients: [kv],
      cluster
    } = program
    await fill(program, 900)
    const scan = kv.scan({ consistency: 'session' })[Symbol.asyncIterator]()
    await scan.next()
    // Meanwhile the scan reads ahead as far as it may, and plans its next page.
    await program.runtime.sleep(100)
    await kv.put(keyAt(899), 2)
    const group = 1 + partitionOf(keyAt(899), PARTITIONS)
    const written = serversOf(cluster)[0]?.nodeReplicas.get(group)?.tryRead()?.applied
    const requests = recordScans(cluster)
    while (!(await scan.next()).done);
    const minimums = requests
      .filter(({ kind }) => kind === 'merged-scan')
      .map(({ body }) => decodeMergedScan(body).groups.find((one) => one.group === group)?.applied)
    expect(new Set(minimums)).toEqual(new Set([written]))
  })
})
