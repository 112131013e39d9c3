import { expect, test } from 'vitest'
import { z } from 'zod'
import { assert } from '../../../src/base/platform/assert.ts'
import { utf8 } from '../../../src/base/protocol/bytes.ts'
import { partitionOfGroup } from '../../../src/base/protocol/ids.ts'
import type { DataOperation } from '../../../src/base/protocol/keys/operation.ts'
import type { KeyMesh } from '../../../src/client/api/api.ts'
import { internalsOf } from '../../../src/client/calls/internals.ts'
import { runTransaction } from '../../../src/client/operations/transactions/transaction.ts'
import { KeyLayout, NO_PLACEMENTS } from '../../../src/client/redis/key-layout.ts'
import { createBackend } from '../../../src/interfaces/backend/node-backend.ts'
import { queue } from '../../../src/layers/queue/index.ts'
import { defineTable, openTables, within } from '../../../src/layers/tables/index.ts'
import { startCluster } from '../../support/simulation/cluster.ts'
import { keyIn, ONE_NODE, PARTITIONS, runProgram } from '../../support/simulation/program.ts'
import type { SimulatedCluster } from '../../support/simulation/simulated-cluster.ts'
import { Connection, keysApart, spread } from '../redis/connection.ts'

const TOTAL = keyIn(PARTITIONS - 1, 'total')
const SHAPE = { ...ONE_NODE, logs: PARTITIONS }

const put = (key: string) => ({ type: 'put', key: utf8(key), value: utf8('0') }) as const
const increment = (key: string) => ({ type: 'increment', key: utf8(key), by: 1 }) as const

/** Runs a transaction, and returns the partition that its id names. */
function anchorOf(kv: KeyMesh, steps: readonly DataOperation[]): Promise<number | undefined> {
  const { context } = internalsOf(kv, 'anchorOf')
  return new Promise((resolve) =>
    runTransaction(context, { if: [], steps, otherwise: [] }, { timeoutMs: 5_000 }, ({ id }) =>
      resolve(id && partitionOfGroup(id.anchor))
    )
  )
}

test('transactions of several clients increment one key without a retry', async () => {
  await runProgram('orders', { ...SHAPE, clients: 4 }, async ({ clients }) => {
    let runs = 0
    const order = (kv: KeyMesh, i: number): Promise<void> =>
      kv.transaction(async (tx) => {
        runs++
        if ((await tx.get(`order/${i}`)) !== undefined) return
        tx.put(`order/${i}`, i)
        tx.increment(TOTAL)
      })
    await Promise.all(Array.from({ length: 200 }, (_, i) => order(clients[i % 4] as KeyMesh, i)))
    expect(await clients[0].get(TOTAL)).toBe(200)
    expect(runs).toBe(200)
  })
})

test('a key that has caused retries is preferred to an incremented one', async () => {
  await runProgram('conflicts', SHAPE, async ({ clients: [kv, other] }) => {
    const ops = [increment(keyIn(1, 'visits')), put(TOTAL)]
    expect(await anchorOf(kv, ops)).toBe(1)
    await kv.transaction(async (tx) => {
      if ((await tx.get(TOTAL)) === 0) await other.put(TOTAL, 1)
      tx.put(keyIn(0, 'order'), 1)
      tx.put(TOTAL, 2)
    })
    expect(await anchorOf(kv, ops)).toBe(PARTITIONS - 1)
  })
})

test('the order of two increments does not change the anchor', async () => {
  await runProgram('tie', SHAPE, async ({ clients: [kv] }) => {
    const ops = [increment(keyIn(2, 'a')), increment(keyIn(1, 'b'))]
    expect([await anchorOf(kv, ops), await anchorOf(kv, ops.toReversed())]).toEqual([2, 2])
  })
})

/** Long enough for the records of all finished transactions to be deleted. */
const FORGET_MS = 10_000

/** The partitions that have the record of a recent two-phase commit, which only an anchor has. */
function anchorsIn({ nodes }: SimulatedCluster): number[] {
  return nodes
    .flatMap(({ server }) => [...(server?.nodeReplicas.replicas() ?? [])])
    .filter(({ isLeader, state }) => isLeader && state.transactions.counts.records > 0)
    .map(({ group }) => partitionOfGroup(group))
}

test('the backend of HTTP anchors a transaction at its increment', async () => {
  await runProgram('http', SHAPE, async ({ cluster }) => {
    const server = cluster.nodes[0]?.server
    assert(server !== undefined, 'the node is down')
    const request = { if: [], steps: [put(keyIn(0, 'order')), increment(TOTAL)], otherwise: [] }
    await new Promise((end) => createBackend(server).transact(request, { timeoutMs: 5_000 }, end))
    expect(anchorsIn(cluster)).toEqual([PARTITIONS - 1])
  })
})

test('a transaction with rows and jobs is anchored at its increment', async () => {
  await runProgram('layers', SHAPE, async ({ cluster, clients: [kv], runtime }) => {
    const orders = defineTable({ schema: z.object({ id: z.number() }), key: 'id' })
    const db = await openTables(kv, { orders })
    const payments = queue<number>(kv, 'payments')
    await runtime.sleep(FORGET_MS)
    for (let id = 0; id < 10; id++) {
      await kv.transaction(async (tx) => {
        payments.add(tx, id)
        await within(tx, db).orders.insert({ id })
        tx.increment(TOTAL)
      })
    }
    expect(anchorsIn(cluster)).toEqual([PARTITIONS - 1])
    await runtime.sleep(FORGET_MS)
    const stop = new AbortController()
    await payments.work({ signal: stop.signal }, async (job) => {
      await job.complete((tx) => {
        tx.put(keyIn(0, 'paid'), true)
        tx.increment(TOTAL)
      })
      stop.abort()
    })
    expect(anchorsIn(cluster)).toEqual([PARTITIONS - 1])
  })
})

test('a Redis script is anchored at the key on which its node has had conflicts', () => {
  const cluster = startCluster('scripts', 3, 0, { partitions: PARTITIONS, logs: PARTITIONS })
  spread(cluster, 0)
  cluster.run(1_000)
  const groupOf = (tag: string) => new KeyLayout(NO_PLACEMENTS, PARTITIONS).groupOf(0, tag)
  const [low, busy] = keysApart(PARTITIONS, 2).sort((a, b) => groupOf(a) - groupOf(b))
  assert(low !== undefined && busy !== undefined, 'there are too few partitions')
  const script = "redis.call('incr', KEYS[1]) redis.call('set', KEYS[2], 1) return 1"
  const call = (id: string) => ['eval', script, '2', `${busy}total`, `${low}order/${id}`]
  const connections = cluster.nodes.map((node) => new Connection(cluster, node))
  const anchorsOfCall = (connection: Connection): number[] => {
    cluster.run(FORGET_MS)
    expect(connection.run(call('last'))).toBe(1)
    return anchorsIn(cluster)
  }
  expect(connections.flatMap(anchorsOfCall)).not.toContain(partitionOfGroup(groupOf(busy)))
  for (let round = 0; round < 10; round++)
    for (const sent of connections.map((it, i) => it.send(call(`${round}/${i}`)))) sent.wait()
  // One node may have won all the conflicts.
  const anchors = connections.flatMap(anchorsOfCall)
  expect(anchors.filter((it) => it === partitionOfGroup(groupOf(busy))).length).toBeGreaterThan(1)
})
