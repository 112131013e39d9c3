import { setImmediate as nextTurn } from 'node:timers/promises'
import { assert, expect, test } from 'vitest'
import { utf8 } from '../../../src/base/protocol/bytes.ts'
import { failure } from '../../../src/base/protocol/errors.ts'
import { partitionOf } from '../../../src/base/protocol/keys/partitioning.ts'
import { bytesToCopy } from '../../../src/cli/cluster/plan.ts'
import { groupOf } from '../../../src/client/routing/calls/transaction-plan.ts'
import type { CallOperation, CallOutcome } from '../../../src/client/routing/calls/types.ts'
import { EventLog } from '../../../src/core/server/recording/events.ts'
import {
  readChanges,
  readLocks,
  readSlowRequests,
  readTransactions
} from '../../../src/interfaces/inspection/cluster/activity.ts'
import { readEvents } from '../../../src/interfaces/inspection/cluster/events.ts'
import {
  readHistory,
  readLoad,
  statsOf
} from '../../../src/interfaces/inspection/cluster/figures.ts'
import { readFolder } from '../../../src/interfaces/inspection/cluster/folders.ts'
import { readPlan, transferLeader } from '../../../src/interfaces/inspection/cluster/moves.ts'
import { Survey } from '../../../src/interfaces/inspection/cluster/survey.ts'
import type { ClusterDeps } from '../../../src/interfaces/inspection/ports.ts'
import { decodeJson, type Reports } from '../../../src/interfaces/inspection/queries.ts'
import { longTest } from '../../long-test.ts'
import {
  awaitResult,
  fill,
  replicaCounts,
  requestChange,
  startCluster
} from '../../support/simulation/cluster.ts'
import type { ClusterOptions } from '../../support/simulation/simulated-cluster.ts'
import { Connection } from '../redis/connection.ts'

const DISPLAY = { format: (key: string) => key, mayRead: () => true }
const ALL_KEYS = { prefix: '', start: '', end: '', delimiters: ['1'], limit: 100 }
const ALL_LOCKS = { prefixes: [''], isExact: false, sort: 'waiters', offset: 0, limit: 9 } as const

const put = (key: string) => ({ type: 'put', key: utf8(key), value: utf8('v') }) as const
const acquire = (key: string, owner: string): CallOperation => ({
  kind: 'mutate-lock',
  operation: {
    type: 'acquire',
    key: utf8(key),
    owner,
    isInternal: false,
    shared: false,
    wait: true,
    ttlMs: 60_000
  }
})

test('a node that cannot load its reporter says so', async () => {
  const cluster = startCluster('no reporter', 1, 0)
  const inspection = cluster.nodes[0]?.features?.inspection
  assert(inspection !== undefined)
  inspection.load = () => Promise.reject(new Error('EMFILE'))
  const messages: string[] = []
  inspection.deps.call({ kind: 'sizes', node: 'node1' }, { timeoutMs: 5_000 }, (outcome) => {
    if (!outcome.ok) messages.push(outcome.failure.message)
  })
  cluster.run(100)
  await Promise.resolve()
  cluster.run(100)
  expect(messages).toEqual([expect.stringMatching(/cannot load .* EMFILE/)])
})

/** `inspect` runs a call on the first node, and the simulator until that call has ended. */
async function start(seed: string, nodes = 3, options: Partial<ClusterOptions> = {}) {
  const cluster = startCluster(seed, nodes, 0, options)
  for (const { features } of cluster.nodes) await features?.inspection.load()
  cluster.run(2_000)
  const { server, features } = cluster.nodes[0] ?? {}
  assert(server !== undefined && features !== undefined)
  const { inspection } = features
  const inspect = async <T>(read: (survey: Survey) => Promise<T>): Promise<T> => {
    const result = read(new Survey(inspection.deps, 5_000))
    const settled = Promise.allSettled([result])
    while (!(await Promise.race([settled, nextTurn()]))) cluster.run(5)
    return await result
  }
  const send = (operation: CallOperation, done: (outcome: CallOutcome) => void = () => {}) =>
    cluster.clients[0]?.call(operation, 10_000, done)
  const call = (operation: CallOperation) =>
    awaitResult<CallOutcome>(cluster, (done) => send(operation, done))
  return { cluster, server, inspection, inspect, send, call }
}

test('keys, locks and events stay visible while nodes fail', async () => {
  const { cluster, inspect, call } = await start('failures')
  fill(cluster, 20)
  for (const key of ['b', 'a', 'c']) call(acquire(key, 'first'))
  for (const owner of ['second', 'third']) call(acquire('c', owner))
  cluster.run(1_000)
  const down: string[] = []
  for (const node of cluster.nodes.slice(1)) {
    node.kill(false)
    down.push(node.name)
    const page = await inspect((survey) => readFolder(survey, survey.allGroups, ALL_KEYS))
    expect(page).toMatchObject({ folders: [{ key: 'k1', keys: 11 }], total: { keys: 20 } })
    cluster.run(7_000)
    expect(await inspect((survey) => readLocks(survey, ALL_LOCKS, DISPLAY))).toMatchObject({
      locks: [{ key: 'c', queue: [{ owner: 'second' }] }, { key: 'b' }, { key: 'a' }],
      held: 3,
      waiting: 2,
      missingPartitions: 0
    })
    const reports = await inspect((survey) => survey.allNodes('stats', {}))
    const stats = await inspect((survey) => Promise.resolve(statsOf(survey, reports)))
    expect([stats.unreachable, Object.keys(stats.downSince)]).toEqual([down, down])
    const { events } = await inspect((survey) => readEvents(survey, reports, 100))
    const messages = events
      .filter(({ type }) => type === 'node-unreachable')
      .map((one) => one.message)
    expect(messages.reverse()).toEqual(down.map((name) => `Node ${name} became unreachable`))
  }
})

test('events keep an outage that the longest-running node has missed', async () => {
  const { cluster, inspect } = await start('outage')
  const read = async (): Promise<string[]> => {
    const stats = await inspect((survey) => survey.allNodes('stats', {}))
    const { events } = await inspect((survey) => readEvents(survey, stats, 100))
    return events.map(({ message }) => message)
  }
  for (const node of cluster.nodes.slice(0, 2)) node.process?.pause(12_000)
  cluster.run(30_000)
  expect(await read()).toEqual(
    expect.arrayContaining([
      'Node node1 became unreachable, as seen from node node3',
      'Node node2 became unreachable, as seen from node node3',
      expect.stringMatching(/^Node node1 is reachable again/)
    ])
  )
  cluster.nodes[2]?.kill(false)
  cluster.run(20_000)
  expect((await read()).filter((text) => text === 'Node node3 became unreachable')).toHaveLength(1)
})

test.each([
  { layout: 'spread', tag: '', calls: 3 },
  { layout: 'in one partition', tag: '{a}', calls: 6 }
])('a page has the first locks when they are $layout', async ({ tag, calls }) => {
  const { inspection, inspect, call } = await start('lock pages', 3, { partitions: 64 })
  const keys = Array.from({ length: 300 }, (_, i) => `${i < 150 ? tag : '~'}${1_000 + i}`)
  for (const key of keys) call(acquire(key, 'owner'))
  const rows: number[] = []
  const deps: ClusterDeps = {
    ...inspection.deps,
    call: (operation, options, done) =>
      inspection.deps.call(operation, options, (outcome) => {
        assert(outcome.ok && outcome.kind === 'inspect')
        rows.push(decodeJson<Reports['locks']>(outcome.body).locks.length)
        done(outcome)
      })
  }
  const filter = { ...ALL_LOCKS, sort: 'key', offset: 70, limit: 10 } as const
  const { locks, held } = await inspect(() => readLocks(new Survey(deps, 5_000), filter, DISPLAY))
  expect([locks.map(({ key }) => key), held]).toEqual([keys.slice(70, 80), 300])
  expect(rows).toHaveLength(calls)
  expect(Math.max(...rows.slice(0, 3))).toBeLessThan(60)
})

longTest('a silent node does not take the time that the others need for their locks', async () => {
  const { cluster, inspection, inspect, call } = await start('silent node', 3, { partitions: 64 })
  for (let i = 0; i < 300; i++) call(acquire(`${1_000 + i}`, 'owner'))
  const [own, slow, silent] = cluster.nodes.map(({ name }) => name) as [string, string, string]
  const read = () => {
    const { deps } = inspection
    // Each request takes 10 ms, so that it fails if no time is left.
    const delayed: ClusterDeps['call'] = (operation, options, done) =>
      deps.call(operation, options, (outcome) => {
        cluster.network.clog(slow, own, 10)
        done(outcome)
      })
    const filter = { ...ALL_LOCKS, sort: 'key', offset: 140, limit: 10 } as const
    return readLocks(new Survey({ ...deps, call: delayed }, 400), filter, DISPLAY)
  }
  cluster.network.clog(silent, own, 600)
  const { locks, held, missingPartitions } = await inspect(read)
  const led = [...(cluster.nodes[2]?.server?.nodeReplicas.replicas() ?? [])].filter(
    ({ isLeader, group }) => isLeader && group !== 0
  )
  expect([locks.length, missingPartitions]).toEqual([10, led.length])
  expect(held).toBeGreaterThan(150)
})

test('inspection does not make a node fetch the map', async () => {
  const { cluster, inspect } = await start('old map')
  const fetches = () =>
    cluster.nodes.flatMap(({ server }) =>
      Object.values(server?.requestLog.stats ?? {}).map(({ kinds }) =>
        kinds.get('map')?.outcomes.get('ok')
      )
    )
  cluster.run(40_000)
  const before = fetches()
  await inspect(readHistory)
  cluster.run(1_000)
  expect(fetches()).toEqual(before)
})

test('a repeated listing reads only the partitions whose rows may have changed', async () => {
  const { cluster, inspect, call } = await start('cache', 1, {
    replicas: 1,
    limits: { recentChangesMax: 4 }
  })
  const list = (partialAfterMs?: number) =>
    inspect((survey) =>
      readFolder(survey, survey.allGroups, { ...ALL_KEYS, delimiters: [':'], partialAfterMs })
    )
  const expectRows = async (names: string, unread: number | undefined): Promise<void> => {
    // With no time to read, only the cache can answer.
    expect((await list(0)).missingPartitions).toBe(unread)
    const { folders, entries } = await list()
    expect([...folders, ...entries].map(({ key }) => key).join(' ')).toBe(names)
  }
  const write = (...keys: string[]): void => {
    for (const key of keys) call({ kind: 'mutate', operation: put(key) })
  }
  write('a:{a}1', 'b:{a}1', 'c:{42}')
  await expectRows('a: b: c:', 2)
  write('a:{a}0', 'a:{a}2')
  await expectRows('a: b: c:', undefined)
  call({ kind: 'mutate', operation: { type: 'delete', key: utf8('b:{a}1') } })
  await expectRows('a: c:', 1)
  write('d:{a}', ...new Array<string>(6).fill('a:{a}2'))
  await expectRows('a: c: d:', 1)
  call({ kind: 'mutate', operation: { ...put('a'), ttlMs: 500 } })
  await expectRows('a: c: d: a', 1)
  cluster.run(500)
  await expectRows('a: c: d:', 1)
})

test('a listing fails instead of omitting a partition', async () => {
  const { cluster, inspect } = await start('no replica', 3, { replicas: 1 })
  cluster.nodes[1]?.kill()
  await expect(inspect((survey) => readFolder(survey, survey.allGroups, ALL_KEYS))).rejects.toThrow(
    'no replica of partition'
  )
  const { missingPartitions } = await inspect((survey) => readLocks(survey, ALL_LOCKS, DISPLAY))
  expect(missingPartitions).toBeGreaterThan(0)
})

test('a partition that is briefly without a leader causes no alarm', async () => {
  const view = (await start('handover', 1, { replicas: 1 })).server.view()
  assert(view !== undefined)
  const log = new EventLog()
  for (const leader of ['a', '', 'b', '', '', ''])
    log.observe({ ...view, leaders: ['a', leader] }, () => true, 0)
  expect(log.events.latest(9).map(({ type }) => type)).toEqual(['leaders-lost', 'leaders-changed'])
})

test('load and round trips are measured only while somebody reads them', async () => {
  const { cluster, server, inspect, call } = await start('load')
  expect(server.requestLog.records.load).toBeUndefined()
  await inspect(readLoad)
  await inspect((survey) => survey.allNodes('stats', {}))
  call({ kind: 'mutate', operation: put('hot') })
  cluster.run(2_000)
  const { requests, keys, bytes } = await inspect(readLoad)
  const isHot = requests.map((_, partition) => partition === partitionOf(utf8('hot'), 8))
  for (const list of [requests, keys, bytes]) expect(list.map(Boolean)).toEqual(isHot)
  const { reports } = await inspect((survey) => survey.allNodes('stats', {}))
  expect(Object.keys(reports.get('node2')?.roundTripMs ?? {})).toEqual(['node1', 'node3'])
  cluster.run(32_000)
  const { finished } = server.requestLog
  cluster.run(22_000)
  expect(server.requestLog).toMatchObject({ finished, records: { load: undefined } })
  expect((await inspect(readHistory)).series.writes.filter(Boolean)).toHaveLength(1)
})

test('a Redis database that has outgrown its partition causes a warning', async () => {
  const { cluster, inspect } = await start('redis', 1, {
    replicas: 1,
    limits: { redisDatabaseBytesMax: 1_000 }
  })
  new Connection(cluster).run(['set', 'large', 'x'.repeat(2_000)])
  cluster.run(12_000)
  expect((await inspect(readLoad)).warnings).toMatchObject([
    { partition: partitionOf(utf8('redis:0'), 8), message: expect.stringContaining('--spread') }
  ])
})

test('the tail shows or counts every change once', async () => {
  const { cluster, inspect } = await start('tail')
  const positions = new Map<number, number>()
  const read = () => inspect((survey) => readChanges(survey, 'k1', positions, DISPLAY))
  fill(cluster, 2)
  expect(await read()).toEqual({ changes: [], skipped: 0 })
  fill(cluster, 200)
  const { changes, skipped } = await read()
  expect([changes.length + skipped, skipped > 0]).toEqual([111, true])
  fill(cluster, 2)
  expect(await read()).toMatchObject({ changes: [{ type: 'put', key: 'k1', size: 2 }], skipped: 0 })
})

test('open transactions are listed with the requests that they block', async () => {
  const { cluster, server, inspect, send, call } = await start('open', 1, {
    replicas: 1,
    slowMs: 300
  })
  const list = async (display = DISPLAY) =>
    (await inspect((survey) => readTransactions(survey, 9, display))).transactions
  const held = { shared: [], exclusive: [utf8('c')], spans: [] }
  const request = { type: 'acquire', priority: { time: 0, id: 1 }, number: 1, ...held } as const
  const group = groupOf(utf8('c'), server.view()?.map.settings.partitions ?? 0)
  call({ kind: 'lock-set', group, request })
  for (const { disk } of cluster.nodes) disk.syncDelayMs = 400
  send({ kind: 'transact', checks: [], writes: [put('a'), put('b')] })
  cluster.runTo(2_000, () =>
    [...server.nodeReplicas.replicas()].some(({ state }) => state.transactions.counts.parts > 0)
  )
  for (const key of ['a', 'b', 'c']) send({ kind: 'mutate', operation: put(key) })
  cluster.run(50)
  expect(await list()).toMatchObject([
    { state: 'locking', keys: [{ key: 'c' }], blocked: 1 },
    { state: 'pending', keys: [{ access: 'write' }], blocked: 1 }
  ])
  const hidden = { ...DISPLAY, mayRead: () => false }
  expect((await list(hidden)).flatMap(({ keys }) => keys)).toEqual([])
  cluster.run(4_000)
  expect(await list()).toEqual([])
  const slow = async (display = DISPLAY) =>
    (await inspect((survey) => readSlowRequests(survey, 99, display))).requests
  expect(await slow()).toContainEqual(
    expect.objectContaining({ kind: 'put', key: 'a', partition: 6 })
  )
  expect((await slow(hidden)).filter((request) => 'key' in request)).toEqual([])
})

test('slow requests are only those of applications', async () => {
  const { cluster, inspect, call } = await start('slow', 1, { replicas: 1, slowMs: 300 })
  for (const { disk } of cluster.nodes) disk.syncDelayMs = 400
  expect(requestChange(cluster, { type: 'set', settings: { movesMax: 3 } })).toBe('')
  call({ kind: 'mutate', operation: put('a') })
  const { requests } = await inspect((survey) => readSlowRequests(survey, 99, DISPLAY))
  expect(requests.map(({ kind }) => kind)).toEqual(['put'])
})

test('a chosen leader stays, and a drain does what its plan has shown', async () => {
  const { cluster, server, inspect } = await start('moves', 4, { placement: 'partitions' })
  fill(cluster, 40)
  const node = server.view()?.map.placements[1]?.members[2]?.node ?? ''
  await inspect((survey) => transferLeader(survey, 0, node))
  cluster.run(10_000)
  expect(server.view()?.leaders[1]).toBe(node)
  const grown = await inspect((survey) => readPlan(survey, { changes: [], added: [''] }))
  expect(grown.nodes.at(-1)).toEqual({ id: 'new-1', now: 0, later: grown.copies })
  const drain = { type: 'drain', node } as const
  const plan = await inspect((survey) => readPlan(survey, { changes: [drain], added: [] }))
  expect(plan.copies).toBe(replicaCounts(cluster)[node])
  expect(Math.min(grown.copies, plan.bytes, plan.estimatedMs)).toBeGreaterThan(0)
  expect(requestChange(cluster, drain)).toBe('')
  cluster.runTo(60_000, () => replicaCounts(cluster)[node] === 0)
  expect(replicaCounts(cluster)).toEqual(
    Object.fromEntries(plan.nodes.map(({ id, later }) => [id, later]))
  )
})

/** A cluster with data, and its plan for one more node. */
async function startWithPlan(seed: string) {
  const started = await start(seed, 3, { placement: 'partitions' })
  fill(started.cluster, 40)
  started.cluster.run(1_000)
  const preview = (call = started.inspection.deps.call) => {
    const survey = new Survey({ ...started.inspection.deps, call }, 5_000)
    return started.inspect(() => readPlan(survey, { changes: [], added: [''] }))
  }
  const plan = await preview()
  expect(plan.bytes).toBeGreaterThan(0)
  expect(plan).not.toHaveProperty('sizeUnknown')
  return { ...started, preview, plan }
}

test.for([
  ['asks again if the nodes miss a query', 1, {}],
  ['says that its size is unknown if they miss all', Infinity, { bytes: 0, sizeUnknown: true }]
] as const)('a preview %s', async ([, missed, expected]) => {
  const { inspection, preview, plan } = await startWithPlan('missed queries')
  const asked: string[] = []
  const result = await preview((operation, options, done) => {
    const sent: CallOperation = operation
    if (sent.kind !== 'inspect') return inspection.deps.call(operation, options, done)
    const isMissed = asked.filter((node) => node === sent.node).length < missed
    asked.push(sent.node)
    return inspection.deps.call(operation, options, (outcome) =>
      done(isMissed ? { ok: false, failure: failure('unavailable', 'no answer') } : outcome)
    )
  })
  expect(result).toMatchObject({ copies: plan.copies, bytes: plan.bytes, ...expected })
})

test.for(['former', 'unknown', 'unreachable'])(
  '`cluster plan` finds the size with %s leaders in its view',
  async (kind) => {
    const { cluster, server, inspect, plan } = await startWithPlan('outdated leaders')
    const [view, router] = [server.view(), cluster.clients[0]?.router]
    assert(view !== undefined && router !== undefined)
    const leaders = view.leaders.map(() => (kind === 'unknown' ? '' : 'node3'))
    const unreachable = kind === 'unreachable' ? ['node3'] : []
    if (kind === 'unreachable') cluster.nodes[2]?.kill(false)
    const outdated = { ...view, leaders, unreachable }
    const bytes = await inspect(() => bytesToCopy(router, plan, outdated, 5_000))
    expect(bytes).toBeGreaterThan(plan.bytes / 2)
    expect(bytes).toBeLessThan(plan.bytes * 2)
  }
)

test('clients cannot inspect', async () => {
  const { call } = await start('client')
  expect(call({ kind: 'inspect', node: 'node2', body: utf8('{"type":"stats"}') })).toMatchObject({
    failure: { message: 'only nodes may send this command' }
  })
})

test('locks are listed with their limits and leased keys', async () => {
  const { inspect, call } = await start('leases', 1, { replicas: 1 })
  const lock = { key: utf8('s'), isInternal: false }
  const slot = { ...lock, shared: true, limit: 2, wait: true, ttlMs: 60_000, owner: '' }
  const granted = call({ kind: 'mutate-lock', operation: { type: 'acquire', ...slot } })
  assert(granted.ok && granted.kind === 'mutate-lock' && granted.result.type === 'granted')
  const checks = [
    { type: 'lock', ...lock, token: granted.result.token, leasedKey: lock.key }
  ] as const
  call({ kind: 'transact', checks, writes: [put('s')] })
  const { locks } = await inspect((survey) => readLocks(survey, ALL_LOCKS, DISPLAY))
  expect(locks).toMatchObject([{ holders: [{ limit: 2, leasedKeys: 1 }] }])
})
