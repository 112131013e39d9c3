import { expect, test } from 'vitest'
import { utf8 } from '../../../src/base/protocol/bytes.ts'
import { JobCounter, parseCountedKey } from '../../../src/interfaces/queues/job-counter.ts'
import { longTest } from '../../long-test.ts'
import { awaitResult, startCluster } from '../../support/simulation/cluster.ts'
import type { SimulatedCluster } from '../../support/simulation/simulated-cluster.ts'

const idAt = (time: number): string =>
  Math.floor(time).toString(16).padStart(12, '0').padEnd(32, '0')

function write(cluster: SimulatedCluster, type: 'put' | 'delete', ...keys: string[]): void {
  const writes = keys.map((key) => ({ type, key: utf8(key), value: utf8('') }))
  const operation = { kind: 'transact', checks: [], writes } as const
  const outcome = awaitResult(cluster, (done) => cluster.clients[0]?.call(operation, 9_000, done))
  expect(outcome).toMatchObject({ ok: true })
}

test('the figures follow the keys, also those that another leader has written', () => {
  const cluster = startCluster('statistics', 3, 0, { partitions: 1 })
  // The balancer moves the first leader.
  cluster.run(5_000)
  const reports = () => cluster.nodes.map(({ features }) => features?.queues.statistics.report(9))
  const figures = (): string[] => {
    reports()
    cluster.run(1_500)
    expect(reports().map((report) => report?.missingPartitions)).toEqual([0, 0, 0])
    return reports()
      .flatMap((report) => report?.queues ?? [])
      .map(({ ageMs, ...rest }) => [...Object.values(rest), Math.round(ageMs / 60_000)].join())
  }
  const now = cluster.nodes[0]?.server?.time.now() ?? 0
  const job = (minutes: number) => `queue/{q}/pending/${idAt(now - minutes * 60_000)}`
  write(
    cluster,
    'put',
    job(5),
    job(3),
    'queue/{q}/delay/x',
    'queue/{r}/dead/x',
    'é/queue/{s}/dead/x'
  )
  expect(figures()).toEqual(['q,,2,1,0,5', 'r,,0,0,1,0', 's,é/,0,0,1,0'])
  write(cluster, 'put', job(3), job(1), job(1))
  write(cluster, 'delete', job(5), job(9), 'é/queue/{s}/dead/x')
  expect(figures()).toEqual(['q,,2,1,0,3', 'r,,0,0,1,0', 's,é/,0,0,0,0'])
  write(cluster, 'put', 'a/queue/{idle}/dead/x', '{z}/queue/{idle}/dead/x')
  const logs = cluster.nodes.map(({ server }) => server?.nodeReplicas.logOf(1))
  const [first, second] = [true, false].map((leads) => logs.find((log) => log?.isLeader === leads))
  first?.transfer(second?.id ?? 0)
  expect(cluster.runTo(1_000, () => second?.mayServe === true)).toBe(true)
  write(cluster, 'delete', job(3))
  cluster.run(150)
  second?.transfer(first?.id ?? 0)
  expect(figures()).toEqual(['idle,a/,0,0,1,0', 'q,,1,1,0,1', 'r,,0,0,1,0', 'idle,{z}/,0,0,1,0'])
})

test('the search for queues in namespaces is paced, and says that it is incomplete', () => {
  const cluster = startCluster('search', 1, 0, { partitions: 1 })
  write(cluster, 'put', ...Array.from({ length: 1_000 }, (_, i) => `key ${i}`))
  const isComplete = () =>
    cluster.nodes[0]?.features?.queues.statistics.report(9).missingPartitions === 0
  expect([cluster.runTo(250, isComplete), cluster.runTo(1_000, isComplete)]).toEqual([false, true])
})

test('a counter is exact although jobs change during its reads, and reads each key once', () => {
  const keyOf = (time: number): string => `queue/{q}/pending/${idAt(time)}`
  const times = new Set(Array.from({ length: 2_000 }, (_, i) => 2 * i))
  const counter = new JobCounter('queue/{q}/')
  const toggle = (time: number): void => {
    const changed = parseCountedKey(keyOf(time))
    const existed = times.delete(time)
    if (!existed) times.add(time)
    if (changed !== undefined) counter.onChange(changed, existed ? -1 : 1)
  }
  let keysRead = 0
  for (let round = 0; counter.needsRead; round++) {
    const { start, limit, onPage } = counter.nextRead()
    const keys = Array.from(times, keyOf)
      .filter((key) => key >= start)
      .sort()
    if (round < 9) for (let time = round; time < 4_000; time += 98) toggle(time)
    if (round < 9) toggle(Math.min(...times))
    keysRead += Math.min(limit, keys.length)
    onPage({ keys: keys.slice(0, limit), next: keys[limit] })
  }
  expect([counter.counts.pending, counter.firstDueAt]).toEqual([times.size, Math.min(...times)])
  expect(keysRead).toBeLessThan(2_100)
})

const deadLetters = (from: number, namespaceOf: (i: number) => string): string[] =>
  Array.from({ length: 1_000 }, (_, i) => `${namespaceOf(i)}queue/{q${from + (i >> 1)}}/dead/${i}`)

test.each([
  ['one namespace', () => 'app/home/ann/'],
  ['many namespaces', (i: number) => `app/home/ann/${i >> 1}`],
  ['nested namespaces', (i: number) => `app/home/ann/${'a'.repeat(i >> 1)}`]
])('queues below one prefix do not displace the others from the report: %s', (_, namespaceOf) => {
  const cluster = startCluster('crowd', 1, 0, { partitions: 1 })
  const real = [
    'queue/{charges}/dead/x',
    'app/queue/{mail}/dead/x',
    'app/home/bob/queue/{b}/dead/x'
  ]
  write(cluster, 'put', ...real)
  write(cluster, 'put', ...deadLetters(0, namespaceOf))
  const report = () => cluster.nodes[0]?.features?.queues.statistics.report(20)
  cluster.run(2_000)
  expect(report()?.total).toBe(503)
  const names = report()?.queues.map(({ name }) => name)
  expect([names?.length, names?.slice(-3)]).toEqual([20, ['b', 'mail', 'charges']])
})

longTest('a new queue is counted although another prefix has more than a node keeps', () => {
  const cluster = startCluster('overflow', 1, 0, { partitions: 1 })
  const crowd = (batch: number) => deadLetters(500 * batch, () => 'home/ann/')
  for (let batch = 0; batch < 23; batch++) write(cluster, 'put', ...crowd(batch))
  write(cluster, 'put', 'queue/{charges}/dead/x')
  for (let batch = 23; batch < 27; batch++) write(cluster, 'put', ...crowd(batch))
  cluster.run(60_000)
  const report = cluster.nodes[0]?.features?.queues.statistics.report(2)
  expect(report?.queues[1]).toMatchObject({ name: 'charges', dead: 1 })
  expect(report?.total).toBeLessThanOrEqual(11_000)
  expect(report?.missingPartitions).toBe(1)
})
