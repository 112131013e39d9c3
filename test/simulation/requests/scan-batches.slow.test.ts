import { assert, expect, test } from 'vitest'
import { utf8, utf8Text } from '../../../src/base/protocol/bytes.ts'
import type { DataOperation } from '../../../src/base/protocol/keys/operation.ts'
import { type KeySpan, spanOfPrefix } from '../../../src/base/protocol/reads/scan.ts'
import {
  type ScanBatch,
  ScanStream,
  type StreamQuery
} from '../../../src/client/operations/scans/scan.ts'
import { type MergedPage, scanPage } from '../../../src/client/operations/scans/scan-page.ts'
import type { CallOutcome } from '../../../src/client/routing/calls/types.ts'
import type { RequestRouter } from '../../../src/client/routing/request-router.ts'
import { simulate } from '../../../src/testing/simulate.ts'
import { awaitResult, fill, startCluster } from '../../support/simulation/cluster.ts'
import type { SimulatedCluster } from '../../support/simulation/simulated-cluster.ts'
import { SecuredCluster } from '../access/secured-cluster.ts'
import { routerContext } from '../harness/callers.ts'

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
      if (request.kind.includes('scan')) requests.push(name)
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

/** The keys of a whole scan. */
function scanKeys(cluster: SimulatedCluster, query: StreamQuery): string[] {
  const router = cluster.clients[0]?.router as RequestRouter
  const stream = new ScanStream(routerContext(router), query, { timeoutMs: 9_000 })
  const keys: string[] = []
  for (;;) {
    const batch = awaitResult<ScanBatch>(cluster, (done) => stream.next(done))
    if (!batch.ok) throw new Error(batch.failure.message)
    if (batch.entries.length === 0) return keys
    for (const { key } of batch.entries) keys.push(utf8Text(key) ?? '')
  }
}

function write(cluster: SimulatedCluster, operation: DataOperation): void {
  const call = { kind: 'mutate', operation } as const
  awaitResult(cluster, (done) => cluster.clients[0]?.call(call, 9_000, done))
}

test.each([1, 3])('short scans of %i nodes return the first keys, cached or not', (nodes) => {
  const cluster = startCluster('merged', nodes, 0, { partitions: 16, replicas: nodes })
  const random = cluster.sim.random.fork('test')
  // A third of the keys share a partition.
  const keyAt = (i: number): string => (i % 90 < 30 ? `k${100 + i}{tag}` : `k${100 + i}`)
  const stored = new Set<string>()
  const groups = Array.from({ length: 16 }, (_, i) => i + 1)
  for (let step = 0; step < 300; step++) {
    const key = keyAt(random.below(180))
    const isPut = random.below(4) > 0
    write(
      cluster,
      isPut ? { type: 'put', key: utf8(key), value: utf8('v') } : { type: 'delete', key: utf8(key) }
    )
    if (isPut) stored.add(key)
    else stored.delete(key)
    const [start = '', end = ''] = [keyAt(random.below(180)), keyAt(random.below(180))].sort()
    const hasEnd = random.below(2) === 0
    const span = { start: utf8(start), end: hasEnd ? utf8(end) : undefined }
    const [reverse, limit] = [random.below(2) === 0, 1 + random.below(12)]
    const consistency = random.below(2) === 0 ? 'strong' : 'session'
    const inSpan = [...stored].filter((one) => one >= start && (!hasEnd || one < end)).sort()
    const expected = (reverse ? inSpan.reverse() : inSpan).slice(0, limit)
    const query = { ...QUERY, groups, span, reverse, limit, consistency } as const
    expect(scanKeys(cluster, query)).toEqual(expected)
  }
})

test('a node that leads all partitions sends only the limit, in one reply', () => {
  const cluster = startCluster('one reply', 1, 0, { replicas: 1 })
  fill(cluster, 100)
  const tagged = Array.from({ length: 12 }, (_, i) => `t{a}${10 + i}`)
  for (const key of tagged) write(cluster, { type: 'put', key: utf8(key), value: utf8('v') })
  const requests = recordRequests(cluster)
  const router = cluster.clients[0]?.router as RequestRouter
  const groups = router.mergeableGroups(QUERY)[0]?.groups ?? []
  // The second round finds the keys cached.
  for (const prefix of ['k', 't', 'k', 't']) {
    const scan = { ...QUERY, ...spanOfPrefix(utf8(prefix)), entriesMax: 10, bytesMax: 9_000 }
    const call = { kind: 'merged-scan', groups, scan, share: 4, consistency: 'strong' } as const
    const outcome = awaitResult<CallOutcome<'merged-scan'>>(cluster, (done) =>
      router.call(call, { timeoutMs: 9_000 }, done)
    )
    expect(outcome.ok && outcome.page.entries).toHaveLength(10)
  }
  expect([scan(cluster, QUERY), requests.length]).toEqual([10, 5])
})

test.each([false, true])(
  'a merged scan skips no key when large values end pages; with the key index: %s',
  (hasIndex) => {
    const cluster = startCluster('short pages', 1, 0, { replicas: 1 })
    const keyIndex = cluster.nodes[0]?.server?.services.cache.keyIndex
    assert(keyIndex !== undefined)
    keyIndex.isHeldBack = !hasIndex
    const keys = Array.from({ length: 24 }, (_, i) => `k${10 + i}{${i % 6 === 0 ? 'a' : 'b'}}`)
    for (const key of keys)
      write(cluster, { type: 'put', key: utf8(key), value: new Uint8Array(1_000) })
    const router = cluster.clients[0]?.router as RequestRouter
    const groups = router.mergeableGroups(QUERY)[0]?.groups ?? []
    const scan = { ...QUERY, ...QUERY.span, entriesMax: 24, bytesMax: 3_000 }
    const call = { kind: 'merged-scan', groups, scan, share: 24, consistency: 'strong' } as const
    const outcome = awaitResult<CallOutcome<'merged-scan'>>(cluster, (done) =>
      router.call(call, { timeoutMs: 9_000 }, done)
    )
    const entries = outcome.ok ? outcome.page.entries : []
    expect(entries.length).toBeGreaterThan(2)
    expect(entries.map(({ key }) => utf8Text(key)).sort()).toEqual(keys.slice(0, entries.length))
  }
)

test.each([false, true])(
  'a page of the HTTP API is one request, also if reverse is %s',
  (reverse) => {
    const cluster = startCluster('HTTP pages', 1, 0, { replicas: 1 })
    fill(cluster, 25)
    cluster.run(1_000)
    const requests = recordRequests(cluster)
    const context = routerContext(cluster.clients[0]?.router as RequestRouter)
    const keys: unknown[] = []
    for (let span: KeySpan | undefined = QUERY.span; span !== undefined;) {
      const query = { ...QUERY, span, reverse, limit: 10 }
      const page: MergedPage = awaitResult(cluster, (done) =>
        scanPage(context, query, { timeoutMs: 9_000 }, done)
      )
      assert(page.ok)
      expect(page.groups).toHaveLength(QUERY.groups.length)
      keys.push(...page.entries.map(({ key }) => utf8Text(key)))
      span = page.rest
    }
    const sorted = Array.from({ length: 25 }, (_, i) => `k${i}`).sort()
    expect([keys, requests.length]).toEqual([reverse ? sorted.reverse() : sorted, 3])
  }
)

test('every page of a batch needs permission', () => {
  const secured = new SecuredCluster('batches').enable()
  const ada = secured.connect('ada')
  const scanBelow = (...names: string[]) => {
    const prefixes = names.map((name) => ({ bytes: utf8(name), groups: [1] }))
    return scan(secured.cluster, { ...QUERY, prefixes }, ada)
  }
  expect([scanBelow('ada/1', 'ada/2'), scanBelow('ada/1', 'bob/')]).toEqual([0, 'forbidden'])
  const groups = [{ group: 1, applied: 0 }]
  const merged = ['ada/', 'bob/'].map((name) => {
    const request = { ...QUERY, ...spanOfPrefix(utf8(name)), entriesMax: 1, bytesMax: 9_000 }
    const call = {
      kind: 'merged-scan',
      groups,
      scan: request,
      share: 1,
      consistency: 'strong'
    } as const
    const outcome = awaitResult<CallOutcome>(secured.cluster, (done) =>
      ada.call(call, { timeoutMs: 9_000 }, done)
    )
    return outcome.ok || outcome.failure.code
  })
  expect(merged).toEqual([true, 'forbidden'])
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
