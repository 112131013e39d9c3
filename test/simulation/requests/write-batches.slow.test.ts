import { assert, describe, expect, test } from 'vitest'
import { WaitGroup } from '../../../src/base/platform/wait-group.ts'
import { utf8, utf8Text } from '../../../src/base/protocol/bytes.ts'
import { type Command, encodeCommand } from '../../../src/base/protocol/commands/command.ts'
import { RESULT, type Result } from '../../../src/base/protocol/commands/result.ts'
import type { DataOperation } from '../../../src/base/protocol/keys/operation.ts'
import { LARGE_WRITE_BYTES } from '../../../src/base/protocol/limits.ts'
import { WriteOrder } from '../../../src/client/operations/order/write-order.ts'
import { WriteBatches } from '../../../src/client/operations/write-batches.ts'
import { groupOf } from '../../../src/client/routing/calls/transaction-plan.ts'
import type { CallOutcome } from '../../../src/client/routing/calls/types.ts'
import type { RequestRouter } from '../../../src/client/routing/request-router.ts'
import type { CallLimits } from '../../../src/client/routing/window/waiting-call.ts'
import { createBackend } from '../../../src/interfaces/backend/node-backend.ts'
import { ownerRole } from '../../support/server/users.ts'
import { awaitResult } from '../../support/simulation/cluster.ts'
import type { SimulatedCluster } from '../../support/simulation/simulated-cluster.ts'
import { SecuredCluster } from '../access/secured-cluster.ts'
import { routerContext } from '../harness/callers.ts'
import { PARTITIONS, ReadFixture, serverOf } from '../harness/read-fixture.ts'
import { keyIn, LogsFixture } from '../logs/fixture.ts'
import { Connection } from '../redis/connection.ts'

const OPTIONS = { timeoutMs: 5_000, queues: true }

const put = (key: string, value = '1') =>
  ({ type: 'put', key: utf8(key), value: utf8(value) }) as const
const add = (key: string) => ({ type: 'increment', key: utf8(key), by: 1 }) as const
const times = <T>(length: number, make: (i: number) => T): T[] =>
  Array.from({ length }, (_, i) => make(i))

function textOf(outcome: CallOutcome<'mutate'>): string {
  if (!outcome.ok) return outcome.failure.code
  return outcome.result.type === 'counted' ? `${outcome.result.value}` : outcome.result.type
}

type Limits = { readonly options?: CallLimits }

/** Sends runs through a router, and records the requests that they take. */
class Sender {
  /** The number of writes in each call. */
  readonly sizes: number[] = []
  readonly #cluster: SimulatedCluster
  readonly #order: WriteOrder
  #unfinished = 0

  constructor(cluster: SimulatedCluster, router: RequestRouter) {
    const context = routerContext(router)
    const call: RequestRouter['call'] = (request, options, done) => {
      const { operation } = request as { operation?: { writes?: unknown[] } }
      this.sizes.push(operation?.writes?.length ?? 1)
      return context.call(request, options, done)
    }
    this.#cluster = cluster
    const batches = new WriteBatches({ ...context, call }, () => context.map)
    this.#order = new WriteOrder({ ...context, batches }, new WaitGroup())
  }

  /** `results` is filled as the writes end. */
  send(run: readonly (DataOperation & Limits)[]) {
    const results: (string | undefined)[] = run.map(() => undefined)
    this.#unfinished += run.length
    const cancels = run.map(({ options = OPTIONS, ...operation }, i) =>
      this.#order.mutate(operation, options, (outcome) => {
        expect(results[i]).toBeUndefined()
        results[i] = textOf(outcome)
        this.#unfinished--
      })
    )
    return { results, cancels }
  }

  finish(): void {
    expect(this.#cluster.runTo(60_000, () => this.#unfinished === 0)).toBe(true)
  }

  run(...runs: (readonly (DataOperation & Limits)[])[]) {
    const all = runs.map((run) => this.send(run).results)
    this.finish()
    return all
  }
}

function open(...args: ConstructorParameters<typeof ReadFixture>) {
  const fixture = new ReadFixture(...args)
  return { fixture, cluster: fixture.cluster, sender: new Sender(fixture.cluster, fixture.client) }
}

/** Makes the writes of `prefix` wait, until the returned function is called. */
function raiseBarrier(fixture: ReadFixture, prefix: string): () => void {
  const group = groupOf(utf8(prefix), PARTITIONS)
  const barrier = { type: 'barrier', id: 'b'.repeat(32), prefixes: [utf8(prefix)] } as const
  const take = (step: 'raise' | 'lower') =>
    expect(fixture.call({ kind: 'mutate', group, operation: { ...barrier, step } }).ok).toBe(true)
  take('raise')
  return () => take('lower')
}

test('the writes of one turn share a command, and each has its own result', () => {
  const { fixture, sender } = open(3)
  const key = utf8('a')
  const results = sender.run(
    [put('a', '5'), add('a'), { ...put('a'), ifRevision: 0 }, { ...add('a'), max: 6 }, add('a')],
    [{ type: 'touch', key: utf8('b') }, put('b', 'text'), add('b')],
    [{ ...put('c'), ttlMs: 500 }]
  )
  expect(results).toEqual([
    ['written', '6', 'conflict', 'out-of-bounds', '7'],
    ['absent', 'written', 'not-a-number'],
    ['written']
  ])
  expect(sender.run([{ type: 'delete', key }])).toEqual([['deleted']])
  expect(sender.sizes).toEqual([9, 1])
  fixture.cluster.run(1_000)
  expect(fixture.getMany(['a', 'b', 'c'])).toEqual([undefined, 'text', undefined])
})

test('each log gets one command', () => {
  const { sender } = open(3, { logs: 2 })
  sender.run(...times(60, (i) => [put(`key${i}`)]))
  expect(sender.sizes).toHaveLength(2)
})

test.each([
  { timeoutMs: 5_000, sizes: [126, 126, 48] },
  { timeoutMs: 2_000, sizes: [59, 59, 59, 59, 59, 5] },
  { timeoutMs: 400, sizes: times(20, () => 15) }
])('records of 1 kB fill the batches that $timeoutMs ms allow', ({ timeoutMs, sizes }) => {
  const { sender } = open(3)
  const options = { ...OPTIONS, timeoutMs }
  const value = 'x'.repeat(1_012)
  const results = sender.run(...times(300, (i) => [{ ...put(`key${100 + i}`, value), options }]))
  expect(results).toEqual(times(300, () => ['written']))
  expect(sender.sizes).toEqual(sizes)
})

test('a long run takes a few requests, and a large write goes by itself in its place', () => {
  const { sender } = open(3)
  expect(sender.run(times(1_000, () => add('n')))).toEqual([times(1_000, (i) => `${i + 1}`)])
  expect(sender.sizes.splice(0)).toHaveLength(8)
  const large = put('n', 'x'.repeat(LARGE_WRITE_BYTES))
  expect(sender.run([add('n'), add('n'), large, add('n'), put('n'), add('n')])).toEqual([
    ['1001', '1002', 'written', 'not-a-number', 'written', '2']
  ])
  expect(sender.sizes).toEqual([2, 1, 3])
})

test('at version 7 each write goes by itself, and a long run does not time out', () => {
  const { cluster, sender } = open(3, { version: 7 })
  cluster.network.delay = () => 20
  const counts = times(100, (i) => `${i + 1}`)
  expect(
    sender.run(
      times(100, () => add('n')),
      [add('m')]
    )
  ).toEqual([counts, ['1']])
  expect(sender.sizes).toEqual(times(101, () => 1))
})

test('a write that must wait delays only the later writes of its key', () => {
  const { fixture, cluster, sender } = open(3)
  const lower = raiseBarrier(fixture, 'held')
  const held = sender.send(times(4, () => add('held')))
  const free = sender.send([add('free'), add('free')])
  cluster.run(500)
  expect([held.results, free.results]).toEqual([times(4, () => undefined), ['1', '2']])
  lower()
  sender.finish()
  expect(held.results).toEqual(['1', '2', '3', '4'])
  expect(sender.sizes).toEqual([6, 1, 3])
})

test.each([0, 1])('a slow Redis write delays no other partition of a batch (order %i)', (order) => {
  const limits = { redisInlineUnitsMax: 50_000 }
  const { fixture, cluster, sender } = open(1, { limits })
  const redis = new Connection(cluster)
  redis.run(['set', 'large', 'x'.repeat(60_000)])
  const script = "redis.call('get', 'large') for i = 1, 9 do redis.call('get', i) end return 1"
  const slow = redis.send(['eval', script, '0'])
  cluster.run(80)
  // The script must run again, and meanwhile postpones the other writes of its partition.
  for (const node of cluster.nodes) node.workerDelayMs = 3_000
  fixture.put('{redis:0}large', 'y'.repeat(60_000))
  cluster.run(200)
  const keys = ['{redis:0}held', 'free']
  const runs = (order === 0 ? keys : keys.toReversed()).map(
    (key) => [key, sender.send([put(key)]).results] as const
  )
  cluster.run(100)
  expect(Object.fromEntries(runs)).toEqual({ '{redis:0}held': [undefined], free: ['written'] })
  sender.finish()
  expect(slow.wait()).toBe(1)
})

test('a write behind a slower one fails at its own timeout, and has no effect', () => {
  const { fixture, cluster, sender } = open(3)
  const lower = raiseBarrier(fixture, 'held')
  const hasty = { ...add('held'), options: { ...OPTIONS, timeoutMs: 200, hasFixedDeadline: true } }
  const { results } = sender.send([add('held'), hasty, add('held')])
  cluster.run(210)
  expect(results).toEqual([undefined, 'overloaded', undefined])
  lower()
  sender.finish()
  expect(results).toEqual(['1', 'overloaded', '2'])
})

test.each([0, 100])('the default timeout runs behind a long one, %i ms later', (delayMs) => {
  const { fixture, cluster, sender } = open(3)
  const lower = raiseBarrier(fixture, 'held')
  const options = { ...OPTIONS, timeoutMs: 60_000, hasFixedDeadline: true }
  const patient = sender.send([{ ...add('held'), options }])
  if (delayMs > 0) cluster.run(delayMs)
  const { results } = sender.send([add('held')])
  const runBesideOthers = (ms: number): void => {
    for (let passed = 0; passed < ms; passed += 100) {
      sender.send([add('free')])
      cluster.run(100)
    }
  }
  runBesideOthers(4_900)
  expect(results).toEqual([undefined])
  runBesideOthers(200)
  expect(results).toEqual(['unavailable'])
  lower()
  sender.finish()
  expect([patient.results, fixture.get('held')]).toEqual([['1'], '1'])
})

describe('a cancelled write', () => {
  test('has no effect if its batch has not been sent, and the others go on', () => {
    const { fixture, cluster, sender } = open(1)
    const [node] = cluster.nodes
    node?.kill()
    cluster.run(1_000)
    const { results, cancels } = sender.send(times(3, () => add('n')))
    cluster.run(100)
    cancels[1]?.()
    node?.boot()
    sender.finish()
    expect(results).toEqual(['1', 'unavailable', '2'])
    expect(fixture.get('n')).toBe('2')
  })

  test('ends at once with an unknown outcome if it has been sent, and the others go on', () => {
    const { cluster, sender } = open(3)
    for (const { disk } of cluster.nodes) disk.syncDelayMs = 300
    const { results, cancels } = sender.send(times(3, () => add('n')))
    cluster.run(100)
    cancels[1]?.()
    cluster.run(10)
    expect(results).toEqual([undefined, 'unknown_outcome', undefined])
    sender.finish()
    expect(results).toEqual(['1', 'unknown_outcome', '3'])
  })
})

test('every write of a held batch hears of its progress', () => {
  const { fixture, cluster } = open(3)
  const context = routerContext(fixture.client)
  const holdOnce: RequestRouter['call'] = (request, options, done) => {
    expect(request.kind).toBe('write-batch')
    options.onHeldProgress?.()
    return context.call(request, options, done)
  }
  const batches = new WriteBatches({ ...context, call: holdOnce }, () => context.map)
  const heard: string[] = []
  for (const key of ['a', 'b']) {
    const options = { ...OPTIONS, onHeldProgress: () => void heard.push(key) }
    batches.send([{ operation: put(key), options, done: ({ ok }) => expect(ok).toBe(true) }])
  }
  cluster.run(100)
  expect(heard).toEqual(['a', 'b'])
})

test('a batch applies once if its leader dies before it replies', () => {
  const { fixture, cluster, sender } = open(3)
  const leader = fixture.leaderOf('a')
  const { raft } = fixture.replicaOf(fixture.followersOf('a')[0], 'a') ?? assert.fail()
  const { lastIndex } = raft.status
  const runs = ['a', 'b', 'c'].map((key) => sender.send([add(key), add(key)]).results)
  cluster.sim.runWhile(cluster.sim.now + 1_000, () => raft.status.lastIndex > lastIndex)
  leader.kill()
  sender.finish()
  expect(runs).toEqual(times(3, () => ['1', '2']))
  expect(fixture.getMany(['a', 'b', 'c'])).toEqual(['2', '2', '2'])
})

describe('a recovery would apply every batch in a log, so no command enters the log', () => {
  function openLeader(options: Parameters<typeof open>[1] = {}) {
    const { fixture, cluster } = open(3, options)
    const leader = fixture.leaderOf('n')
    const writes = [{ group: groupOf(utf8('n'), PARTITIONS), operation: add('n') }]
    const codes: string[] = []
    const send = (session: string, header: Partial<Command> = {}): void => {
      const id = { session: session.repeat(32), seq: 1, ackedUpTo: 0, knownApplied: 1, ...header }
      const bytes = encodeCommand({ ...id, operation: { type: 'write-batch', writes } })
      const respond = ({ code }: { code: string }) => void codes.push(code || 'ok')
      fixture.replicaOf(leader, 'n')?.mutate(bytes, { respond, isExpired: () => false })
    }
    const { entryCommands } = serverOf(leader).nodeReplicas.counts
    const before = entryCommands.sum
    return { cluster, codes, send, logged: () => entryCommands.sum - before }
  }

  test('for a batch whose session is refused', () => {
    const { cluster, codes, send, logged } = openLeader({ stateLimits: { sessionsMax: 2 } })
    for (const session of 'abc') {
      send(session)
      cluster.run(50)
    }
    send('d', { knownApplied: 1_000_000 })
    cluster.run(50)
    expect(codes.slice(-2)).toEqual(['overloaded', 'session_expired'])
    expect(logged()).toBe(codes.filter((code) => code === 'ok').length)
  })

  test.each(['sessionResultsMax', 'sessionKeysMax', 'resultsMax'])(
    'for a batch beyond %s, unless the batch acknowledges enough results',
    (limit) => {
      const { cluster, codes, send, logged } = openLeader({ stateLimits: { [limit]: 4 } })
      for (let seq = 1; seq <= 5; seq++) {
        send('a', { seq })
        cluster.run(50)
      }
      send('a', { seq: 6, ackedUpTo: 5 })
      cluster.run(50)
      expect(codes.slice(-2)).toEqual(['overloaded', 'ok'])
      expect(logged()).toBe(codes.filter((code) => code === 'ok').length)
    }
  )

  test('for the second copy of a batch that is not applied yet', () => {
    const { cluster, codes, send, logged } = openLeader()
    send('a')
    send('a')
    cluster.run(50)
    expect([codes, logged()]).toEqual([['ok', 'ok'], 1])
  })
})

test('a retry keeps the results and the skips of the first attempt, through a split and a merge', () => {
  const fixture = new LogsFixture('batches', 1)
  const keys = [1, 2].map((group) => utf8(`{${utf8Text(keyIn(group))}}n`))
  const writes = keys.map((key, i) => ({ group: i + 1, operation: { ...add(''), key } }))
  const replicaOf = (group: number) => serverOf(fixture.leaderOf(group)).nodeReplicas.get(group)
  const send = (seq: number) =>
    awaitResult<Result>(fixture.cluster, (done) => {
      const id = { session: 'a'.repeat(32), seq, ackedUpTo: 0, knownApplied: 1 }
      replicaOf(1)?.mutate(encodeCommand({ ...id, operation: { type: 'write-batch', writes } }), {
        respond: ({ body }) => done(RESULT.decode(body)),
        isExpired: () => false
      })
    })
  const setLogs = (count: number): void => {
    fixture.setLogs(count)
    fixture.expectLogs(count)
  }
  const whole = send(1)
  setLogs(4)
  expect(replicaOf(2)?.log).not.toBe(replicaOf(1)?.log)
  const partial = send(2)
  expect(partial).toMatchObject({ results: [{ result: { value: 2 } }, undefined] })
  expect(send(1)).toEqual(whole)
  setLogs(1)
  expect([send(1), send(2)]).toEqual([whole, partial])
  const values = keys.map((key, i) => replicaOf(i + 1)?.state.read(key)?.value)
  expect(values.map((value) => value && utf8Text(value))).toEqual(['2', '1'])
})

test('the client learns the index of each write, which its session reads then require', () => {
  const { fixture, sender } = open(3)
  const keys = times(16, (i) => `key${i}`)
  sender.run(...keys.map((key) => [put(key)]))
  for (const key of keys) {
    const group = groupOf(utf8(key), PARTITIONS)
    const { applied } = fixture.replicaOf(fixture.leaderOf(key), key)?.state ?? assert.fail()
    expect(fixture.client.knownAppliedOf(group)).toBe(applied.index)
  }
})

test('the callers of a node share a command, and its metrics count each write', () => {
  const { fixture, cluster } = open(3)
  const leader = serverOf(fixture.leaderOf('a'))
  const server = serverOf(fixture.followersOf('a')[0])
  const backend = createBackend(server)
  const served = (kind: string) => leader.requestLog.stats.peer.kinds.get(kind)?.outcomes.get('ok')
  const answered = () => server.requestLog.results.get('ok') ?? 0
  const before = { commands: leader.nodeReplicas.counts.entryCommands.sum, answered: answered() }
  const results: string[] = []
  for (const operation of [...times(20, (i) => put(`key${i}`)), add('n'), add('n')])
    backend.call({ kind: 'mutate', operation }, { timeoutMs: 5_000 }, (outcome) =>
      results.push(textOf(outcome))
    )
  cluster.runTo(5_000, () => results.length === 22)
  expect(results).toEqual([...times(20, () => 'written'), '1', '2'])
  expect(leader.nodeReplicas.counts.entryCommands.sum - before.commands).toBe(1)
  expect([served('put'), served('increment'), served('write-batch')]).toEqual([20, 2, undefined])
  expect(answered() - before.answered).toBe(22)
})

describe('with users', () => {
  function connect(role: Partial<ReturnType<typeof ownerRole>>) {
    const secured = new SecuredCluster('batches', { logs: 1 }).enable()
    expect(secured.change({ type: 'role set', role: { ...ownerRole('ada'), ...role } })).toBe('')
    const router = secured.connect('ada')
    secured.cluster.run(1_000)
    return { secured, sender: new Sender(secured.cluster, router) }
  }

  test('each write has its own permission and its own audit line', () => {
    const { secured, sender } = connect({})
    const results = sender.run([put('bob/a')], [put('ada/a'), { ...put('ada/a'), ifRevision: 0 }])
    expect(results).toEqual([['forbidden'], ['written', 'conflict']])
    expect(sender.sizes).toEqual([3, 1])
    secured.cluster.run(2_000)
    const lines = secured.audit.filter(({ user, event }) => user === 'ada' && event !== 'login')
    expect(lines.map(({ call, outcome }) => `${call} ${outcome}`).sort()).toEqual([
      'put conflict',
      'put forbidden',
      'put ok'
    ])
  })

  test('each write counts towards the rate', () => {
    const { sender } = connect({ rate: 10 })
    const options = { timeoutMs: 5_000 }
    const results = sender.run(...times(30, (i) => [{ ...put(`ada/${i}`), options }])).flat()
    expect(results).toEqual(times(30, (i) => (i < 10 ? 'written' : 'overloaded')))
  })
})
