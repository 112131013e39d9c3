import { expect, test } from 'vitest'
import type { ClusterMap } from '../../../../../src/base/protocol/cluster/map.ts'
import { nodesWithSingleLink } from '../../../../../src/core/mesh/links/single-links.ts'
import { SETTINGS } from '../../../../support/state/cluster-maps.ts'

/** Nodes are letters, and an upper-case one runs on the machine of its lower-case one. */
function find(links: string, reachable: string): string {
  const pairs = links.split(' ')
  const ids = [...new Set(pairs.join(''))]
  const nodes = ids.map((id) => ({ id, machine: id.toLowerCase(), state: 'up' }))
  const map = { nodes, settings: { ...SETTINGS, replicas: 3 } } as unknown as ClusterMap
  const unlinkedOf = (a: string): string[] =>
    ids.filter((b) => !pairs.some((pair) => pair.includes(a) && pair.includes(b)))
  const unlinked = new Map([...reachable].map((id) => [id, unlinkedOf(id)]))
  return [...nodesWithSingleLink(map, unlinked)].sort().join('')
}

test.each([
  ['beside three linked machines', 'ab bc ac ax', 'abcx', 'x'],
  ['not with two links', 'ab bc ac ax bx', 'abcx', ''],
  ['not if all depend on one node', 'ab ac ad ax', 'abcdx', ''],
  ['not in a cluster of three', 'ab ax', 'abx', ''],
  ['whatever the links within machines', 'ab bc ac aA Ab Ac ax Ax aX xX', 'aAbcxX', 'Xx'],
  ['also by a node that reaches only some', 'xa ab ac bd ce de', 'xabc', 'x']
])('a single link is found: %s', (_, links, reachable, expected) => {
  expect(find(links, reachable)).toBe(expected)
})
