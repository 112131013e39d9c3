import { expect, test } from 'vitest'
import type {
  OperatorChange,
  PlacementStatus
} from '../../../../src/base/protocol/cluster/operation.ts'
import type { ClusterView } from '../../../../src/base/protocol/cluster/view.ts'
import { planResult } from '../../../../src/cli/cluster/plan.ts'
import { parseSetting } from '../../../../src/cli/cluster/set.ts'
import { computePlan } from '../../../../src/core/placement/status/preview.ts'
import { SETTINGS_BODY } from '../../../../src/interfaces/http/api/cluster.ts'
import {
  clusterMap,
  NOTHING_KNOWN,
  nodeRecord,
  SETTINGS
} from '../../../support/state/cluster-maps.ts'
import { DrivenMap, nodesOf } from '../../core/placement/driven-map.ts'

const NODES = ['a', 'b', 'c', 'd']

/** Two partitions on the first three of four nodes. */
function placement(
  more: Partial<ClusterView> = {},
  waiting: PlacementStatus['waiting'] = []
): PlacementStatus {
  const placed = [
    ['a', 'b', 'c'],
    ['a', 'b', 'c'],
    ['b', 'c', 'a']
  ]
  const map = clusterMap(
    NODES.map((id) => nodeRecord(id)),
    placed,
    { settings: { ...SETTINGS, logs: 2 } }
  )
  return { view: { map, leaders: [], ...NOTHING_KNOWN, ...more }, waiting, isSettled: true }
}

const replicaCounts = (at: PlacementStatus, changes: readonly OperatorChange[] = []): unknown => {
  const plan = computePlan(at, changes)
  if ('code' in plan) return plan.code
  return plan.nodes.map(({ id, now, later }) => `${id} ${now} ${later}`)
}

test('without changes, the plan lists the running and waiting moves', () => {
  expect(replicaCounts(placement())).toEqual(['a 2 2', 'b 2 2', 'c 2 2', 'd 0 0'])
  const waiting = [{ group: 2, nodes: ['b', 'c', 'd'] }]
  expect(replicaCounts(placement({}, waiting))).toEqual(['a 2 1', 'b 2 2', 'c 2 2', 'd 0 1'])
  const members = ['d', 'b', 'c'].map((node, i) => ({ replica: 20 + i, node, voter: true }))
  const moving = [{ group: 1, members, sentBytes: 0 }]
  const plan = computePlan(placement({ moving }, waiting), [])
  expect(plan).toMatchObject({
    moves: [
      { partition: 0, from: ['d', 'b', 'c'], to: ['a', 'b', 'c'] },
      { partition: 1, from: ['b', 'c', 'a'], to: ['b', 'c', 'd'] }
    ]
  })
})

test('with changes, the plan lists their moves or why they would be rejected', () => {
  expect(replicaCounts(placement(), [{ type: 'remove', node: 'a' }])).toEqual([
    'a 2 0',
    'b 2 2',
    'c 2 2',
    'd 0 2'
  ])
  const two: OperatorChange[] = [
    { type: 'drain', node: 'a' },
    { type: 'drain', node: 'b' }
  ]
  expect(replicaCounts(placement(), two)).toBe('too_few_nodes')
  const fewer = { type: 'set', settings: { replicas: 2 } } as const
  expect(replicaCounts(placement(), [fewer, ...two])).toEqual(['a 2 0', 'b 2 0', 'c 2 2', 'd 0 2'])
})

test('the table counts the copies that have to be made', () => {
  const at = placement()
  const plan = computePlan(at, [{ type: 'remove', node: 'a' }])
  if ('code' in plan) throw new Error(plan.message)
  expect(`\n${planResult(plan, at.view.map).plain()}\n`).toBe(`
2 of 2 partitions would move, in up to 8 logs at a time; replicas to copy: 2
logs: 2 now, 2 later
transactions on two random keys that cross logs: 50% now, 50% later
NODE  REPLICAS  LATER
a            2      0
b            2      2
c            2      2
d            0      2
`)
})

test('the preview of a regrouping has the copies and the logs that it then leads to', () => {
  const cluster = new DrivenMap(nodesOf(6), { placement: 'partitions' })
  const { map, sets } = cluster
  const change = { type: 'set', settings: parseSetting('placement', 'sets') } as const
  const plan = computePlan(placement({ map }), [change])
  if ('code' in plan) throw new Error(plan.message)
  const copies = cluster.apply(change).settle()
  expect(planResult(plan, map).plain()).toContain(`copy: ${copies}\nlogs: ${sets} now, 2 later\n`)
})

test('the plan shows a pending merge', () => {
  const at = placement({ map: { ...placement().view.map, settings: SETTINGS } })
  const plan = computePlan(at, [])
  if ('code' in plan) throw new Error(plan.message)
  const result = planResult(plan, at.view.map)
  expect(result.plain()).toMatch(/^no partitions would move\nlogs are being split or merged\n/)
  expect(result.json()).toMatchObject({ logsChanging: true })
})

test.each([0, 5_000])('the refusal of %i logs names the true maximum', (logs) => {
  const range = 'from 1 to the number of partitions'
  expect.soft(() => parseSetting('logs', String(logs))).toThrow(range)
  expect.soft(SETTINGS_BODY.schema.properties.logs.title).toContain(range)
  expect(computePlan(placement(), [{ type: 'set', settings: { logs } }])).toMatchObject({
    message: expect.stringContaining('from 1 to 2, the number of partitions')
  })
})

test('a replica that is still being copied counts as a copy', () => {
  const members = NODES.map((node, i) => ({ replica: 20 + i, node, voter: node !== 'a' }))
  const at = placement({ moving: [{ group: 1, members, sentBytes: 0 }] })
  const plan = computePlan(at, [])
  if ('code' in plan) throw new Error(plan.message)
  expect(planResult(plan, at.view.map).plain()).toContain('replicas to copy: 1\n')
})
