import { expect, test } from 'vitest'
import type { Reply } from '../../../../src/base/protocol/links/request.ts'
import { ModelCluster, NO_FAULTS, NODES } from './model-cluster.ts'
import { groupOf, others, warmCluster } from './warm.ts'

test.each(NODES)('a stale map on %s does not hide the newer map', (behind) => {
  const cluster = warmCluster()
  for (const group of cluster.groups) group.leader = others(behind)[0] as string
  cluster.behind.set(behind, 1)
  cluster.epoch = 2
  for (let call = 2; call < 22; call++) {
    cluster.put(call, 'key', 1_000)
    cluster.run(100)
    expect(cluster.outcome(call)).toMatchObject({ ok: true })
  }
  expect(cluster.router.view?.map.epoch).toBe(2)
  const fetches = cluster.sent.slice(2).filter(({ request }) => request.kind === 'map')
  expect(fetches.length).toBeLessThan(4)
})

test.each(NODES)('the map is fetched first from %s, which reported the new epoch', (newest) => {
  const cluster = warmCluster()
  for (const group of cluster.groups) group.leader = newest
  cluster.put(2, 'key')
  cluster.run(100)
  cluster.epoch = 2
  cluster.onSend = ({ kind }) => {
    if (kind === 'map') cluster.frozen.add(newest)
  }
  const sent = cluster.sent.length
  cluster.put(3, 'key', 5_000)
  cluster.run(3_000)
  const targets = cluster.sent.slice(sent).filter(({ request }) => request.kind === 'map')
  expect(targets[0]?.node).toBe(newest)
  expect(targets[1]?.node).not.toBe(newest)
  expect(cluster.router.view?.map.epoch).toBe(2)
})

test('the router stops fetching an epoch that no reachable node has', () => {
  const cluster = warmCluster()
  const { leader } = groupOf(cluster)
  for (const node of others(leader)) cluster.behind.set(node, 1)
  cluster.epoch = 2
  cluster.put(2, 'key', 1_000)
  cluster.run(5)
  cluster.kill(leader)
  cluster.run(40_000)
  const { wakes } = cluster
  cluster.run(40_000)
  expect(cluster.wakes).toBe(wakes)
  cluster.behind.clear()
  cluster.groups.forEach((group) => {
    group.leader = others(leader)[0] as string
  })
  cluster.put(3, 'key')
  cluster.run(1_000)
  expect(cluster.outcome(3)).toMatchObject({ ok: true })
})

test('the epoch of another cluster causes no map fetch', () => {
  const cluster = warmCluster()
  cluster.faults = { ...NO_FAULTS, loseRequest: 100 }
  cluster.put(2, 'key')
  const { node, request } = cluster.sent.at(-1) as (typeof cluster.sent)[number]
  cluster.faults = NO_FAULTS
  const reply: Reply = {
    id: request.id,
    outcome: 'rejected',
    code: 'wrong_cluster',
    message: '',
    applied: 0,
    leader: others(node)[0] as string,
    epoch: 99,
    waitMs: 0,
    body: new Uint8Array(0)
  }
  cluster.deliver(node, reply)
  cluster.run(1_000)
  expect(cluster.outcome(2)).toMatchObject({ ok: true })
  expect(cluster.sent.filter(({ request }) => request.kind === 'map')).toHaveLength(1)
})

test.each(NODES)('%s, which has not joined yet, is skipped for a node with a map', (unjoined) => {
  const cluster = new ModelCluster('stranger')
  cluster.unjoined.add(unjoined)
  cluster.link(unjoined)
  cluster.start()
  for (const group of cluster.groups) group.leader = others(unjoined)[0] as string
  for (let call = 1; call < 10; call++) {
    cluster.put(call, 'key', 1_000)
    cluster.run(1_000)
    expect(cluster.outcome(call)).toMatchObject({ ok: true })
  }
  // The unjoined node does not delay a later refresh either.
  cluster.epoch = 2
  cluster.put(10, 'key', 1_000)
  cluster.run(1_000)
  expect(cluster.outcome(10)).toMatchObject({ ok: true })
  const targets = cluster.sent.filter(({ request }) => request.kind === 'map')
  const other = targets.findIndex(({ node }) => node !== unjoined)
  // The unjoined node is queried only until the seeds are linked.
  expect(other).toBeLessThan(4)
  expect(targets.slice(other).some(({ node }) => node === unjoined)).toBe(false)
})
