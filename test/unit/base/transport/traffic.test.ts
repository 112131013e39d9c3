import { expect, test } from 'vitest'
import { TrafficStats } from '../../../../src/base/transport/traffic.ts'

test('the traffic with a node outlives its links', () => {
  const stats = new TrafficStats()
  stats.countersFor('a', 'node').framesOut++
  stats.countersFor('a', 'node').framesOut++
  expect(stats.snapshot([{ peer: 'a', role: 'node', queuedBytes: 7 }])).toMatchObject([
    { peer: 'a', framesOut: 2, links: 1, queuedBytes: 7 }
  ])
  expect(stats.snapshot([])).toMatchObject([{ peer: 'a', framesOut: 2, links: 0, queuedBytes: 0 }])
})

test('the traffic of all clients is added up', () => {
  const stats = new TrafficStats()
  stats.countersFor('x', 'client').bytesIn += 5
  stats.countersFor('y', 'client').bytesIn += 6
  const openLinks = [
    { peer: 'x', role: 'client', queuedBytes: 1 },
    { peer: 'y', role: 'client', queuedBytes: 2 }
  ] as const
  expect(stats.snapshot(openLinks)).toMatchObject([
    { peer: '', bytesIn: 11, links: 2, queuedBytes: 3 }
  ])
})

test('memory use is bounded however many peer ids connect', () => {
  const stats = new TrafficStats()
  for (let i = 0; i < 5_000; i++) stats.countersFor(`node ${i}`, 'node').framesIn++
  const snapshot = stats.snapshot([])
  expect(snapshot.length).toBeLessThan(1_100)
  expect(snapshot.reduce((sum, { framesIn }) => sum + framesIn, 0)).toBe(5_000)
})
