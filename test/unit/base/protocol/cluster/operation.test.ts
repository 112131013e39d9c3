import { expect, test } from 'vitest'
import { Malformed } from '../../../../../src/base/protocol/bytes.ts'
import {
  decodePlacementStatus,
  encodePlacementStatus
} from '../../../../../src/base/protocol/cluster/operation.ts'
import { clusterMap, NOTHING_KNOWN, nodeRecord } from '../../../../support/state/cluster-maps.ts'

const map = clusterMap([nodeRecord('a'), nodeRecord('b')], [['a'], ['b']])
const status = {
  view: { map, leaders: ['a', ''], ...NOTHING_KNOWN, waiting: 2, versions: new Map([['a', 8]]) },
  waiting: [
    { group: 0, nodes: ['b', 'a'] },
    { group: 1, nodes: ['a'] }
  ],
  isSettled: true
}

test('a placement status round-trips', () => {
  expect(decodePlacementStatus(encodePlacementStatus(status))).toEqual(status)
})

test('a truncated status or an unknown node index is rejected', () => {
  const bytes = encodePlacementStatus(status)
  expect(() => decodePlacementStatus(bytes.subarray(0, -1))).toThrow(Malformed)
  const withUnknownNode = { ...status, waiting: [{ group: 0, nodes: ['c'] }] }
  expect(() => decodePlacementStatus(encodePlacementStatus(withUnknownNode))).toThrow(
    /invalid node index/
  )
})
