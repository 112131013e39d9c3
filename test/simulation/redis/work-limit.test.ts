import { expect, test } from 'vitest'
import { startCluster } from '../harness/cluster.ts'
import { Connection, numbered } from './connection.ts'

test('a command that would read gigabytes is refused and changes nothing', () => {
  const cluster = startCluster('redis work limit', 1, 0, { partitions: 1 })
  const connection = new Connection(cluster, cluster.nodes[0])
  connection.run('setrange sparse 16000000 x')
  connection.run('set target kept')
  const reply = connection.run(`bitop or target${' sparse'.repeat(1000)}`)
  expect(JSON.stringify(reply)).toContain('too much data at once')
  expect(connection.run('get target')).toBe('kept')
})

test('a transaction that lists the keys thousands of times is refused', () => {
  const cluster = startCluster('redis listing limit', 1, 0, { partitions: 1 })
  const connection = new Connection(cluster, cluster.nodes[0])
  connection.run(['mset', ...numbered('k', 2_000).flatMap((key) => [key, ''])])
  expect(connection.exec('dbsize', 'dbsize')).toEqual([2_000, 2_000])
  const reply = connection.exec(...Array<string>(3_000).fill('dbsize'))
  expect(JSON.stringify(reply).slice(0, 200)).toContain('too much data at once')
})
