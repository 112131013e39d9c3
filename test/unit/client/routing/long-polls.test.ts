import { expect, test } from 'vitest'
import { utf8 } from '../../../../src/base/protocol/bytes.ts'
import type { NodeId } from '../../../../src/base/protocol/ids.ts'
import { localRejection } from '../../../../src/client/routing/calls/call.ts'
import { OneNode } from '../one-node.ts'
import type { ModelCluster } from './model-cluster.ts'
import { groupOf, others, warmCluster } from './warm.ts'

const KEY = utf8('key')
const GRANT = { kind: 'await-grant', key: KEY, isInternal: false, number: 7 } as const

function pollTargets(cluster: ModelCluster): readonly NodeId[] {
  return cluster.sent
    .filter(({ request }) => request.kind === 'await-grant')
    .map(({ node }) => node)
}

test('a long poll is not hedged', () => {
  const cluster = warmCluster()
  const { leader } = groupOf(cluster)
  cluster.frozen.add(leader)
  cluster.call(2, GRANT, { timeoutMs: 60_000 })
  cluster.run(30_000)
  expect(pollTargets(cluster)).toEqual([leader])
  cluster.cancel(2)
  expect(cluster.cancelled).toHaveLength(1)
  expect(cluster.outcome(2)).toMatchObject({ failure: { code: 'timeout' } })
})

test('after a lost link, a wait for a lock finds the leader, and blocks no other call', () => {
  const cluster = warmCluster()
  const group = groupOf(cluster)
  const old = group.leader
  cluster.frozen.add(old)
  cluster.call(2, GRANT, { timeoutMs: 60_000 })
  cluster.run(100)
  const next = others(old)[0] as NodeId
  group.leader = next
  cluster.kill(old)
  cluster.frozen.add(next)
  cluster.run(3_000)
  expect(pollTargets(cluster)).toEqual([old, next])
  cluster.frozen.delete(next)
  // As the probe, the long poll would block all other calls to the group.
  cluster.put(3, 'key')
  cluster.run(1_000)
  expect(cluster.outcome(3)).toMatchObject({ ok: true })
})

test('a pending long poll does not close the link', () => {
  const node = new OneNode()
  node.driver.start(() => {})
  node.run(50)
  node.silent = true
  node.driver.call(GRANT, { timeoutMs: 60_000 }, () => {})
  node.run(20_000)
  expect(node.requests.filter(({ kind }) => kind === 'await-grant')).toHaveLength(1)
  expect(node.closed).toEqual([])
})

test.each([
  [7, true],
  [0, false]
])('a Redis poll is unavailable at index %i: session expired is %s', (applied, isExpired) => {
  const node = new OneNode()
  node.driver.start(() => {})
  node.run(50)
  node.driver.setLeader(1, node.hello.nodeId)
  node.silent = true
  let outcome = {}
  node.driver.call({ kind: 'await-keys', group: 1, body: KEY }, { timeoutMs: 1_000 }, (result) => {
    outcome = result
  })
  node.run(10)
  const id = node.requests.find(({ kind }) => kind === 'await-keys')?.id ?? 0
  node.respond({ ...localRejection('unavailable', 'any text', 0), id, applied })
  expect(outcome).toMatchObject({ failure: { code: 'unavailable' } })
  expect('isSessionExpired' in outcome).toBe(isExpired)
})
