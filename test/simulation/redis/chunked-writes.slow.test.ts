import { expect, test } from 'vitest'
import { utf8, utf8Text } from '../../../src/base/protocol/bytes.ts'
import { groupOfPartition } from '../../../src/base/protocol/ids.ts'
import { partitionOf } from '../../../src/base/protocol/keys/partitioning.ts'
import { spanOfPrefix } from '../../../src/base/protocol/reads/scan.ts'
import { encodeWatchQuery } from '../../../src/base/protocol/reads/watch.ts'
import type { CallOperation, CallOutcome } from '../../../src/client/routing/calls/types.ts'
import type { Replica } from '../../../src/core/replication/replica.ts'
import type { RecentChangesCopy } from '../../../src/core/replication/watches/recent-changes.ts'
import type { NodeServer } from '../../../src/core/server/node.ts'
import { reportChanges } from '../../../src/interfaces/inspection/node/changes.ts'
import { CachedListing } from '../../../src/interfaces/inspection/node/listing-cache.ts'
import type { SimulatedNode } from '../../../src/testing/simulation/node.ts'
import { Simulator } from '../../../src/testing/simulation/simulator.ts'
import { longTest } from '../../long-test.ts'
import { awaitResult, requestChange, startCluster } from '../../support/simulation/cluster.ts'
import { SimulatedCluster } from '../../support/simulation/simulated-cluster.ts'
import { setFreeBytes } from '../faults/disk-space.ts'
import { Connection, homeLeader, numbered, type Pending } from './connection.ts'

// Every call runs in a worker, and each row that it changes is a chunk of its own.

const PARTITIONS = 2
const KEYS = numbered('k', 40)
const LAST = KEYS.at(-1) as string
const stored = (key: string): Uint8Array => utf8(`{redis:0}${key}`)
const SPAN = spanOfPrefix(stored(''))
const groupOf = (key: Uint8Array): number => groupOfPartition(partitionOf(key, PARTITIONS))
const otherKey = (): Uint8Array =>
  KEYS.map(utf8).find((key) => groupOf(key) !== groupOf(stored(''))) as Uint8Array
const putOf = (key: Uint8Array, value: string) =>
  ({ type: 'put', key, value: utf8(value) }) as const
const mset = (keys: readonly string[], value: string): string[] => [
  'mset',
  ...keys.flatMap((key) => [key, value])
]

const LIMITS = { redisInlineUnitsMax: 0, redisChunkRowsMax: 1 }
const OPTIONS = { partitions: PARTITIONS, logs: 1, clients: 2, limits: LIMITS }

function start(name: string, more = {}, spares = 0): [SimulatedCluster, Connection] {
  const cluster = startCluster(name, 3 + spares, spares, {
    ...OPTIONS,
    limits: { ...LIMITS, ...more }
  })
  return [cluster, new Connection(cluster, homeLeader(cluster).others[0])]
}

const chunksLeft = (cluster: SimulatedCluster): number =>
  homeLeader(cluster).replica.state.chunks.pending?.count ?? 0

/** Sends a write, and returns when all replicas have begun to apply its chunks. */
function begin(cluster: SimulatedCluster, redis: Connection, command: string[]): Pending {
  const { group } = homeLeader(cluster).replica
  // Storing a script is a write with chunks of its own.
  if (command[0] === 'eval') redis.run(['script', 'load', command[1] as string])
  const pending = redis.send(command)
  const hasBegun = (): boolean =>
    cluster.nodes.every(
      ({ server }) => !server || server.nodeReplicas.get(group)?.state.chunks.pending
    )
  expect(cluster.runTo(20_000, hasBegun)).toBe(true)
  return pending
}

/** Returns a function that waits for the outcome. */
function call(cluster: SimulatedCluster, operation: CallOperation): () => CallOutcome {
  let outcome: CallOutcome | undefined
  cluster.clients[0]?.call(operation, 10_000, (result) => {
    outcome = result
  })
  return () => {
    cluster.runTo(20_000, () => outcome !== undefined)
    if (!outcome?.ok) throw new Error(`the call failed: ${JSON.stringify(outcome)}`)
    return outcome
  }
}

function valuesOf(outcome: CallOutcome): (string | undefined)[] {
  if (outcome.ok && outcome.kind === 'scan')
    return outcome.page.entries.map(({ value }) => utf8Text(value))
  return outcome.ok && outcome.kind === 'get'
    ? [outcome.record && utf8Text(outcome.record.value)]
    : []
}

test('reads wait for the last chunk, while another partition of the log goes on', () => {
  const [cluster, redis] = start('reads')
  const write = begin(cluster, redis, mset(KEYS, 'new'))
  const { group } = homeLeader(cluster).replica
  const scan = { ...SPAN, reverse: false, keysOnly: false, entriesMax: 100, bytesMax: 100_000 }
  const reads = (['strong', 'session', 'eventual'] as const).map((consistency) => [
    call(cluster, {
      kind: 'get',
      key: stored(consistency === 'eventual' ? 'k0' : LAST),
      consistency
    }),
    call(cluster, { kind: 'scan', group, scan, consistency })
  ])
  const others = cluster.nodes.map((node) => new Connection(cluster, node))
  const replies = others.flatMap((other) => [other.send(`exists ${LAST}`), other.send('dbsize')])
  call(cluster, { kind: 'mutate', operation: putOf(otherKey(), 'x') })()
  expect([write.wait(), chunksLeft(cluster) > 0]).toEqual(['OK', true])
  for (const outcomes of reads)
    expect(outcomes.map((wait) => valuesOf(wait()))).toEqual([['new'], KEYS.map(() => 'new')])
  expect(replies.map((reply) => reply.wait())).toEqual(others.flatMap(() => [1, KEYS.length]))
})

longTest('without a majority, an eventual get is served and counts the write as staleness', () => {
  const [cluster, redis] = start('eventual')
  begin(cluster, redis, mset(KEYS, 'new'))
  const { leader, others } = homeLeader(cluster)
  for (const node of [leader, others[1]]) node?.kill()
  const outcome = call(cluster, { kind: 'get', key: stored(LAST), consistency: 'eventual' })()
  expect(valuesOf(outcome)).toEqual([undefined])
  expect(outcome.ok && outcome.kind === 'get' && outcome.stalenessMs).toBeGreaterThan(1_000)
})

test('writes that follow a chunked write are not overwritten by it', () => {
  const [cluster, redis] = start('writes')
  const [first, second, third] = KEYS.slice(-3) as [string, string, string]
  begin(cluster, redis, mset(KEYS, '1'))
  const writes = [putOf(otherKey(), 'x'), putOf(stored(second), 'txn')]
  const waits = [
    call(cluster, { kind: 'mutate', operation: putOf(stored(first), 'put') }),
    call(cluster, { kind: 'transact', checks: [], writes })
  ]
  expect(redis.run(['incr', third])).toBe(2)
  for (const wait of waits) wait()
  expect(redis.run(['mget', first, second, third])).toEqual(['put', 'txn', '2'])
})

/** Returns a list that receives the number of changes in each reply. */
function watch(cluster: SimulatedCluster, node: SimulatedNode, from: number): number[] {
  const counts: number[] = []
  const group = groupOf(stored(''))
  const poll = (after: number): void => {
    const positions = [{ group, after }]
    const query = encodeWatchQuery({ span: SPAN, bytesMax: 100_000, holdMs: 5_000, positions })
    cluster.clients[0]?.call({ kind: 'watch', node: node.name, group, query }, 9_000, (outcome) => {
      const page = outcome.ok && outcome.kind === 'watch' ? outcome.pages[0] : undefined
      if (page?.changes.length) counts.push(page.changes.length)
      poll(page?.upTo ?? after)
    })
  }
  poll(from)
  return counts
}

test('a watch gets all changes of a chunked write together, after the earlier ones', () => {
  const [cluster, redis] = start('watch')
  const { replica, leader } = homeLeader(cluster)
  const first = replica.state.counter
  redis.run('set earlier 1')
  const before = replica.state.counter
  const received = [watch(cluster, leader, before)]
  cluster.run(500)
  begin(cluster, redis, mset(KEYS, 'new'))
  received.push(watch(cluster, leader, before), watch(cluster, leader, first))
  cluster.run(1_000)
  expect(received).toEqual([[KEYS.length], [KEYS.length], [1, KEYS.length]])
})

longTest('a saved history that is ahead of the state has each change once', () => {
  const [cluster, redis] = start('history')
  const { replica, leader, others } = homeLeader(cluster)
  const follower = others[0] as SimulatedNode
  const before = replica.state.counter
  begin(cluster, redis, mset(KEYS, 'new'))
  cluster.runTo(5_000, () => replica.tryRead() !== undefined)
  const { nodeReplicas } = follower.server as NodeServer
  const behind = nodeReplicas.get(replica.group) as Replica
  expect(behind.tryRead()).toBeUndefined()
  nodeReplicas.watches.onOpened(behind)
  nodeReplicas.watches.restoreRecent(
    behind,
    leader.server?.nodeReplicas.watches.copyRecent(replica) as RecentChangesCopy
  )
  const received = watch(cluster, follower, before)
  cluster.run(1_000)
  expect(received).toEqual([KEYS.length])
})

longTest('the console notices the chunks that follow its read', () => {
  const [cluster, redis] = start('console')
  const { replica, leader } = homeLeader(cluster)
  const { watches } = (leader.server as NodeServer).nodeReplicas
  const report = (after: number) =>
    reportChanges(watches, [replica], {
      groups: [replica.group],
      prefix: '{redis:0}',
      after: [after],
      limit: 100
    })
  const before = replica.state.counter
  begin(cluster, redis, mset(KEYS, 'new'))
  const listing = new CachedListing(watches, `{redis:0}${LAST}`)
  listing.set(replica, { position: before, found: [], next: `k{redis:0}${LAST}!` })
  expect(listing.get(replica)).toBeDefined()
  const early = report(before)
  cluster.runTo(5_000, () => replica.tryRead() !== undefined)
  const late = report(early.positions[0]?.[1] ?? before)
  expect.soft([early.changes.length, late.changes.length]).toEqual([0, KEYS.length])
  expect(listing.get(replica)).toBeUndefined()
})

test('the pages of a collection are applied in chunks', () => {
  const [cluster, redis] = start('pages')
  const members = numbered('member', 1_000)
  expect(begin(cluster, redis, ['rpush', 'list', ...members]).wait()).toBe(1_000)
  expect(redis.pipeline(['rename list new', 'lrange new 0 -1'])).toEqual(['OK', members])
})

const MANY = numbered('k', 600)
const INTERRUPTIONS: Record<string, (cluster: SimulatedCluster) => void> = {
  'the leader dies': (cluster) => {
    const { leader } = homeLeader(cluster)
    leader.kill()
    cluster.run(3_000)
    leader.boot()
  },
  'all nodes lose power after a flush': (cluster) => {
    for (const { server } of cluster.nodes)
      awaitResult(cluster, (done) => server?.services.flusher.flush(() => done(true)))
    expect(chunksLeft(cluster)).toBeGreaterThan(0)
    for (const node of cluster.nodes) node.kill()
    cluster.boot()
  },
  'a replica moves to a new node': (cluster) => {
    const spare = cluster.nodes[3]
    spare?.boot()
    expect(cluster.runTo(5_000, () => spare?.server?.membership.map?.nodes.length === 4)).toBe(true)
    cluster.network.knobs.latencyMs = [10, 11]
    expect(requestChange(cluster, { type: 'drain', node: homeLeader(cluster).leader.name })).toBe(
      ''
    )
    const received = () =>
      spare?.server?.nodeReplicas.get(groupOf(stored('')))?.state.chunks.pending
    expect(cluster.runTo(20_000, () => received() !== undefined)).toBe(true)
  },
  'the log splits and merges': (cluster) => {
    cluster.network.knobs.latencyMs = [10, 11]
    expect(requestChange(cluster, { type: 'set', settings: { logs: 2 } })).toBe('')
    const replica = cluster.nodes[0]?.server?.nodeReplicas.get(groupOf(stored('')))
    expect(cluster.runTo(9_000, () => replica?.log.states.size === 1)).toBe(true)
    expect(requestChange(cluster, { type: 'set', settings: { logs: 1 } })).toBe('')
    expect(cluster.runTo(20_000, () => replica?.log.states.size === 2)).toBe(true)
    expect(replica && replica.tryRead() !== undefined).toBe(false)
  }
}

for (const [name, interrupt] of Object.entries(INTERRUPTIONS)) {
  longTest(`a chunked write is completed although ${name}`, () => {
    const [cluster, redis] = start(name, {}, name.includes('new node') ? 1 : 0)
    begin(cluster, redis, mset(MANY, 'new'))
    interrupt(cluster)
    expect(cluster.runTo(30_000, () => cluster.isHealthy && chunksLeft(cluster) === 0)).toBe(true)
    expect(new Connection(cluster).run(['exists', ...MANY])).toBe(MANY.length)
    expect(cluster.runTo(20_000, () => cluster.divergence === undefined)).toBe(true)
    expect(
      awaitResult(cluster, (done) => cluster.checkStores((problem) => done([problem])))
    ).toEqual([undefined])
  })
}

longTest('a chunked write is completed although the disks of the followers are full', () => {
  const disk = { diskReserveBytes: 512 * 1024, diskLowBytes: 128 * 1024, diskFullBytes: 32 * 1024 }
  const [cluster, redis] = start('full', { ...disk, segmentBytes: 4_096 })
  cluster.run(1_000)
  begin(cluster, redis, mset(MANY, 'new'))
  const { others } = homeLeader(cluster)
  for (const node of others) setFreeBytes(node, 0)
  const isFull = ({ server }: SimulatedNode): boolean => server?.diskMonitor.level === 'full'
  expect(cluster.runTo(5_000, () => others.every(isFull))).toBe(true)
  expect(chunksLeft(cluster)).toBeGreaterThan(0)
  const read = call(cluster, { kind: 'get', key: stored('k599'), consistency: 'strong' })
  expect(valuesOf(read())).toEqual(['new'])
})

longTest('waiting reads do not use up the limit of the other partitions', () => {
  const [cluster, redis] = start('admission')
  begin(cluster, redis, mset(MANY, 'new'))
  const get = { kind: 'get', key: stored(LAST), consistency: 'strong' } as const
  for (let i = 0; i < 1_024; i++) cluster.clients[1]?.call(get, 10_000, () => {})
  cluster.run(200)
  call(cluster, { ...get, key: otherKey() })()
  expect(chunksLeft(cluster)).toBeGreaterThan(0)
})

longTest('a sweep does not begin before the last chunk', () => {
  const [cluster, redis] = start('sweep')
  const { replica } = homeLeader(cluster)
  const script = "for _, key in ipairs(KEYS) do redis.call('set', key, 'new', 'px', 50) end"
  begin(cluster, redis, ['eval', script, `${MANY.length}`, ...MANY])
  cluster.runTo(20_000, () => chunksLeft(cluster) < 10)
  expect(replica.held.count('chunks')).toBe(0)
  expect(cluster.runTo(20_000, () => replica.state.databases.expiredCount === MANY.length)).toBe(
    true
  )
})

longTest('between regions, 100 chunks take less time than a request may wait', () => {
  const cluster = new SimulatedCluster(new Simulator('far'), { ...OPTIONS, nodes: 3, replicas: 3 })
  cluster.network.knobs.latencyMs = [40, 41]
  cluster.boot()
  expect(cluster.runTo(60_000, () => cluster.isHealthy)).toBe(true)
  begin(cluster, new Connection(cluster), mset(numbered('k', 100), 'new'))
  expect(cluster.runTo(3_000, () => chunksLeft(cluster) === 0)).toBe(true)
})

longTest('a write may wait for the chunks for longer than its timeout', () => {
  const [cluster, redis] = start('behind chunks')
  const other = new Connection(cluster)
  other.run('set counter 0')
  begin(cluster, redis, mset(numbered('k', 400), 'new'))
  cluster.network.knobs.latencyMs = [150, 151]
  const queued = other.send('incr counter')
  cluster.run(11_000)
  expect([queued.reply, chunksLeft(cluster) > 0]).toEqual([undefined, true])
  cluster.network.knobs.latencyMs = [1, 2]
  cluster.runTo(120_000, () => chunksLeft(cluster) === 0)
  expect([queued.wait(), other.run('get counter')]).toEqual([1, '1'])
})
