import { describe, expect, test } from 'vitest'
import type { NodeId } from '../../../../../src/base/protocol/ids.ts'
import type { ClusterHealth } from '../../../../../src/core/placement/cluster-health.ts'
import { logsOf } from '../../../../../src/core/placement/logs.ts'
import { Substitutes } from '../../../../../src/core/placement/moves/substitutes.ts'
import { PlacementDriver } from '../../../../../src/core/placement/placement-driver.ts'
import { spareNodes } from '../../../../../src/core/placement/target.ts'
import { legalReceivers } from '../../../../support/simulation/receivers.ts'
import { nodeRecord } from '../../../../support/state/cluster-maps.ts'
import { DrivenMap, nodesOf } from '../driven-map.ts'

// Goal: a node that is low on disk space or unreachable holds up no move that another could take.

describe.each(['hasDiskSpace', 'isWorking'])('if a node fails %s', (check) => {
  const failing = ({ dead }: DrivenMap, node: NodeId): Partial<ClusterHealth> => ({
    [check]: (other: NodeId) => other !== node && !dead.has(other)
  })

  test.each([
    ['sets', 5],
    ['sets', 6],
    ['partitions', 5],
    ['partitions', 6]
  ] as const)('a lost node is replaced, with %s on %i nodes', (placement, count) => {
    for (const { id } of nodesOf(count).slice(1)) {
      const cluster = new DrivenMap(nodesOf(count), { placement, partitions: 16 }).lose('n0')
      const before = cluster.layout
      cluster.settle(failing(cluster, id))
      expect(cluster.loadOf('n0')).toBe(0)
      const gained = cluster.layout.filter(
        (nodes, p) => nodes.includes(id) && !before[p]?.includes(id)
      )
      expect(gained).toEqual([])
      cluster.settle()
      expect(cluster.map.destinations).toBeUndefined()
    }
  })

  test.each([0, 1])('the spare other than number %i is used, and keeps the data', (number) => {
    const cluster = new DrivenMap(nodesOf(5), { spares: true, partitions: 8 })
    const unusable = [...spareNodes(cluster.map)][number] as NodeId
    cluster.apply({ type: 'drain', node: cluster.layout[0]?.[0] as NodeId })
    // The destinations are recorded before the spare fails.
    cluster.step()
    expect(cluster.settle(failing(cluster, unusable))).toBe(8)
    expect(cluster.settle()).toBe(0)
    expect([...spareNodes(cluster.map)]).toEqual([unusable])
  })

  test('no zone gets a second replica', () => {
    const cluster = new DrivenMap(
      nodesOf(6, (i) => ({ zone: `z${i % 3}` })),
      { partitions: 8 }
    )
    cluster.lose('n0').settle(failing(cluster, 'n3'))
    expect(cluster.loadOf('n0') + cluster.loadOf('n3')).toBe(8)
  })

  test.each([
    ['two zones', (i: number) => ({ zone: `z${i % 2}` })],
    ['three zones', (i: number) => ({ zone: `z${i % 3}` })],
    ['three machines', (i: number) => ({ machine: `n${i % 3}` })],
    ['zones and machines', (i: number) => ({ zone: `z${(i % 4) % 3}`, machine: `n${i % 4}` })]
  ])('a drain leaves only what no other node may take, with %s', (_, domainsOf) => {
    for (const { id } of nodesOf(6).slice(1)) {
      const cluster = new DrivenMap(nodesOf(6, domainsOf), { partitions: 8 })
      cluster.apply({ type: 'drain', node: 'n0' }).settle(failing(cluster, id))
      for (const nodes of cluster.layout.filter((one) => one.includes('n0'))) {
        const staying = nodes.filter((node) => node !== 'n0')
        expect(legalReceivers(cluster.map, staying)).toEqual([id])
      }
    }
  })

  test.each(['sets', 'partitions'] as const)(
    'a drain that waits for it holds up no repair, with %s',
    (placement) => {
      for (const lost of ['n1', 'n4']) {
        const nodes = nodesOf(6, (i) => ({ zone: `z${i % 3}` }))
        const cluster = new DrivenMap(nodes, { placement, partitions: 8 })
        cluster.apply({ type: 'drain', node: 'n0' }).lose(lost).settle(failing(cluster, 'n3'))
        expect([cluster.loadOf(lost), cluster.loadOf('n0') + cluster.loadOf('n3')]).toEqual([0, 8])
      }
    }
  )

  test('its share is reported as waiting, and holds up no change of logs or leaders', () => {
    const nodes = nodesOf(3, (i) => ({ zone: `z${i}` }))
    const cluster = new DrivenMap(nodes, { partitions: 8 }).join(nodeRecord('new', { zone: 'z0' }))
    const driver = new PlacementDriver()
    for (const [logs, leader] of [
      [4, 1],
      [1, 2]
    ] as const) {
      cluster.apply({ type: 'set', settings: { logs, leaderZones: [`z${leader}`] } })
      cluster.settle(failing(cluster, 'new'))
      expect([logsOf(cluster.map).length, ...cluster.leaders]).toEqual([logs, `n${leader}`])
    }
    cluster.step(failing(cluster, 'new'), driver)
    expect(driver.pendingMoves(cluster.map)).toHaveLength(4)
  })

  test('its share is not copied between the others', () => {
    const cluster = new DrivenMap(nodesOf(5), { placement: 'partitions', partitions: 16 })
    expect(cluster.join(nodeRecord('new')).settle(failing(cluster, 'new'))).toBe(0)
  })
})

test('a removal ends although only a low node can join the system group', () => {
  const cluster = new DrivenMap(nodesOf(6), { partitions: 8 })
  const voters = cluster.map.placements[0]?.members.map(({ node }) => node) ?? []
  cluster.apply({ type: 'remove', node: voters[0] as NodeId })
  cluster.settle({ hasDiskSpace: (node) => voters.includes(node) })
  expect(cluster.map.nodes.find(({ id }) => id === voters[0])?.state).toBe('removed')
})

test.each([0, 1])('a low node joins the system group in place of dead node number %i', (number) => {
  const cluster = new DrivenMap(nodesOf(7), { partitions: 1 })
  const voters = () => cluster.map.placements[0]?.members.map(({ node }) => node) ?? []
  const free = nodesOf(7).flatMap(({ id }) => (voters().includes(id) ? [] : id))
  const low = free[1 - number]
  cluster.dead.add(free[number] as NodeId)
  cluster.apply({ type: 'drain', node: voters()[0] as NodeId })
  cluster.settle({ hasDiskSpace: (node) => node !== low })
  expect(voters()).toContain(low)
})

/** The only partition is still being copied from `voters`, and the disk of `low` has run low. */
const stalled = (voters: readonly NodeId[], low: NodeId | undefined): Partial<ClusterHealth> => ({
  isSettled: (group) => group !== 1,
  isMoving: (group) => group === 1,
  votersInMove: (group) => (group === 1 ? voters : undefined),
  hasDiskSpace: (node) => node !== low
})

test('a move tries each node once, if one after another runs out of space', () => {
  const cluster = new DrivenMap(nodesOf(7), { partitions: 1 })
  const [voters = []] = cluster.layout
  cluster.lose(voters[0] as NodeId).settle()
  const learner = () => cluster.layout[0]?.find((node) => !voters.includes(node))
  const driver = new PlacementDriver()
  const tried = new Set([learner()])
  for (let i = 0; i < 3; i++) {
    // Each copy takes longer than a node that it has filled is avoided.
    cluster.settle({ ...stalled(voters, learner()), now: i * 3_600_000 }, driver)
    tried.add(learner())
  }
  expect(tried.size).toBe(4)
})

test('a stalled move that nothing needs is taken back', () => {
  const cluster = new DrivenMap(nodesOf(5), { partitions: 1 })
  const [[low = '', ...staying] = []] = cluster.layout
  const [old = ''] = nodesOf(5).flatMap(({ id }) => (cluster.loadOf(id) === 0 ? id : []))
  cluster.settle(stalled([old, ...staying], low))
  expect([cluster.loadOf(old), cluster.loadOf(low)]).toEqual([1, 0])
})

test('a node that a copy has filled is avoided for 30 s, and twice as long the next time', () => {
  const cluster = new DrivenMap(nodesOf(4), { partitions: 1 })
  const [[small = '', ...voters] = []] = cluster.layout
  const substitutes = new Substitutes()
  const isAvoidedAt = (now: number, overrides: Partial<ClusterHealth> = {}): boolean => {
    substitutes.observe(cluster.health({ now, ...overrides }), () => false)
    return substitutes.unusable.has(small)
  }
  isAvoidedAt(0, stalled(voters, small))
  expect([isAvoidedAt(29_000), isAvoidedAt(30_000)]).toEqual([true, false])
  isAvoidedAt(40_000, stalled(voters, small))
  expect([isAvoidedAt(99_000), isAvoidedAt(100_000)]).toEqual([true, false])
})
