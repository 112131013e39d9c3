import { expect, test } from 'vitest'
import type { PlacementStatus } from '../../../../src/base/protocol/cluster/operation.ts'
import type { HealthReport } from '../../../../src/base/protocol/health/report.ts'
import {
  countUnderReplicated,
  isPlacementSettled,
  MoveProgress,
  resolveNodeName
} from '../../../../src/cli/cluster/change.ts'
import { clusterMap, nodeRecord } from '../../../support/state/cluster-maps.ts'

const nodes = ['12D3aaXY', '12D3bbXY', 'XY'].map((id) => nodeRecord(id))

test('a node is found by its id or a unique suffix', () => {
  expect(resolveNodeName(nodes, '12D3aaXY')).toBe('12D3aaXY')
  expect(resolveNodeName(nodes, 'bXY')).toBe('12D3bbXY')
  expect(resolveNodeName(nodes, 'XY')).toBe('XY')
})

test('an ambiguous or unknown name is rejected', () => {
  expect(() => resolveNodeName(nodes.slice(0, 2), 'XY')).toThrow(/12D3aaXY and 12D3bbXY/)
  expect(() => resolveNodeName(nodes, 'aa')).toThrow(/"aa"/)
  expect(() => resolveNodeName(nodes, '')).toThrow(/no node/)
})

test('a node is found by its host name or the leading labels of it', () => {
  const on = (id: string, host: string) => nodeRecord(id, { addresses: [`/dns4/${host}/tcp/7101`] })
  const pods = [
    on('AAAA', 'keymesh-1.keymesh-nodes.default.svc'),
    on('BBBB', 'keymesh-10.keymesh-nodes.default.svc'),
    { ...on('CCCC', 'keymesh-2.keymesh-nodes.default.svc'), state: 'removed' as const },
    on('DDDD', 'keymesh-2.keymesh-nodes.default.svc')
  ]
  expect(resolveNodeName(pods, 'keymesh-1')).toBe('AAAA')
  expect(resolveNodeName(pods, 'keymesh-10.keymesh-nodes.default.svc')).toBe('BBBB')
  expect(resolveNodeName(pods, 'keymesh-2')).toBe('DDDD')
  expect(() => resolveNodeName(pods, 'keymesh')).toThrow(/no node/)
  expect(() => resolveNodeName([...pods, on('EEEE', 'keymesh-1')], 'keymesh-1')).toThrow(
    /AAAA and EEEE/
  )
})

function at(moving: number, waiting: number, sentBytes = 0): PlacementStatus {
  const members = [{ replica: 1, node: 'a', voter: true }]
  const group = (_: unknown, i: number) => ({ group: i, members, sentBytes })
  return {
    view: {
      map: clusterMap([nodeRecord('a')], [['a']]),
      leaders: [],
      unreachable: [],
      low: [],
      full: [],
      moving: Array.from({ length: moving }, group),
      waiting
    },
    waiting: Array.from({ length: waiting }, (_, i) => ({ group: 100 + i, nodes: ['a'] })),
    isSettled: moving === 0
  }
}

/** The status while the partitions from `first` to 20 have yet to move, eight at a time. */
function movesFrom(first: number, sentBytes = 0): PlacementStatus {
  const { view, ...rest } = at(21, 0, sentBytes)
  const pending = view.moving.slice(first)
  const waiting = pending.slice(8).map(({ group }) => ({ group, nodes: ['a'] }))
  return { ...rest, view: { ...view, moving: pending.slice(0, 8) }, waiting, isConfirmed: true }
}

test('without sizes, the remaining time is estimated once enough moves have finished', () => {
  const progress = new MoveProgress()
  expect(progress.describe(movesFrom(1, 1_048_576), 1_000)).toBe(
    '8 moving (8.0 MiB copied so far), 12 waiting'
  )
  expect(progress.describe(movesFrom(5), 31_000)).toBe('8 moving, 8 waiting')
  expect(progress.describe(movesFrom(13), 61_000)).toBe('8 moving, 0 waiting, about 30s left')
  expect(progress.describe(movesFrom(13), 71_000)).toBe('8 moving, 0 waiting, about 20s left')
  expect(progress.describe(movesFrom(13), 95_000)).toBe('8 moving, 0 waiting')
  expect(progress.describe(movesFrom(21), 96_000)).toBe('')
})

test('no time is promised while a move is blocked', () => {
  const progress = new MoveProgress()
  progress.describe(movesFrom(1), 1_000)
  progress.describe(movesFrom(5), 31_000)
  const placement = movesFrom(13)
  expect(progress.describe(placement, 61_000)).toContain('left')
  const report = {
    delays: [{ work: 'move', count: 1, cause: 'low-disk' }]
  } as unknown as HealthReport
  const view = { ...placement.view, leaders: ['a'], reports: new Map([['a', report]]) }
  expect(progress.describe({ ...placement, view }, 62_000)).toMatch(
    /^8 moving, 0 waiting; 1 move waits/
  )
})

test.each([1, 2])('the first %i finished moves are no evidence for the others', (first) => {
  const progress = new MoveProgress()
  progress.describe(movesFrom(0), 1_000)
  for (const now of [2_000, 38_000])
    expect(progress.describe(movesFrom(first), now)).not.toContain('left')
})

test('a move that has begun, but that its leader has yet to report, is not finished', () => {
  const progress = new MoveProgress()
  progress.describe(movesFrom(1), 1_000)
  progress.describe(movesFrom(2), 2_000)
  const unreported = { ...movesFrom(2), waiting: [], isConfirmed: false }
  expect(progress.describe(unreported, 12_000)).toBe('8 moving, 0 waiting')
  expect(progress.describe({ ...unreported, isConfirmed: true }, 13_000)).toContain('left')
})

test('placement is settled only when all leaders confirm it and no move waits', () => {
  expect(
    [at(0, 0), at(0, 1), at(1, 0), { ...at(0, 0), isSettled: false }].map(isPlacementSettled)
  ).toEqual([true, false, false, false])
})

test('a partition with fewer voters than configured is under-replicated', () => {
  const placement = at(0, 0)
  const nodes = ['a', 'b', 'c'].map((id) => nodeRecord(id))
  const mapOf = (members: string[]) => clusterMap(nodes, [['a', 'b', 'c'], members])
  const lacking = (members: string[]): number =>
    countUnderReplicated({ ...placement, view: { ...placement.view, map: mapOf(members) } })
  expect([['a'], ['a', 'b'], ['a', 'b', 'c']].map(lacking)).toEqual([1, 1, 0])
})
