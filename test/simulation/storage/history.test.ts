import { expect, test } from 'vitest'
import {
  type ClusterMap,
  decodeClusterMap,
  encodeClusterMap
} from '../../../src/base/protocol/cluster/map.ts'
import { ONE_NODE } from '../../support/simulation/program.ts'
import { serverOf } from '../logs/fixture.ts'
import { HOUR_MS, historiesOn, historyBytesOn, setSettings } from './history-fixture.ts'
import { Fixture, HOST, KEYS } from './repair-fixture.ts'

test('all partitions follow the setting when its change returns', () => {
  const fixture = new Fixture(ONE_NODE)
  for (const historyMs of [HOUR_MS, 0, HOUR_MS]) {
    setSettings(fixture, { historyMs })
    for (const history of historiesOn(fixture.leader))
      expect(history).toMatchObject({ isRecording: historyMs > 0, bytes: 0 })
    fixture.write(KEYS.slice(0, 4), 'second')
  }
  const map = serverOf(fixture.leader).membership.map as ClusterMap
  expect(decodeClusterMap(encodeClusterMap(map)).history).toEqual({
    version: 3,
    since: 3,
    lastOff: 2
  })
})

test('old changes are trimmed, even in the open block, and then the log stands still', () => {
  const { cluster, leader } = new Fixture({ ...ONE_NODE, history: { historyMs: 5_000 } })
  const applied = () => serverOf(leader).nodeReplicas.getLog(HOST)?.states.applied
  const bytes = historyBytesOn(leader)
  cluster.run(2_000)
  expect([bytes > 0, historyBytesOn(leader)]).toEqual([true, bytes])
  cluster.run(2_000)
  expect(historyBytesOn(leader)).toBe(0)
  const idleAt = applied()
  cluster.run(12_000)
  expect(applied()).toEqual(idleAt)
})

test('changes are kept for their age while the stamps are years ahead', () => {
  const fixture = new Fixture({ ...ONE_NODE, history: { historyMs: 4_000 } })
  const { cluster, leader } = fixture
  const { stamps } = serverOf(leader).nodeReplicas
  stamps.observe(2 * stamps.highest)
  fixture.write(KEYS.slice(0, 4), 'second')
  expect(historyBytesOn(leader)).toBeGreaterThan(0)
  cluster.run(3_000)
  expect(historyBytesOn(leader)).toBe(0)
})
