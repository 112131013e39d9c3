import { expect, test } from 'vitest'
import { utf8, utf8Text } from '../../../src/base/protocol/bytes.ts'
import { partitionOf } from '../../../src/base/protocol/keys/partitioning.ts'
import { runTransaction } from '../../../src/client/operations/transactions/transaction.ts'
import type {
  TransactionOutcome,
  TransactionStep
} from '../../../src/client/operations/transactions/transaction-steps.ts'
import type { CallOperation } from '../../../src/client/routing/calls/types.ts'
import type { SimulatedClient } from '../../../src/testing/simulation/client.ts'
import { Simulator } from '../../../src/testing/simulation/simulator.ts'
import { scaled } from '../../scale.ts'
import { SimulatedCluster } from '../../support/simulation/simulated-cluster.ts'
import { routerContext } from '../harness/callers.ts'

// Goal: transactions and writes on contended keys do not starve. Method: many clients on a cluster
// without faults.

const A = utf8('a')
const B = utf8('b')
const PARTITIONS = 8
const TRANSACTIONS_PER_CLIENT = scaled(2, 20)
const TOTAL_MS_MAX = 3_000 * TRANSACTIONS_PER_CLIENT
const LATENCY_MS_MAX = 1_000

function startCluster(seed: string, clients: number): SimulatedCluster {
  expect(partitionOf(A, PARTITIONS)).not.toBe(partitionOf(B, PARTITIONS))
  const shape = { nodes: 3, replicas: 3, partitions: PARTITIONS, clients, limits: {} }
  const cluster = new SimulatedCluster(new Simulator(seed), shape)
  cluster.boot()
  expect(cluster.runTo(20_000, () => cluster.isHealthy)).toBe(true)
  return cluster
}

function run(
  { router }: SimulatedClient,
  steps: readonly TransactionStep[],
  done: (outcome: TransactionOutcome) => void
): void {
  runTransaction(
    routerContext(router),
    { if: [], steps, otherwise: [] },
    { timeoutMs: TOTAL_MS_MAX },
    done
  )
}

const WRITE: CallOperation = {
  kind: 'mutate',
  operation: { type: 'put', key: A, value: utf8('0') }
}
/** Reads and increments both keys. */
const BOTH = [A, B].flatMap((key): TransactionStep[] => [
  { type: 'get', key },
  { type: 'increment', key, by: 1 }
])

test('fifty clients read and write the same two keys, and all commit', () => {
  const cluster = startCluster('a thousand', 50)
  const total = cluster.clients.length * TRANSACTIONS_PER_CLIENT
  const outcomes: TransactionOutcome[] = []
  for (const client of cluster.clients) {
    for (let i = 0; i < TRANSACTIONS_PER_CLIENT; i++)
      run(client, BOTH, (outcome) => outcomes.push(outcome))
  }
  expect(cluster.runTo(TOTAL_MS_MAX, () => outcomes.length === total)).toBe(true)
  expect(outcomes.filter(({ ok }) => !ok)).toEqual([])
  const seen = outcomes.map((outcome) => {
    const [first] = outcome.ok ? outcome.results : []
    return first?.type === 'got' && first.record ? Number(utf8Text(first.record.value)) : 0
  })
  expect(seen.sort((a, b) => a - b)).toEqual(Array.from(seen, (_, i) => i))
})

test('continuous writes do not starve a transaction that reads the key', () => {
  const cluster = startCluster('without a pause', 6)
  const [reader, ...writers] = cluster.clients as [SimulatedClient, ...SimulatedClient[]]
  const write = (client: SimulatedClient): void => {
    client.call(WRITE, TOTAL_MS_MAX, () => write(client))
  }
  for (const client of writers) for (let i = 0; i < 4; i++) write(client)
  cluster.run(scaled(200, 1_000))
  const steps: TransactionStep[] = [
    { type: 'get', key: A },
    { type: 'increment', key: B, by: 1 }
  ]
  for (let i = 0; i < 5; i++) {
    let isDone = false
    run(reader, steps, ({ ok }) => {
      isDone = ok
    })
    expect(cluster.runTo(LATENCY_MS_MAX, () => isDone)).toBe(true)
  }
})

test('contending transactions do not starve a plain write', () => {
  const cluster = startCluster('a plain write', 12)
  const [writer, ...others] = cluster.clients as [SimulatedClient, ...SimulatedClient[]]
  const change = (client: SimulatedClient): void => run(client, BOTH, () => change(client))
  for (const client of others) change(client)
  cluster.run(scaled(200, 1_000))
  for (let i = 0; i < 5; i++) {
    let isDone = false
    writer.call(WRITE, TOTAL_MS_MAX, ({ ok }) => {
      isDone = ok
    })
    expect(cluster.runTo(LATENCY_MS_MAX, () => isDone)).toBe(true)
  }
})
