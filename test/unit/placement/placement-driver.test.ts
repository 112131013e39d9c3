import { expect, test } from 'vitest'
import { Steward } from '../../../src/placement/placement-driver.ts'
import { clusterMap, nodeRecord, SETTINGS } from '../state/cluster-maps.ts'

test('no partition begins to move to a node that is silent', () => {
  const nodes = ['a', 'b', 'c', 'd'].map((id) => nodeRecord(id))
  const all = ['a', 'b', 'c']
  const map = clusterMap(nodes, [all, all, all, all, all, all, all, all, all])
  const decided = (silent: string): string => {
    const change = new Steward().decide({
      map,
      now: 0,
      isLinked: (node) => node !== silent,
      isSettled: () => true,
      isDamaged: () => false,
      hasRoom: () => true
    })
    return JSON.stringify(change ?? {})
  }
  expect(decided('')).toContain('"d"')
  expect(decided('d')).not.toContain('"d"')
})

test('moves are as many as may be at once, whoever stays and has a low disk', () => {
  const nodes = ['a', 'b', 'c', 'd'].map((id) => nodeRecord(id))
  const all = ['a', 'b', 'c']
  const first = Array.from({ length: 33 }, () => all)
  const steward = new Steward()
  const begun = new Set<number>()
  const decide = (placements: readonly (readonly string[])[], low: string): number => {
    const change = steward.decide({
      map: clusterMap(nodes, placements, { settings: { ...SETTINGS, partitions: 32 } }),
      now: 0,
      isLinked: () => true,
      isSettled: (group) => !begun.has(group),
      isDamaged: () => false,
      hasRoom: (node) => node !== low
    })
    if (change?.type !== 'place') return 0
    for (const { group, nodes: wanted } of change.wanted) {
      begun.add(group)
      placed[group] = wanted
    }
    return change.wanted.length
  }
  const placed: (readonly string[])[] = [...first]
  expect(decide(placed, 'b')).toBe(SETTINGS.movesMax)
  expect(decide(placed, 'b')).toBe(0)
})
