import { expect, test } from 'vitest'
import { utf8 } from '../../../src/base/protocol/bytes.ts'
import { spanOfPrefix } from '../../../src/base/protocol/scan.ts'
import {
  type ScanBatch,
  ScanStream,
  type StreamQuery
} from '../../../src/client/operations/scan.ts'
import type { RequestRouter } from '../../../src/client/routing/request-router.ts'
import { simulate } from '../../../src/testing/simulate.ts'
import type { SimulatedCluster } from '../../../src/testing/simulation/cluster.ts'
import { SecuredCluster } from '../access/secured-cluster.ts'
import { routerContext } from '../harness/callers.ts'
import { awaitResult, fill, startCluster } from '../harness/cluster.ts'

const QUERY: StreamQuery = {
  groups: [1, 2, 3, 4, 5, 6, 7, 8],
  span: spanOfPrefix(utf8('k')),
  reverse: false,
  keysOnly: false,
  limit: 10,
  consistency: 'strong'
}

/** Returns the number of entries, or the error code. */
function scan(cluster: SimulatedCluster, query: StreamQuery, router = cluster.clients[0]?.router) {
  const stream = new ScanStream(routerContext(router as RequestRouter), query, { timeoutMs: 9_000 })
  const batch = awaitResult<ScanBatch>(cluster, (done) => stream.next(done))
  return batch.ok ? batch.entries.length : batch.failure.code
}

/** Lists the node of every scan request from now on. */
function recordRequests({ nodes }: SimulatedCluster): string[] {
  const requests: string[] = []
  for (const { name, server } of nodes) {
    if (server === undefined) continue
    const handle = server.requestHandler.handle.bind(server.requestHandler)
    server.requestHandler.handle = (from, request, respond) => {
      if (request.kind.startsWith('scan')) requests.push(name)
      handle(from, request, respond)
    }
  }
  return requests
}

test('a scan sends one request to each node, and survives the loss of one', () => {
  const cluster = startCluster('batches', 3, 0)
  fill(cluster, 12)
  cluster.run(3_000)
  scan(cluster, QUERY)
  const requests = recordRequests(cluster)
  for (const consistency of ['strong', 'session', 'eventual'] as const) {
    expect(scan(cluster, { ...QUERY, consistency })).toBe(10)
    const nodes = requests.splice(0)
    expect(nodes).not.toEqual([])
    expect(nodes).toEqual([...new Set(nodes)])
  }
  cluster.network.partition(['node1'], ['node2', 'node3'])
  expect(scan(cluster, QUERY)).toBe(10)
})

test('a cluster of version 1 gets one request for each partition', () => {
  const cluster = startCluster('old', 1, 0, { replicas: 1, version: 1 })
  fill(cluster, 12)
  const requests = recordRequests(cluster)
  expect([scan(cluster, QUERY), requests.length]).toEqual([10, 8])
})

test('every page of a batch needs permission', () => {
  const secured = new SecuredCluster('batches').enable()
  const ada = secured.connect('ada')
  const scanBelow = (...names: string[]) => {
    const prefixes = names.map((name) => ({ bytes: utf8(name), groups: [1] }))
    return scan(secured.cluster, { ...QUERY, prefixes }, ada)
  }
  expect([scanBelow('ada/1', 'ada/2'), scanBelow('ada/1', 'bob/')]).toEqual([0, 'forbidden'])
})

test('pages that do not fit into one reply are requested alone', async () => {
  await simulate({ seed: 1, nodes: 1, partitions: 1 }, async ({ clients: [kv] }) => {
    const prefixes = [...'abcdef']
    for (const key of prefixes) await kv.put(key, key.repeat(900_000))
    const found: unknown[] = []
    for await (const { value } of kv.scan<string>({ prefixes })) found.push(value.at(-1))
    expect(found).toEqual(prefixes)
  })
})
