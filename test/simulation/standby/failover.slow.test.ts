import { expect, test } from 'vitest'
import { utf8 } from '../../../src/base/protocol/bytes.ts'
import type { KeyMesh } from '../../../src/client/api/api.ts'
import { hold } from '../../../src/client/locks/hold.ts'
import { mirror } from '../../../src/client/watches/mirror.ts'
import { queue, schedule } from '../../../src/layers/queue/index.ts'
import { promote } from '../../../src/layers/sealed-cluster/promote.ts'
import { switchRoles } from '../../../src/layers/standby/switch-roles.ts'
import { toArray } from '../../support/files/workload.ts'
import { connectApplication } from './application.ts'
import { backUp, startPair } from './fixture.ts'
import type { Site } from './sites.ts'

const THREE = { nodes: 3, replicas: 3 }
const NODES = ['node1', 'node2', 'node3']
const WRONG_CLUSTER = { code: 'wrong_cluster', outcome: 'not_applied' }

/** Everything that waits without a time limit. */
const TASKS: Record<string, (kv: KeyMesh) => Promise<unknown>> = {
  watch: (kv) => toArray(kv.watch({ prefix: 'a' })),
  feed: (kv) => toArray(kv.changes({ prefix: 'a' })),
  mirror: async (kv) => toArray((await mirror(kv, { prefix: 'a' })).changes()),
  worker: (kv) => queue(kv, 'jobs').work({ onError: () => {} }, () => {}),
  schedule: (kv) =>
    schedule(queue(kv, 'jobs'), { name: 'tick', cron: '* * * * *', onError: () => {} }, () => 1),
  leader: (kv) => hold(kv, 'leader'),
  candidate: (kv) => hold(kv, 'leader')
}
const ALL_ENDED = Object.fromEntries(Object.keys(TASKS).map((name) => [name, 'wrong_cluster']))

async function start(...options: Parameters<typeof startPair>) {
  const pair = await startPair(...options)
  await pair.run(pair.source.kv.put('a', '1'))
  await pair.copy()
  /** Each task has its own client, so that none learns of a change through another's calls. */
  async function startTasks(home: Site, other?: Site): Promise<Record<string, string>> {
    const ends: Record<string, string> = {}
    for (const [name, task] of Object.entries(TASKS)) {
      const kv = await pair.run(connectApplication(name, home, other))
      task(kv).catch(({ code }) => Object.assign(ends, { [name]: code }))
    }
    await pair.world.run(1_000)
    return ends
  }
  return { ...pair, startTasks }
}

const problemsOf = ({ cluster }: Site) => cluster.nodes.map((it) => it.server?.site.writeProblems)

test('a switch ends the clients of the old source, and new ones choose the other', async () => {
  const { east, west, world, run, source, target, startTasks } = await start('switch', THREE, THREE)
  const ends = await startTasks(east)
  const kv = await run(connectApplication('counter', east, west))
  let count = 0
  const counters = Array.from({ length: 4 }, async () => {
    for (;;) {
      const code = await kv.increment('count').then(
        () => void count++,
        (error) => error.code
      )
      if (code !== undefined && code !== 'unavailable') return code
    }
  })
  await run(switchRoles(source, target))
  expect(new Set(await run(Promise.all(counters)))).toEqual(new Set(['wrong_cluster']))
  expect(await run((await run(connectApplication('next', west, east))).get('count'))).toBe(count)
  await world.run(31_000)
  expect(ends).toEqual(ALL_ENDED)
  await expect(run(connectApplication('late', east))).rejects.toMatchObject(WRONG_CLUSTER)
})

test('every node of a replaced cluster refuses reads until a copier writes to it', async () => {
  // Some nodes have no replica of partition 0, and some have none at all.
  const shape = { nodes: 4, partitions: 2, placement: 'partitions' } as const
  const { east, west, world, run, source, target, redis } = await start('reads', {}, shape)
  const { nodes } = east.cluster
  const keys = ['a', 'b', 'c', 'd', 'e']
  expect(redis(east).run('SET a 1')).toBe('OK')
  expect(problemsOf(east)).toEqual(Array(4).fill([]))
  expect(problemsOf(west)).toEqual([['this cluster is a standby']])
  await run(switchRoles(source, target))
  await world.run(200)
  expect(problemsOf(east)).toEqual(Array(4).fill(['a switch has replaced this cluster']))
  expect(problemsOf(west)).toEqual([[]])
  for (const router of nodes.map(({ server }) => server?.localClient))
    for (const key of keys.map(utf8)) {
      const get = { kind: 'get', key, consistency: 'strong' } as const
      const outcome = new Promise((done) => router?.call(get, { timeoutMs: 1_000 }, done))
      expect(await run(outcome)).toMatchObject({ failure: { code: 'wrong_cluster' } })
    }
  await expect(run(toArray(source.kv.scan({})))).rejects.toThrow('has replaced')
  await expect(run(source.kv.getMany(keys))).rejects.toThrow('has replaced')
  expect(JSON.stringify(redis(east).run('GET a'))).toContain('has replaced')
  expect((await run(backUp(source))).keys).toBeGreaterThan(0)
  world.follow(west, east)
  await world.catchUp(west, east)
  await world.run(200)
  expect(await run((await run(connectApplication('reader', east))).get('a'))).toBe(1)
})

test.each<[string, (site: Site) => unknown]>([
  ['is killed', ({ cluster }) => cluster.nodes.map((node) => node.kill())],
  ['is silent', ({ cluster }) => cluster.network.partition(NODES, Object.keys(TASKS))],
  ['keeps a minority', ({ cluster }) => cluster.nodes.slice(1).map((node) => node.kill())]
])('if the source %s, its clients wait until the promotion ends them', async (seed, lose) => {
  const { east, west, world, run, target, startTasks } = await start(seed, {}, THREE)
  const ends = await startTasks(east, west)
  lose(east)
  await world.run(20_000)
  expect(ends).toEqual({})
  await run(promote(target))
  await world.run(40_000, () => Object.keys(ends).length === Object.keys(TASKS).length)
  expect(ends).toEqual(ALL_ENDED)
})

test('a write in doubt is not repeated in the promoted cluster', async () => {
  const { east, west, run, source, target } = await start('doubt')
  const kv = await run(connectApplication('writer', east, west))
  await run(kv.increment('count'))
  const heal = east.cluster.network.partition(['node1'], ['writer'], 'one')
  const write = kv.increment('count', 1, { timeout: 60_000 }).catch((error) => error)
  await run(promote(target))
  expect(await run(write)).toMatchObject({ code: 'unknown_outcome' })
  expect([await run(source.kv.get('count')), await run(target.kv.get('count'))]).toEqual([
    '2',
    undefined
  ])
  heal()
  await expect(run(kv.get('a'))).rejects.toMatchObject(WRONG_CLUSTER)
})

test('a rehearsal moves no client, and a new one refuses to guess', async () => {
  const { east, west, world, run, target, startTasks } = await start('rehearsal', {}, THREE)
  const ends = await startTasks(east, west)
  await run(promote(target))
  await expect(run(connectApplication('new', east, west))).rejects.toThrow('two clusters')
  for (const node of east.cluster.nodes) {
    node.kill()
    await world.run(5_000)
    node.boot()
    await world.until(() => world.isHealthy)
  }
  expect(ends).toEqual({})
})

test('clients that found only the standby end when the source returns', async () => {
  const { east, west, world, run, startTasks } = await start('return')
  const heal = east.cluster.network.partition(NODES, Object.keys(TASKS))
  const ends = await startTasks(west, east)
  const reader = await run(connectApplication('reader', west))
  expect(ends).toEqual({})
  heal()
  await world.run(31_000)
  expect(ends).toEqual(ALL_ENDED)
  expect(await run(reader.get('a'))).toBe(1)
})

test('a client that missed a switch reads its standby, unless it knows the source', async () => {
  const { east, west, world, run, source, target } = await start('missed')
  const kv = await run(connectApplication('away', east))
  const both = await run(connectApplication('both', east, west))
  const heal = east.cluster.network.partition(NODES, ['away', 'both'])
  await expect(run(kv.get('a', { timeout: 20_000 }))).rejects.toMatchObject({ retryable: true })
  await run(switchRoles(source, target))
  world.follow(west, east)
  await world.run(1_000)
  heal()
  expect(await run(kv.get('a', { timeout: 20_000 }))).toBeDefined()
  await expect(run(kv.put('a', 2))).rejects.toThrow('standby')
  await expect(run(both.put('a', 2))).rejects.toThrow('standby')
  await world.run(5_000)
  await expect(run(both.get('a'))).rejects.toMatchObject(WRONG_CLUSTER)
})
