import { expect, test } from 'vitest'
import { startCluster } from '../harness/cluster.ts'
import { Connection } from './connection.ts'

test('a command that would read gigabytes is refused and changes nothing', () => {
  const cluster = startCluster('redis work limit', 1, 0, { partitions: 1 })
  const connection = new Connection(cluster, cluster.nodes[0])
  connection.run('setrange sparse 16000000 x')
  connection.run('set target kept')
  const reply = connection.run(`bitop or target${' sparse'.repeat(1000)}`)
  expect(JSON.stringify(reply)).toContain('too much data at once')
  expect(connection.run('get target')).toBe('kept')
})
