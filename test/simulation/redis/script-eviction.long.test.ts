import { expect, test } from 'vitest'
import {
  EVICTED_SCRIPTS,
  UNPINNED_SCRIPTS_MAX
} from '../../../src/interfaces/redis/executor/catalog-store.ts'
import { sha1Hex } from '../../../src/interfaces/redis/scripting/sha1.ts'
import { startCluster } from '../../support/simulation/cluster.ts'
import { Connection, homeLeader, numbered } from './connection.ts'

test('the sources of EVAL are evicted, unless they are loaded or in use', () => {
  const cluster = startCluster('script eviction', 3, 0, { partitions: 1 })
  const redis = new Connection(cluster)
  const senders = Array.from(
    { length: 100 },
    (_, at) => new Connection(cluster, cluster.nodes[at % 3])
  )
  const runBySha = (source: string) => redis.run(['evalsha', sha1Hex(source), '0'])
  const [unused, used, loaded, loadedLater] = ['return 1', 'return 2', 'return 3', 'return 4']
  redis.run(['script', 'load', loaded])
  redis.pipeline([unused, used, loaded, loadedLater].map((source) => ['eval', source, '0']))
  const library = "#!lua name=a\nredis.register_function('f', function() end)"
  expect(redis.exec(['function', 'load', library], ['script', 'load', loadedLater])).toEqual([
    'a',
    sha1Hex(loadedLater)
  ])
  const sources = numbered('return 0 + ', UNPINNED_SCRIPTS_MAX + EVICTED_SCRIPTS)
  while (sources.length > 0) {
    const sent = senders.map((sender) => sender.send(['eval', sources.pop() as string, '0']))
    for (const pending of sent) expect(pending.wait()).toBeTypeOf('number')
    expect(runBySha(used)).toBe(2)
  }
  cluster.run(100)
  expect([unused, loaded, loadedLater, 'return 0 + 0'].map(runBySha)).toEqual([
    expect.stringContaining('NOSCRIPT'),
    3,
    4,
    0
  ])
  expect(homeLeader(cluster).replica.state.keyCount).toBeLessThan(UNPINNED_SCRIPTS_MAX)
  expect([redis.run(['eval', unused, '0']), runBySha(unused)]).toEqual([1, 1])
})
