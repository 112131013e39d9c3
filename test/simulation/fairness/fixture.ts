import { expect } from 'vitest'
import { utf8 } from '../../../src/base/protocol/bytes.ts'
import type { CallOperation, CallOutcome } from '../../../src/client/routing/calls/types.ts'
import type { SimulatedNode } from '../../../src/testing/simulation/node.ts'
import { awaitResult } from '../../support/simulation/cluster.ts'
import type { SimulatedCluster } from '../../support/simulation/simulated-cluster.ts'

const BATCH_KEYS = 250

export const call = (cluster: SimulatedCluster, operation: CallOperation): CallOutcome =>
  awaitResult(cluster, (done) => cluster.clients[0]?.call(operation, 10_000, done))

/** Writes the keys `k10000`, `k10001`, … with values of 100 bytes, and waits for a flush. */
export function fillInBatches(cluster: SimulatedCluster, count: number, ttlMs?: number): void {
  const put = { type: 'put', value: new Uint8Array(100), ...(ttlMs ? { ttlMs } : {}) } as const
  for (let first = 0; first < count; first += BATCH_KEYS) {
    const writes = Array.from({ length: Math.min(BATCH_KEYS, count - first) }, (_, i) => {
      return { ...put, key: utf8(`k${10_000 + first + i}`) }
    })
    const outcome = call(cluster, { kind: 'transact', checks: [], writes })
    expect(outcome).toMatchObject({ decision: { type: 'committed' } })
  }
  cluster.run(1_500)
}

/** Returns an array that receives the length of each page that the node reads from its store. */
export function recordPages({ store }: SimulatedNode): number[] {
  const lengths: number[] = []
  const openView = store.view.bind(store)
  store.view = () => {
    const view = openView()
    const page: typeof view.page = (range, limit, done) =>
      view.page(range, limit, (fault, entries) => {
        lengths.push(entries.length)
        done(fault, entries)
      })
    return { ...view, page }
  }
  return lengths
}

export const sum = (numbers: readonly number[]): number => numbers.reduce((a, b) => a + b, 0)
