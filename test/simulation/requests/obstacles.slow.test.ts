import { describe, expect, test } from 'vitest'
import { utf8 } from '../../../src/base/protocol/bytes.ts'
import { encodeCommand, type Operation } from '../../../src/base/protocol/commands/command.ts'
import { idempotencyLockName } from '../../../src/base/protocol/commands/idempotency.ts'
import { isYes, RESULT, type Result } from '../../../src/base/protocol/commands/result.ts'
import type { Consistency } from '../../../src/base/protocol/links/request.ts'
import { keyAfter } from '../../../src/base/protocol/reads/scan.ts'
import { ScanStream } from '../../../src/client/operations/scans/scan.ts'
import { groupOf } from '../../../src/client/routing/calls/transaction-plan.ts'
import type { CallOperation } from '../../../src/client/routing/calls/types.ts'
import type { Obstacle } from '../../../src/core/replication/partition/obstacles.ts'
import type { ReadObstacle } from '../../../src/core/replication/partition/read-view.ts'
import type { Replica } from '../../../src/core/replication/replica.ts'
import type { NodeServer } from '../../../src/core/server/node.ts'
import { dataKey } from '../../../src/core/state/rows/row-keys.ts'
import { reportTransactions } from '../../../src/interfaces/inspection/node/transactions.ts'
import type { SimulatedNode } from '../../../src/testing/simulation/node.ts'
import { startCluster } from '../../support/simulation/cluster.ts'
import type { SimulatedCluster } from '../../support/simulation/simulated-cluster.ts'
import { CHAIN, prepareRound } from '../../support/state/rounds.ts'
import { routerContext } from '../harness/callers.ts'
import { serverOf } from '../logs/fixture.ts'
import { Connection, numbered } from '../redis/connection.ts'
import { damageRow, storeKeyOf } from '../storage/row-damage.ts'

// Goal: each way into a partition reacts to each obstacle as the table REACTIONS says.

const PARTITIONS = 8
const KEY = utf8('{redis:0}k')
const keyIn = (group: number): Uint8Array =>
  numbered('other', 50)
    .map(utf8)
    .find((key) => groupOf(key, PARTITIONS) === group) as Uint8Array
/** Long enough for any request that need not wait, and shorter than any obstacle lasts. */
const OBSERVED_MS = 120
/** A client repeats a refused call until its timeout. */
const CALL_TIMEOUT_MS = 5_000
/** A write that is refused has no result. */
type Answer = Result | { readonly type: 'refused' | 'skipped' }
const putOf = (key: Uint8Array) => ({ type: 'put', key, value: utf8('new') }) as const
const workOn = (key: Uint8Array) => ({ checks: [], writes: [putOf(key)] })
const partOn = (key: Uint8Array) => ({
  group: groupOf(key, PARTITIONS),
  knownApplied: 1,
  ...workOn(key)
})

/** One node with all partitions in one log. All obstacles concern KEY or its partition. */
class Fixture {
  readonly cluster: SimulatedCluster
  readonly server: NodeServer
  readonly redis: Connection
  readonly replica: Replica
  readonly group = groupOf(KEY, PARTITIONS)
  readonly #observedMs: number
  #seq = 0

  constructor(obstacle = '') {
    const limits = obstacle === 'chunks' ? { redisInlineUnitsMax: 0, redisChunkRowsMax: 1 } : {}
    const scrubs = obstacle === 'lost' ? { scrubMs: 3_000 } : {}
    const options = {
      replicas: 1,
      partitions: PARTITIONS,
      logs: 1,
      limits: { ...limits, ...scrubs }
    }
    this.cluster = startCluster('obstacles', 1, 0, options)
    const node = this.cluster.nodes[0] as SimulatedNode
    node.disk.syncDelayMs = 2
    new Connection(this.cluster).run('set k old')
    if (obstacle === 'lost') this.#damageValue(node)
    this.#observedMs = obstacle === 'lost' ? 6 * CALL_TIMEOUT_MS : OBSERVED_MS
    this.server = serverOf(node)
    this.replica = this.server.nodeReplicas.get(this.group) as Replica
    this.redis = new Connection(this.cluster)
  }

  #damageValue(node: SimulatedNode): void {
    const { cluster, group } = this
    cluster.run(2_500)
    node.kill()
    damageRow(node, storeKeyOf(node, group, dataKey(KEY)), 'value')
    node.boot()
    const isLost = (): boolean => {
      const replica = node.server?.nodeReplicas.get(group)
      return Boolean(replica?.log.isCurrent && replica.state.quarantine)
    }
    expect(cluster.runTo(30_000, isLost)).toBe(true)
  }

  /** Returns a function that waits a while for the result. */
  send(operation: Operation, group = this.group): () => Answer | undefined {
    let result: Answer | undefined
    const id = { session: 'a'.repeat(32), seq: ++this.#seq, ackedUpTo: 0, knownApplied: 1 }
    this.server.nodeReplicas.get(group)?.mutate(encodeCommand({ ...id, operation }), {
      respond: ({ code, body }) => {
        if (code === 'overloaded') result = { type: 'skipped' }
        else result = code === 'unavailable' ? { type: 'refused' } : RESULT.decode(body)
      },
      isExpired: () => false
    })
    return () => {
      this.observe(() => result !== undefined)
      return result
    }
  }

  call(operation: CallOperation): string {
    let message: string | undefined
    this.server.localClient.call(operation, { timeoutMs: CALL_TIMEOUT_MS }, (outcome) => {
      message = outcome.ok ? '' : outcome.failure.message
    })
    const reaction = this.observe(() => message !== undefined)
    return message ? refusalOr(message) : reaction
  }

  /** Reads KEY with a scan of all partitions, which the node merges. */
  scanAll(consistency: Consistency): string {
    const groups = Array.from({ length: PARTITIONS }, (_, i) => i + 1)
    const span = { start: KEY, end: keyAfter(KEY) }
    const query = { groups, span, reverse: false, keysOnly: false, limit: 10, consistency }
    const context = routerContext(this.server.localClient)
    expect(context.merging?.mergeableGroups(query)).toHaveLength(1)
    let message: string | undefined
    new ScanStream(context, query, { timeoutMs: CALL_TIMEOUT_MS }).next((batch) => {
      message = batch.ok ? '' : batch.failure.message
    })
    const reaction = this.observe(() => message !== undefined)
    return message ? refusalOr(message) : reaction
  }

  runRedis(command: string): string {
    const pending = this.redis.send(command)
    const reaction = this.observe(() => pending.reply !== undefined)
    return JSON.stringify(pending.reply)?.includes('damaged') ? 'refused' : reaction
  }

  observe(isDone: () => boolean): string {
    const { sim } = this.cluster
    return isDone() || sim.runWhile(sim.now + this.#observedMs, isDone) ? 'runs' : 'waits'
  }

  /** Takes an internal lock, and returns its token. */
  lock(key: Uint8Array): number {
    const lock = { key, isInternal: true, shared: false, ttlMs: 5_000, owner: '', wait: false }
    const result = this.send({ type: 'acquire', ...lock })()
    if (result?.type !== 'granted') throw new Error(`no grant: ${JSON.stringify(result)}`)
    return result.token
  }
}

const refusalOr = (message: string): string => (message.includes('damaged') ? 'refused' : message)

function reactionOf(wait: () => Answer | undefined): string {
  const result = wait()
  if (result === undefined) return 'waits'
  if (result.type === 'refused') return 'refused'
  const isAborted =
    result.type === 'voted' ? !result.ballots.every(isYes) : result.type === 'aborted'
  return isAborted ? 'aborts' : 'runs'
}

const prepare = (f: Fixture, chain = CHAIN) => f.send(prepareRound(f.group, workOn(KEY), 1, chain))

const OBSTACLES = {
  chunks: ({ cluster, replica }: Fixture) => {
    new Connection(cluster).send(['mset', ...numbered('chunk', 600)])
    expect(cluster.runTo(5_000, () => replica.state.chunks.pending !== undefined)).toBe(true)
  },
  expiry: ({ cluster, replica, redis }: Fixture) => {
    replica.expiryPause.begin(replica.clock.now())
    redis.run('pexpire k 20')
    cluster.run(30)
  },
  backup: (f: Fixture) =>
    f.send({ type: 'backup', step: 'begin', id: 'b'.repeat(32), prefix: KEY, pauseMs: 2_000 })(),
  barrier: (f: Fixture) =>
    f.send({ type: 'barrier', step: 'raise', id: 'b'.repeat(32), prefixes: [KEY] })(),
  'pessimistic-lock': (f: Fixture) => {
    const locks = { shared: [], exclusive: [KEY], spans: [], priority: { time: 1, id: 1 } }
    f.call({ kind: 'lock-set', group: f.group, request: { type: 'acquire', number: 0, ...locks } })
  },
  intent: (f: Fixture) => prepare(f, CHAIN + 1)(),
  // The fixture has damaged the value, because that needs a restart.
  lost: ({ replica }: Fixture) =>
    expect(replica.tryRead()?.get(KEY)).toMatchObject({ type: 'lost' })
} satisfies Record<(Obstacle | ReadObstacle)['type'], (fixture: Fixture) => void>

function commitInLog(f: Fixture, keys: readonly [Uint8Array, Uint8Array]): string {
  const { counts } = f.server.transactions
  const parts = keys.map(partOn)
  const wait = f.send({ type: 'transact', parts }, parts[0]?.group)
  return counts.started > 0 ? 'two-phase' : reactionOf(wait)
}

/** Increments KEY and a key of another partition. The first is the anchor's. */
const batchOf = (keys: (f: Fixture) => readonly Uint8Array[]) => (f: Fixture) => {
  const writes = keys(f).map((key) => ({
    group: groupOf(key, PARTITIONS),
    operation: { type: 'increment', key, by: 1 } as const
  }))
  const result = f.send({ type: 'write-batch', writes }, writes[0]?.group)()
  if (result?.type !== 'batched') return result?.type === 'skipped' ? 'split' : 'waits'
  const skipped = writes.filter((_, i) => result.results[i] === undefined)
  expect(skipped.filter(({ operation }) => operation.key !== KEY)).toEqual([])
  return skipped.length > 0 ? 'skips' : 'runs'
}

const get = (consistency: Consistency) => (f: Fixture) =>
  f.call({ kind: 'get', key: KEY, consistency })
const scan = (consistency: Consistency) => (f: Fixture) => {
  const page = { reverse: false, keysOnly: false, entriesMax: 10, bytesMax: 1_000 }
  const request = { start: KEY, end: keyAfter(KEY), ...page }
  return f.call({ kind: 'scan', group: f.group, scan: request, consistency })
}

const PATHS: Readonly<Record<string, (f: Fixture) => string>> = {
  put: (f) => reactionOf(f.send(putOf(KEY))),
  increment: (f) => reactionOf(f.send({ type: 'increment', key: KEY, by: 1 })),
  'anchor of a batch': batchOf((f) => [KEY, keyIn(f.group + 1)]),
  'other write of a batch': batchOf((f) => [keyIn(f.group - 1), KEY]),
  'step of a clear': (f) => {
    const span = { start: KEY, end: keyAfter(KEY) }
    return f.call({ kind: 'clear', group: f.group, operation: { type: 'clear', span, keysMax: 8 } })
  },
  'single-partition commit': (f) => reactionOf(f.send({ type: 'transact', parts: [partOn(KEY)] })),
  'anchor within a log': (f) => commitInLog(f, [KEY, keyIn(f.group + 1)]),
  'participant within a log': (f) => commitInLog(f, [keyIn(f.group - 1), KEY]),
  PREPARE: (f) => reactionOf(prepare(f)),
  'Redis write': (f) => f.runRedis('append k new'),
  'start of a sweep': (f) => {
    const { pages } = f.replica.state
    pages.mayHaveUnreferenced = true
    return f.observe(() => !pages.mayHaveUnreferenced)
  },
  'strong get': get('strong'),
  'session get': get('session'),
  'eventual get': get('eventual'),
  'strong scan': scan('strong'),
  'eventual scan': scan('eventual'),
  'strong merged scan': (f) => f.scanAll('strong'),
  'eventual merged scan': (f) => f.scanAll('eventual'),
  'Redis read': (f) => f.runRedis('get k')
}

const REACTIONS = `
path                      chunks  expiry  backup     barrier  pess.     intent  lost
put                       waits   runs    waits      waits    waits     waits   runs
increment                 waits   runs    waits      waits    waits     waits   refused
anchor of a batch         split   runs    split      skips    skips     skips   skips
other write of a batch    skips   runs    skips      skips    skips     skips   skips
step of a clear           waits   waits   waits      waits    waits     waits   refused
single-partition commit   waits   runs    waits      waits    waits     waits   runs
anchor within a log       waits   runs    waits      waits    waits     waits   runs
participant within a log  waits   runs    two-phase  waits    waits     waits   runs
PREPARE                   waits   runs    waits      aborts   aborts    aborts  runs
Redis write               waits   runs    waits      waits    waits     waits   refused
start of a sweep          waits   waits   runs       runs     runs      runs    runs
strong get                waits   waits   runs       runs     runs      waits   refused
session get               waits   waits   runs       runs     runs      waits   refused
eventual get              runs    runs    runs       runs     runs      runs    refused
strong scan               waits   waits   runs       runs     runs      waits   refused
eventual scan             waits   runs    runs       runs     runs      runs    refused
strong merged scan        waits   waits   runs       runs     runs      waits   refused
eventual merged scan      waits   runs    runs       runs     runs      runs    refused
Redis read                waits   waits   runs       runs     runs      waits   refused
`

const [HEAD = [], ...ROWS] = REACTIONS.trim()
  .replace('pess.', 'pessimistic-lock')
  .split('\n')
  .map((line) => line.trim().split(/ {2,}/))

describe.each(Object.entries(OBSTACLES))('%s', (name, raise) => {
  test.each(Object.entries(PATHS))('%s', (path, run) => {
    const fixture = new Fixture(name)
    raise(fixture)
    expect(run(fixture)).toBe(ROWS.find(([first]) => first === path)?.[HEAD.indexOf(name)])
  })
})

test('a write that meets a logged lock of an old release is refused until that has ended', () => {
  const fixture = new Fixture()
  const token = fixture.lock(KEY)
  const put = { kind: 'mutate', operation: putOf(KEY) } as const
  expect(fixture.call(put)).toBe('a transaction has locked the key')
  fixture.send({ type: 'release', key: KEY, isInternal: true, token })()
  expect(fixture.call(put)).toBe('runs')
})

test('the lock of an idempotent HTTP request is no obstacle, and no transaction', () => {
  const fixture = new Fixture()
  const listed = () => reportTransactions([fixture.replica], 10).parts.length
  fixture.lock(idempotencyLockName(utf8('redis:0')))
  expect.soft(listed()).toBe(0)
  expect.soft(commitInLog(fixture, [keyIn(fixture.group - 1), KEY])).toBe('runs')
})
