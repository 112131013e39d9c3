import { assert, describe, expect, test } from 'vitest'
import { utf8 } from '../../../src/base/protocol/bytes.ts'
import { encodeCommand } from '../../../src/base/protocol/commands/command.ts'
import { RESULT } from '../../../src/base/protocol/commands/result.ts'
import { SYSTEM_GROUP } from '../../../src/base/protocol/ids.ts'
import { CLEAR_KEYS_MAX, VALUE_BYTES_MAX } from '../../../src/base/protocol/limits.ts'
import type { Request } from '../../../src/base/protocol/links/request.ts'
import { spanOfPrefix } from '../../../src/base/protocol/reads/scan.ts'
import type { KeyMesh } from '../../../src/client/api/api.ts'
import { internalsOf } from '../../../src/client/calls/internals.ts'
import {
  type DeleteRangeOutcome,
  deleteRange
} from '../../../src/client/operations/scans/delete-range.ts'
import type { CallOf } from '../../../src/client/routing/calls/types.ts'
import type { ReplyContent } from '../../../src/core/replication/replies.ts'
import { awaitResult } from '../../support/simulation/cluster.ts'
import {
  errorOf,
  ONE_NODE,
  PARTITIONS,
  type Program,
  recordCalls,
  runProgram
} from '../../support/simulation/program.ts'
import type { SimulatedCluster } from '../../support/simulation/simulated-cluster.ts'
import { lowBytesOf, setFreeBytes } from '../faults/disk-space.ts'
import { routerContext } from '../harness/callers.ts'
import { ReadFixture, serverOf } from '../harness/read-fixture.ts'
import { WITH_HISTORY } from '../storage/history-fixture.ts'

const KEYS = 2_000
const RANGE = { prefix: 'k/' }
const SPAN = spanOfPrefix(utf8(RANGE.prefix))
const SIX_NODES = { nodes: 6, partitions: 8 }
const nameOf = (i: number): string => `k/${String(i).padStart(5, '0')}`

async function load(kv: KeyMesh, count = KEYS): Promise<void> {
  for (let from = 0; from < count; from += 500)
    await kv.batch(Array.from({ length: 500 }, (_, i) => ({ put: nameOf(from + i), value: i })))
  await kv.batch(['k', 'k0'].map((put) => ({ put, value: 'outside' })))
}

const leaderOf = (cluster: SimulatedCluster, group: number) =>
  cluster.nodes.find(({ server }) => server?.nodeReplicas.get(group)?.isLeader) ?? assert.fail()

/** Resolves once the leader of the first partition has deleted a key. */
async function firstDelete({ cluster, runtime }: Program): Promise<void> {
  const { state } = serverOf(leaderOf(cluster, 1)).nodeReplicas.get(1) ?? assert.fail()
  const before = state.keyCount
  while (state.keyCount === before) await runtime.sleep(1)
}

test.each([ONE_NODE, SIX_NODES])('the client names no key of a long range (%o)', (shape) =>
  runProgram('long', shape, async ({ clients: [kv] }) => {
    await load(kv, 10 * KEYS)
    const calls = recordCalls(kv)
    expect(await kv.clear(RANGE)).toEqual({ deleted: 10 * KEYS })
    const commands = calls.filter((call) => 'operation' in call)
    expect(new Set(commands.map(({ kind }) => kind))).toEqual(new Set(['clear']))
    expect(calls.length).toBeLessThan((30 * KEYS) / CLEAR_KEYS_MAX)
    expect(await kv.count()).toBe(2)
  })
)

test('a repeated clear passes over the newer keys in large steps', () =>
  runProgram('spared', { ...ONE_NODE, partitions: 1 }, async ({ clients: [kv] }) => {
    await load(kv)
    const calls = recordCalls(kv)
    const { context } = internalsOf(kv, 'the test')
    const options = { timeoutMs: 5_000, counters: new Map([[1, 0]]) }
    const outcome = await new Promise((done) =>
      deleteRange(context, { groups: [1], span: SPAN }, options, done)
    )
    expect(outcome).toMatchObject({ ok: true, deleted: 0 })
    expect(calls.length).toBeLessThan(20)
  }))

test('a short range takes one scan and one command', () =>
  runProgram('short', { ...ONE_NODE, logs: 1 }, async ({ clients: [kv] }) => {
    await kv.batch(Array.from({ length: 50 }, (_, i) => ({ put: nameOf(i), value: i })))
    const calls = recordCalls(kv)
    expect(await kv.clear(RANGE)).toEqual({ deleted: 50 })
    expect(calls.map(({ kind }) => kind).filter((kind) => !kind.endsWith('scan'))).toEqual([
      'write-batch'
    ])
  }))

test('a watch and the history see each delete by itself', () =>
  runProgram('watch', WITH_HISTORY, async ({ clients: [kv, other], runtime }) => {
    await load(kv)
    const before = await kv.snapshot()
    await before.close()
    const deletes: { key: string; revision: number }[] = []
    const watch = async (): Promise<void> => {
      for await (const change of other.watch(RANGE)) {
        expect(change.type).not.toBe('put')
        if (change.type === 'delete' && deletes.push(change) === KEYS) return
      }
    }
    const watched = watch()
    await runtime.sleep(1_000)
    expect(await kv.clear(RANGE)).toEqual({ deleted: KEYS })
    await watched
    expect(new Set(deletes.map(({ key }) => key)).size).toBe(KEYS)
    expect(new Set(deletes.map(({ revision }) => revision)).size).toBeGreaterThan(KEYS / 5)
    const earlier = await kv.snapshot({ at: before.cursor as string })
    expect(await earlier.count(RANGE)).toBe(KEYS)
  }))

test('the end of a lease does not delete a key that was cleared and written again', () =>
  runProgram('lease', ONE_NODE, async ({ clients: [kv] }) => {
    const lease = await kv.lock('{a}')
    const keys = Array.from({ length: 200 }, (_, i) => `{a}${i}`)
    await Promise.all(keys.map((key, i) => kv.put(key, i, i < 100 ? { lease } : {})))
    expect(await kv.clear({ prefix: '{a}' })).toEqual({ deleted: keys.length })
    await kv.put('{a}0', 'again')
    await lease.release()
    expect(await kv.get('{a}0')).toBe('again')
  }))

test('on a low disk, a step copies no more into the history than one value may have', () =>
  runProgram('large', { ...ONE_NODE, ...WITH_HISTORY }, async (program) => {
    const { cluster, runtime } = program
    const [kv] = program.clients
    await load(kv, 500)
    for (let i = 0; i < 24; i++) await kv.put(`k/z${i}`, 'v'.repeat(0.4 * VALUE_BYTES_MAX))
    const node = leaderOf(cluster, 1)
    setFreeBytes(node, 0.8 * lowBytesOf(node))
    await runtime.sleep(3_000)
    expect(await errorOf(kv.put('new', 1))).toMatchObject({ code: 'unavailable' })
    const calls = recordCalls(kv)
    expect(await kv.clear(RANGE)).toEqual({ deleted: 524 })
    const isAmongLarge = ({ operation }: CallOf<'clear'>) => operation.span.start[2] === 0x7a
    const steps = calls.filter((call) => call.kind === 'clear').filter(isAmongLarge)
    expect(steps.length).toBeGreaterThanOrEqual(24 / 2 - PARTITIONS)
  }))

describe('with slow links, so that it takes long', () => {
  const changeDuringClear = (change: (cluster: SimulatedCluster) => object, shape: object) =>
    runProgram('changes', shape, async (program) => {
      const { cluster } = program
      const [kv] = program.clients
      await load(kv)
      const { router } = cluster.clients[0] ?? assert.fail()
      const layoutOf = () => JSON.stringify(router.view?.map.placements)
      const before = layoutOf()
      cluster.network.delay = () => 150
      const cleared = kv.clear({ ...RANGE, timeout: 4_000 })
      await firstDelete(program)
      const operation = { type: 'change-cluster', change: change(cluster) } as never
      router.call(
        { kind: 'mutate', group: SYSTEM_GROUP, operation },
        { timeoutMs: 20_000 },
        () => {}
      )
      expect(await cleared).toEqual({ deleted: KEYS })
      expect(layoutOf()).not.toBe(before)
      expect(await kv.count(RANGE)).toBe(0)
    })

  test('a clear goes on through a split of the log', () =>
    changeDuringClear(() => ({ type: 'set', settings: { logs: PARTITIONS } }), { logs: 1 }))

  test('a clear goes on through a move', () =>
    changeDuringClear((cluster) => ({ type: 'drain', node: leaderOf(cluster, 1).name }), SIX_NODES))
})

test('a clear that loses a partition says so, and can be repeated', () =>
  runProgram('lost', { nodes: 6, replicas: 1, partitions: 8 }, async (program) => {
    const [kv] = program.clients
    await load(kv)
    const cleared = errorOf(kv.clear(RANGE))
    await firstDelete(program)
    const node = leaderOf(program.cluster, 1)
    node.kill(false)
    expect(await cleared).toMatchObject({ code: 'unknown_outcome' })
    node.boot()
    expect((await kv.clear({ ...RANGE, timeout: 30_000 })).deleted).toBeGreaterThan(0)
    expect(await kv.count()).toBe(2)
  }))

test('long keys take more steps', async () => {
  await runProgram('long keys', ONE_NODE, async ({ clients: [kv] }) => {
    const keys = Array.from({ length: 200 }, (_, i) => nameOf(i).padEnd(4_096, 'x'))
    await kv.batch(keys.map((put) => ({ put, value: 1 })))
    expect(await kv.clear(RANGE)).toEqual({ deleted: keys.length })
  })
})

test('a clear reports each key once, although its leader crashes', async () => {
  await runProgram('failover', { logs: 1 }, async (program) => {
    const [kv] = program.clients
    await load(kv)
    const cleared = kv.clear({ ...RANGE, timeout: 30_000 })
    await firstDelete(program)
    leaderOf(program.cluster, 1).kill()
    expect(await cleared).toEqual({ deleted: KEYS })
    expect(await kv.count(RANGE)).toBe(0)
  })
})

test('a clear waits for the keys that transactions hold', async () => {
  await runProgram('held', { logs: PARTITIONS }, async ({ clients: [kv, other] }) => {
    await load(kv)
    let isRunning = true
    const rewrite = async (from: number): Promise<void> => {
      const keys = Array.from({ length: 8 }, (_, i) => nameOf(from + i))
      while (isRunning)
        await other.transaction(async (tx) => {
          for (const key of keys) if ((await tx.get(key)) !== undefined) tx.put(key, 0)
        })
    }
    const writers = [1_500, 1_700, 1_900].map(rewrite)
    expect(await kv.count(RANGE)).toBe(KEYS)
    expect(await kv.clear(RANGE)).toEqual({ deleted: KEYS })
    isRunning = false
    await Promise.all(writers)
    expect(await kv.count(RANGE)).toBe(0)
  })
})

test('a late copy of a step that found no keys deletes none', () => {
  const fixture = new ReadFixture(1, { partitions: 1 })
  const server = serverOf(fixture.leaderOf('k/'))
  const { clusterId, epoch } = server.membership.map ?? assert.fail()
  const operation = { type: 'clear', span: SPAN, keysMax: 8 } as const
  const id = { session: 'a'.repeat(32), seq: 1, ackedUpTo: 0, knownApplied: 1 }
  const body = encodeCommand({ ...id, operation })
  const request = { kind: 'mutate', group: 1, clusterId, epoch, body, timeoutMs: 5_000 }
  const send = (id: number) => {
    const whole = { ...request, id, principal: '', trace: '' } as Request
    const reply = awaitResult<ReplyContent>(fixture.cluster, (done) =>
      server.requestHandler.handle('client', whole, done)
    )
    return RESULT.decode(reply.body)
  }
  expect(send(1)).toMatchObject({ deleted: 0 })
  fixture.put('k/a', 'later')
  expect(send(2)).toMatchObject({ deleted: 0 })
  expect(fixture.get('k/a')).toBe('later')
})

test('the nodes spare the keys that were written after the given counters', () => {
  const fixture = new ReadFixture(1, { partitions: 1 })
  for (let i = 0; i < 150; i++) fixture.put(nameOf(i), 'old')
  const { counter } = fixture.replicaOf(fixture.leaderOf('k/'), 'k/')?.state ?? assert.fail()
  fixture.put(nameOf(140), 'new')
  const options = { timeoutMs: 5_000, counters: new Map([[1, counter]]) }
  const outcome = awaitResult<DeleteRangeOutcome>(fixture.cluster, (done) =>
    deleteRange(routerContext(fixture.client), { groups: [1], span: SPAN }, options, done)
  )
  expect(outcome).toMatchObject({ ok: true, deleted: 149 })
  expect(fixture.get(nameOf(140))).toBe('new')
})
