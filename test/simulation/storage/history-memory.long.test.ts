import { expect, test } from 'vitest'
import { utf8 } from '../../../src/base/protocol/bytes.ts'
import type { CallOperation } from '../../../src/client/routing/calls/types.ts'
import type { SimulatedClient } from '../../../src/testing/simulation/client.ts'
import type { SimulatedNode } from '../../../src/testing/simulation/node.ts'
import { awaitResult } from '../../support/simulation/cluster.ts'
import { ONE_NODE } from '../../support/simulation/program.ts'
import type { ClusterOptions } from '../../support/simulation/simulated-cluster.ts'
import { drop } from '../../support/state/partition-fixture.ts'
import { setFreeBytes } from '../faults/disk-space.ts'
import { serverOf } from '../logs/fixture.ts'
import { HOUR_MS, historyBytesOn, MIB, setSettings } from './history-fixture.ts'
import { Fixture, KEYS } from './repair-fixture.ts'

// Goal: small commands that copy large values into the history do not outrun the flushes.

const deleteOf = (key: string): CallOperation => ({ kind: 'mutate', operation: drop(key) })
const deletesOf = (keys: readonly string[]): CallOperation => {
  return { kind: 'transact', checks: [], writes: keys.map(drop) }
}
const keyCountOn = (node: SimulatedNode): number =>
  [...serverOf(node).nodeReplicas.replicas()].reduce((sum, { state }) => sum + state.keyCount, 0)

/** The history begins after the values were written. */
function withValues(bytes: number, options: Partial<ClusterOptions>): Fixture {
  const fixture = new Fixture(options)
  const value = new Uint8Array(bytes)
  for (const key of KEYS)
    callAll(fixture, [{ kind: 'mutate', operation: { type: 'put', key: utf8(key), value } }])
  setSettings(fixture, { historyMs: HOUR_MS })
  fixture.cluster.run(2_500)
  return fixture
}

function callAll({ cluster }: Fixture, calls: readonly CallOperation[], onEvent = () => {}): void {
  const { sim, clients } = cluster
  const outcomes: unknown[] = []
  for (const call of calls)
    (clients[0] as SimulatedClient).call(call, 30_000, (outcome) => void outcomes.push(outcome))
  sim.runWhile(sim.now + 40_000, () => {
    onEvent()
    return outcomes.length === calls.length
  })
  expect(outcomes).toMatchObject(calls.map(() => ({ ok: true })))
}

test.each([
  ['deletes', KEYS.map(deleteOf)],
  ['transactions', KEYS.flatMap((_, i) => (i % 2 ? [] : deletesOf(KEYS.slice(i, i + 2))))]
])('an entry records only some of many %s', (_, calls) => {
  const fixture = withValues(MIB, ONE_NODE)
  const { leader } = fixture
  let [bytes, largestGrowth] = [0, 0]
  callAll(fixture, calls, () => {
    largestGrowth = Math.max(largestGrowth, historyBytesOn(leader) - bytes)
    bytes = historyBytesOn(leader)
  })
  expect(largestGrowth / MIB).toBeLessThan(19)
  expect([keyCountOn(leader), Math.floor(bytes / MIB)]).toEqual([0, KEYS.length])
})

test('a transaction with more touches than fit its size limit is rejected', () => {
  const { cluster } = new Fixture(ONE_NODE)
  const writes = KEYS.slice(0, 9).map((key) => ({ type: 'touch', key: utf8(key) }) as const)
  const call = { kind: 'transact', checks: [], writes } as const
  const outcome = awaitResult(cluster, (done) => cluster.clients[0]?.call(call, 5_000, done))
  expect(JSON.stringify(outcome)).toContain('the transaction has 9 touches; the maximum is 8')
})

test('a follower that catches up waits for its flushes', () => {
  const fixture = withValues(200_000, { limits: { unflushedBytesMax: MIB, flushBytes: MIB / 2 } })
  const { cluster, nodes, leader } = fixture
  const follower = nodes.find((node) => node !== leader) as SimulatedNode
  follower.kill()
  for (const key of KEYS) {
    callAll(fixture, [deleteOf(key)])
    cluster.run(50)
  }
  follower.boot()
  let peak = 0
  const hasCaughtUp = (): boolean => {
    peak = Math.max(peak, serverOf(follower).services.flusher.unflushedBytes)
    return historyBytesOn(follower) === historyBytesOn(leader)
  }
  expect(cluster.sim.runWhile(cluster.sim.now + 20_000, hasCaughtUp)).toBe(true)
  expect(peak / MIB).toBeLessThan(3)
})

test('the history yields if a flush has no room for it', () => {
  const disk = { diskLowBytes: MIB, diskFullBytes: MIB / 4, diskReserveBytes: 0 }
  const flushes = { unflushedBytesMax: 2 * MIB, flushOverheadBytes: 0 }
  const fixture = withValues(200_000, { ...ONE_NODE, limits: { ...disk, ...flushes } })
  setFreeBytes(fixture.leader, 8 * MIB)
  callAll(fixture, [deletesOf(KEYS)])
  fixture.cluster.run(500)
  fixture.write(KEYS, 'small')
})
