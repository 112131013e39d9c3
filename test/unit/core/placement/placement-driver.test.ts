import { expect, test } from 'vitest'
import { PlacementDriver } from '../../../../src/core/placement/placement-driver.ts'
import { clusterMap, nodeRecord, SETTINGS } from '../../../support/state/cluster-maps.ts'

test('no move to an unreachable node starts', () => {
  const nodes = ['a', 'b', 'c', 'd'].map((id) => nodeRecord(id))
  const all = ['a', 'b', 'c']
  const map = clusterMap(nodes, [all, all, all, all, all, all, all, all, all])
  const decided = (silent: string): string => {
    const change = new PlacementDriver().decide({
      map,
      now: 0,
      isWorking: (node) => node !== silent,
      isSettled: () => true,
      isMoving: () => false,
      votersInMove: () => undefined,
      isDamaged: () => false,
      isLastRelay: () => false,
      roomBytesOf: () => 0,
      footprintOf: () => undefined,
      isTooSlowToMerge: () => false,
      hasDiskSpace: () => true
    })
    return JSON.stringify(change ?? {})
  }
  expect(decided('')).toContain('"d"')
  expect(decided('d')).not.toContain('"d"')
})

test('movesMax holds even if an existing member is low on disk space', () => {
  const nodes = ['a', 'b', 'c', 'd'].map((id) => nodeRecord(id))
  const all = ['a', 'b', 'c']
  const first = Array.from({ length: 33 }, () => all)
  const driver = new PlacementDriver()
  const begun = new Set<number>()
  const decide = (placements: readonly (readonly string[])[], low: string): number => {
    const change = driver.decide({
      map: clusterMap(nodes, placements, { settings: { ...SETTINGS, partitions: 32 } }),
      now: 0,
      isWorking: () => true,
      isSettled: (group) => !begun.has(group),
      isMoving: () => false,
      votersInMove: () => undefined,
      isDamaged: () => false,
      isLastRelay: () => false,
      roomBytesOf: () => 0,
      footprintOf: () => undefined,
      isTooSlowToMerge: () => false,
      hasDiskSpace: (node) => node !== low
    })
    if (change?.type !== 'place') return 0
    for (const { group, nodes: desired } of change.targets) {
      begun.add(group)
      placed[group] = desired
    }
    return change.targets.length
  }
  const placed: (readonly string[])[] = [...first]
  expect(decide(placed, 'b')).toBe(SETTINGS.movesMax)
  expect(decide(placed, 'b')).toBe(0)
})

test.each([
  ['a', 'mark-down'],
  ['c', undefined]
])('the replicas of %s are replaced only if they stay on separate machines', (dead, type) => {
  const all = ['a', 'b', 'c']
  const nodes = [...all.map((id) => nodeRecord(id)), nodeRecord('A', { machine: 'a' })]
  const map = clusterMap(nodes, [all, all])
  const isWorking = (node: string): boolean => node !== dead
  const driver = new PlacementDriver()
  driver.observeNodes({ map, now: 0, isWorking })
  const health = {
    isSettled: () => undefined,
    isMoving: () => false,
    votersInMove: () => undefined,
    isDamaged: () => false,
    isLastRelay: () => false,
    roomBytesOf: () => 0,
    footprintOf: () => undefined,
    isTooSlowToMerge: () => false,
    hasDiskSpace: () => true
  }
  const now = map.settings.replaceAfterMs
  expect(driver.decide({ ...health, map, now, isWorking })?.type).toBe(type)
})

test('a merge waits until a node that has returned has had time to catch up', () => {
  const all = ['a', 'b', 'c']
  const nodes = all.map((id) => nodeRecord(id))
  const map = clusterMap(nodes, [all, all, all], { clusterVersion: 3 })
  const driver = new PlacementDriver()
  const health = {
    map,
    isSettled: () => true,
    isMoving: () => false,
    votersInMove: () => undefined,
    isDamaged: () => false,
    isLastRelay: () => false,
    roomBytesOf: () => 0,
    footprintOf: () => undefined,
    isTooSlowToMerge: () => false,
    hasDiskSpace: () => true
  }
  let now = 0
  for (; now < 30_000; now += 500) {
    const isWorking = (node: string): boolean => node !== 'c' || now > 10_000
    driver.observeNodes({ map, now, isWorking })
    if (driver.decide({ ...health, now, isWorking })?.type === 'begin-log-changes') break
  }
  expect(now).toBe(15_000)
})
