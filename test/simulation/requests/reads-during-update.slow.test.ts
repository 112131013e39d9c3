import { assert, describe, expect, test } from 'vitest'
import { utf8 } from '../../../src/base/protocol/bytes.ts'
import type { KeyMesh } from '../../../src/client/api/api.ts'
import { internalsOf } from '../../../src/client/calls/internals.ts'
import type { RequestRouter } from '../../../src/client/routing/request-router.ts'
import { NODE_LIMITS } from '../../../src/core/runtime/limits.ts'
import type { openClient } from '../../../src/testing/cluster.ts'
import { addressOf } from '../../../src/testing/simulation/node.ts'
import { toArray } from '../../support/files/workload.ts'
import { LATEST_RELEASE, withReleasedSource } from '../../support/processes/released.ts'
import { startCluster } from '../../support/simulation/cluster.ts'
import {
  keyIn,
  ONE_NODE,
  PARTITIONS,
  type Program,
  runProgram
} from '../../support/simulation/program.ts'
import { setFreeBytes } from '../faults/disk-space.ts'
import { Connection, keysApart } from '../redis/connection.ts'
import { startPair } from '../standby/fixture.ts'
import { runShop } from '../tables/visitors-fixture.ts'

// Goal: between the first step of an update and its last, reads of several keys need no commit, so
// they work wherever a get does.

const PREFIX = 'tables/k/'
const KEYS = [0, 1, 2, 3].map((partition) => keyIn(partition, PREFIX))
const VALUES = [undefined, undefined, 1, 1]

const released = await withReleasedSource(LATEST_RELEASE, async (module) => {
  const router = await import(module('client/routing/request-router.ts'))
  const testing = await import(module('testing/cluster.ts'))
  await (await import(module('base/protocol/partitioning.ts'))).loadHash()
  return {
    Router: router.RequestRouter as typeof RequestRouter,
    openClient: testing.openClient as typeof openClient
  }
})

async function connectReleased({ cluster, runtime, scheduler }: Program): Promise<KeyMesh> {
  assert(released !== undefined)
  const process = cluster.sim.spawn('released client')
  const transport = cluster.network.endpoint(process, 'released', 'client', '')
  const seeds = cluster.nodes.map(({ name }) => addressOf(name))
  const router = new released.Router({ ...process, transport, seeds })
  router.start(() => {})
  while (router.view === undefined) await runtime.sleep(10)
  return released.openClient({ router, process }, { scheduler, timeoutMs: 2_000 })
}

const fill = (kv: KeyMesh) => kv.batch(KEYS.slice(2).map((put) => ({ put, value: 1 })))

async function expectReads(kv: KeyMesh): Promise<void> {
  const options = { timeout: 2_000 }
  expect(await kv.getMany(KEYS, options)).toEqual(VALUES)
  expect(await kv.transaction((tx) => tx.getMany(KEYS), options)).toEqual(VALUES)
}

const STOPS_COMMITS = {
  async 'behind a write barrier'({ clients: [kv], runtime }: Program): Promise<void> {
    const { context } = internalsOf(kv, 'the test')
    const barrier = { id: 'b'.repeat(32), prefixes: [utf8(PREFIX)] }
    const operation = { type: 'barrier', step: 'raise', ...barrier } as const
    for (let group = 1; group <= PARTITIONS; group++)
      context.call({ kind: 'mutate', group, operation }, { timeoutMs: 5_000 }, () => {})
    await runtime.sleep(100)
  },
  async 'on a full disk'({ cluster, runtime }: Program): Promise<void> {
    for (const node of cluster.nodes) setFreeBytes(node, NODE_LIMITS.diskFullBytes / 2)
    await runtime.sleep(3_000)
  }
}

describe.each(Object.entries(STOPS_COMMITS))('%s', (name, stopCommits) => {
  const run = (version: number, connect: (program: Program) => Promise<KeyMesh>) =>
    runProgram(name, { ...ONE_NODE, logs: PARTITIONS, version }, async (program) => {
      const [writer] = program.clients
      const reader = await connect(program)
      await fill(writer)
      await stopCommits(program)
      await expectReads(reader)
      await expect(writer.put(PREFIX, 1, { timeout: 500 })).rejects.toThrow()
    })

  test.each([7, 8])('a client reads in version %i', (version) =>
    run(version, (program) => program.connect('reader'))
  )

  test.skipIf(released === undefined).each([7, 8])(
    'a released client reads in version %i',
    (version) => run(version, connectReleased)
  )
})

test('in version 7, a read-only transaction notices a key that was created and deleted', () =>
  runProgram('brief', { ...ONE_NODE, version: 7 }, async ({ clients: [kv, writer] }) => {
    const [a, b] = KEYS as [string, string]
    const { context } = internalsOf(kv, 'the test')
    const { call } = context
    // One of the two keys exists at any time, but never the one that is being read.
    const holdOnly = (key: string) =>
      writer.batch([{ delete: key === a ? b : a }, { put: key, value: 1 }])
    let gets = 0
    let turn: Promise<unknown> = Promise.resolve()
    const evade: typeof call = (operation, options, done) => {
      if (operation.kind !== 'get' || ++gets > 4) return call(operation, options, done)
      const other = gets % 2 === 1 ? b : a
      const read = () => new Promise((end) => call(operation, options, (it) => end(done(it))))
      turn = turn.then(() => holdOnly(other)).then(read)
      return () => {}
    }
    Object.assign(context, { call: evade })
    expect(await kv.transaction((tx) => tx.getMany([a, b]))).toContain(1)
  }))

test('in version 7, a visitor who may only read gets one moment', () =>
  runShop(
    'visitor',
    async ({ backend, visit }) => {
      await fill(backend)
      await expectReads((await visit([PREFIX])).kv)
    },
    3,
    { version: 7 }
  ))

function expectRedisReads(redis: Connection): void {
  const keys = keysApart(PARTITIONS, 2)
  expect(redis.run(['mget', ...keys])).toEqual([null, null])
  redis.watch(...keys)
  expect(redis.exec(['mget', ...keys])).toEqual([[null, null]])
}

test('in version 7, Redis reads on a full disk', () => {
  const cluster = startCluster('full', 1, 0, { ...ONE_NODE, partitions: PARTITIONS, version: 7 })
  const redis = new Connection(cluster)
  redis.run('set other 1')
  for (const node of cluster.nodes) setFreeBytes(node, NODE_LIMITS.diskFullBytes / 2)
  cluster.run(3_000)
  expectRedisReads(redis)
})

test('in version 7, a standby serves reads of several keys', async () => {
  const shape = { partitions: PARTITIONS, logs: PARTITIONS, version: 7 }
  const { east, west, source, target, copy, run, redis } = await startPair('standby', shape, shape)
  await run(source.kv.put(KEYS[0] as string, 'a'))
  redis(east).run('set other 1')
  await copy()
  const values = ['a', undefined, undefined, undefined]
  expect(await run(target.kv.getMany(KEYS))).toEqual(values)
  const scanAndGet = target.kv.transaction(async (tx) => [
    (await toArray(tx.scan({ prefix: PREFIX }))).map(({ value }) => value),
    await tx.getMany(KEYS)
  ])
  expect(await run(scanAndGet)).toEqual([['a'], values])
  expectRedisReads(redis(west))
})
