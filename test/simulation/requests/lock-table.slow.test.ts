import { assert, describe, expect, test } from 'vitest'
import { utf8 } from '../../../src/base/protocol/bytes.ts'
import { encodeCommand, type Operation } from '../../../src/base/protocol/commands/command.ts'
import { isYes, RESULT } from '../../../src/base/protocol/commands/result.ts'
import type { PessimisticLock } from '../../../src/base/protocol/commit/pessimistic-lock.ts'
import type { Work } from '../../../src/base/protocol/commit/transaction.ts'
import { partitionSetOf } from '../../../src/base/protocol/keys/partition-set.ts'
import { spanOfPrefix } from '../../../src/base/protocol/reads/scan.ts'
import type { KeyMesh, Tx } from '../../../src/client/api/api.ts'
import { groupOf } from '../../../src/client/routing/calls/transaction-plan.ts'
import { startCluster } from '../../support/simulation/cluster.ts'
import {
  keyIn,
  ONE_NODE,
  PARTITIONS,
  recordCalls,
  runProgram
} from '../../support/simulation/program.ts'
import { CHAIN, prepareRound } from '../../support/state/rounds.ts'
import { configure } from '../changes/fixture.ts'
import { logsOn } from '../logs/fixture.ts'

// Goal: requests that meet in a log take turns by age, and contention costs little extra work.

const [A, B] = [0, 1].map((partition) => utf8(keyIn(partition, 'k'))) as [Uint8Array, Uint8Array]
/** No node has this partition, so only the test can end its transactions. */
const LOST_ANCHOR = PARTITIONS + 1
const putOf = (key: Uint8Array) => ({ type: 'put', key, value: key }) as const
const writing = (key: Uint8Array): Work => ({ checks: [], writes: [putOf(key)] })
const reading = (key: Uint8Array): Work => ({
  checks: [{ type: 'exists', key, exists: false }],
  writes: []
})
const aged = (time: number, work: Work): Work => ({ ...work, priority: { time, id: time } })
const partOf = (key: Uint8Array, work: Work) => ({
  ...work,
  group: groupOf(key, PARTITIONS),
  knownApplied: 1
})
const upTo = (length: number): number[] => Array.from({ length }, (_, i) => i)

/** The leader of a log with all partitions. The test plays its clients and the coordinators. */
function startLeader(anchor = PARTITIONS) {
  const cluster = startCluster('lock table', 1, 0, { replicas: 1, partitions: PARTITIONS, logs: 1 })
  const server = cluster.nodes[0]?.server
  assert(server !== undefined)
  const answers: string[] = []
  let seq = 10 * CHAIN
  const send = (name: string, group: number, operation: Operation): void => {
    const id = { session: 'a'.repeat(32), seq: ++seq, ackedUpTo: 0, knownApplied: 1 }
    server.nodeReplicas.get(group)?.mutate(encodeCommand({ ...id, operation }), {
      respond: ({ body }) => {
        const result = RESULT.decode(body)
        const fails =
          result.type === 'voted' ? !result.ballots.every(isYes) : result.type === 'aborted'
        if (name !== '') answers.push(fails ? `${name} fails` : name)
      },
      isExpired: () => false
    })
  }
  const group = groupOf(A, PARTITIONS)
  return {
    log: server.nodeReplicas.get(group)?.log,
    /** Returns the answers since the last call. */
    settle(ms = 20): readonly string[] {
      cluster.run(ms)
      return answers.splice(0)
    },
    put: (key = A) => send('put', groupOf(key, PARTITIONS), putOf(key)),
    commit: (...parts: ReturnType<typeof partOf>[]) =>
      send('commit', parts[0]?.group ?? 0, { type: 'transact', parts, hasOneResult: true }),
    prepare: (chain: number, work: Work) =>
      send(`chain ${chain}`, group, prepareRound(group, work, anchor, CHAIN + chain)),
    abort(chain: number): void {
      const parts = [{ group, seq: CHAIN + chain, committed: false }]
      send('', group, { type: 'resolve-round', stamp: 0, parts })
    },
    /** Sends the request to a partition that has neither A nor B. */
    lock(locks?: Partial<PessimisticLock>): void {
      const set = { shared: [], exclusive: [], spans: [], priority: { time: 0, id: 1 }, number: 0 }
      const request = locks
        ? ({ type: 'acquire', ...set, ...locks } as const)
        : ({ type: 'release', id: 1 } as const)
      const call = { kind: 'lock-set', group: PARTITIONS, request } as const
      server.localClient.call(call, { timeoutMs: 5_000 }, (outcome) => {
        if (outcome.ok && outcome.status?.isGranted) answers.push('lock')
      })
    }
  }
}

describe('a round', () => {
  test.each([
    ['is prepared', 20],
    ['is only proposed', 0]
  ])('waits for a younger one that %s, and gives way to an older one', (_, ms) => {
    const { prepare, abort, settle } = startLeader()
    prepare(1, aged(20, writing(A)))
    const early = ms > 0 ? settle(ms) : []
    prepare(2, aged(30, writing(A)))
    prepare(3, writing(A))
    prepare(4, aged(10, writing(A)))
    expect([...early, ...settle()]).toEqual(['chain 1', 'chain 2 fails', 'chain 3 fails'])
    abort(1)
    expect(settle()).toEqual(['chain 4'])
  })

  test('stops waiting for one that is stuck', () => {
    const { prepare, settle } = startLeader()
    prepare(1, writing(A))
    prepare(2, aged(10, writing(A)))
    expect([settle(100), settle(200)]).toEqual([['chain 1'], ['chain 2 fails']])
  })
})

test('a write that waits goes between a RESOLVE and the next PREPARE', () => {
  const { prepare, abort, put, settle } = startLeader()
  prepare(1, writing(A))
  put()
  expect(settle()).toEqual(['chain 1'])
  abort(1)
  prepare(2, writing(A))
  expect(settle()).toEqual(['put', 'chain 2'])
})

test('a write keeps new readers out once one has overtaken it', () => {
  const { prepare, abort, put, settle } = startLeader()
  prepare(1, reading(A))
  settle()
  put()
  settle()
  prepare(2, reading(A))
  expect(settle()).toEqual(['chain 2'])
  abort(1)
  prepare(3, reading(A))
  expect(settle()).toEqual(['chain 3 fails'])
  abort(2)
  expect(settle()).toEqual(['put'])
})

test('an overtaken write stops keeping rounds out if the anchor is lost', () => {
  const { prepare, abort, commit, settle } = startLeader(LOST_ANCHOR)
  prepare(1, reading(A))
  settle()
  commit(partOf(B, writing(B)), partOf(A, writing(A)))
  settle()
  prepare(2, reading(A))
  abort(1)
  settle(1_000)
  prepare(3, reading(A))
  expect(settle(2_000)).toEqual(['chain 3 fails'])
  prepare(4, reading(A))
  expect(settle()).toEqual(['chain 4'])
})

test('a commit within a log waits for a PREPARE that is just ahead of it', () => {
  const { prepare, abort, commit, settle } = startLeader()
  prepare(1, writing(A))
  commit(partOf(B, writing(B)), partOf(A, writing(A)))
  expect(settle()).toEqual(['chain 1'])
  abort(1)
  expect(settle()).toEqual(['commit'])
})

describe('a pessimistic lock', () => {
  test('on a range waits for intents, and keeps writers out, in all partitions', () => {
    const { prepare, abort, lock, put, settle } = startLeader()
    prepare(1, writing(A))
    lock({ spans: [spanOfPrefix(utf8('k'))] })
    expect(settle()).toEqual(['chain 1'])
    abort(1)
    put()
    expect(settle()).toEqual(['lock'])
    lock()
    expect(settle()).toEqual(['put'])
  })

  test('keeps no writer out while it waits for an intent whose anchor is lost', () => {
    const { prepare, abort, lock, put, settle } = startLeader(LOST_ANCHOR)
    const poll = (ms: number): readonly string[] => {
      lock({ spans: [spanOfPrefix(utf8('k'))] })
      return settle(ms)
    }
    prepare(1, writing(A))
    expect(poll(20)).toEqual(['chain 1'])
    put(B)
    expect([poll(1_500), poll(1_500), poll(20)]).toEqual([[], ['put'], []])
    abort(1)
    expect(settle()).toEqual(['lock'])
    put(B)
    expect(settle()).toEqual([])
  })

  test('on a key delays the commit of a range that another partition carries', () => {
    const { log, lock, commit, settle } = startLeader()
    assert(log !== undefined)
    lock({ exclusive: [A] })
    expect(settle()).toEqual(['lock'])
    log.recentWrites()
    const scanned = { partitions: partitionSetOf(log.states.groups), stamp: log.states.stamp }
    const checks = [{ type: 'range', ...spanOfPrefix(A), ...scanned } as const]
    commit(partOf(B, { ...writing(B), checks }))
    expect(settle()).toEqual([])
    lock()
    expect(settle()).toEqual(['commit'])
  })

  test('ends when its log splits', async () => {
    await runProgram('split', { ...ONE_NODE, logs: 1, changesLogs: true }, async (program) => {
      const { cluster, runtime } = program
      const logs = () => cluster.nodes.flatMap(logsOn)
      const locks = { shared: [A, B], exclusive: [], spans: [], holdsExpiry: true }
      const request = {
        type: 'acquire',
        priority: { time: 0, id: 1 },
        number: 0,
        ...locks
      } as const
      const split = configure(program, { logs: 2 })
      while (logs().length === 1) {
        const call = { kind: 'lock-set', group: 1, request } as const
        cluster.clients[0]?.router.call(call, { timeoutMs: 1 }, () => {})
        await runtime.sleep(20)
      }
      const held = logs().flatMap(({ lockTable }) => lockTable.expiryHolds.all)
      expect(held).toEqual([])
      await split
    })
  })
})

test('transactions on counters in several logs are repeated less than once', async () => {
  await runProgram('pairs', { logs: 2, clients: 4 }, async ({ cluster, clients, runtime }) => {
    const counters = upTo(PARTITIONS).map((partition) => keyIn(partition, 'counter'))
    const calls = clients.map(recordCalls)
    const transfer = (kv: KeyMesh) => {
      const from = Math.floor(runtime.random() * PARTITIONS)
      const to = (from + 1 + Math.floor(runtime.random() * (PARTITIONS - 1))) % PARTITIONS
      return kv.batch([
        { increment: counters[from] as string, by: -1 },
        { increment: counters[to] as string }
      ])
    }
    const start = runtime.now()
    await Promise.all(
      upTo(40).map(async (caller) => {
        for (const _ of upTo(10)) await transfer(clients[caller % 4] as KeyMesh)
      })
    )
    const counts = cluster.nodes.map(({ server }) => server?.transactions.counts.preparedMs.count)
    expect(calls.flat().map(({ kind }) => kind)).toEqual(upTo(400).map(() => 'transact'))
    expect(counts.reduce((sum: number, rounds = 0) => sum + rounds, 0)).toBeLessThan(100)
    expect(runtime.now() - start).toBeLessThan(300)
  })
})

test('a rush for the first free seat needs at most twice the requests of a counter', async () => {
  const SEATS = 15
  const byScan = async (tx: Tx, buyer: number): Promise<void> => {
    for await (const { key } of tx.scan({ prefix: 'free/', limit: 1 })) {
      tx.delete(key)
      tx.put(`sold/${buyer}`, key)
    }
  }
  const byCounter = async (tx: Tx, buyer: number): Promise<void> => {
    const sold = (await tx.get<number>('count')) ?? 0
    if (sold === SEATS) return
    tx.put('count', sold + 1)
    tx.put(`counted/${buyer}`, sold)
  }
  await runProgram('rush', { partitions: 16, logs: 1 }, async ({ clients }) => {
    const [kv] = clients
    await kv.batch(upTo(SEATS).map((seat) => ({ put: `free/${seat}`, value: true })))
    const calls = clients.map(recordCalls)
    const requestsOf = async (buy: typeof byScan): Promise<number> => {
      await Promise.all(upTo(100).map((i) => clients[i % 2]?.transaction((tx) => buy(tx, i))))
      return calls.flatMap((own) => own.splice(0)).length
    }
    expect(await requestsOf(byScan)).toBeLessThan(2 * (await requestsOf(byCounter)))
    expect(await kv.count({ prefix: 'sold/' })).toBe(SEATS)
  })
})

test.each([1, 2])('a transaction locks a range with one request to each of %i logs', (logs) =>
  runProgram('range', { logs }, async ({ clients: [kv, writer] }) => {
    const calls = recordCalls(kv)
    await kv.transaction(async (tx) => {
      for await (const _ of tx.scan({ prefix: 'p/' }));
      if (tx.attempt <= 3) await writer.put('p/busy', tx.attempt)
      tx.put('p/done', true)
    })
    const locks = calls.filter((call) => call.kind === 'lock-set')
    expect(locks.map(({ request }) => request.type)).toEqual(upTo(logs).map(() => 'acquire'))
  })
)
