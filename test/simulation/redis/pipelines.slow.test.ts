import { expect, test } from 'vitest'
import { KeyLayout } from '../../../src/client/redis/key-layout.ts'
import type { SimulatedNode } from '../../../src/testing/simulation/node.ts'
import { startCluster } from '../../support/simulation/cluster.ts'
import type { SimulatedCluster } from '../../support/simulation/simulated-cluster.ts'
import { Connection, numbered, spread } from './connection.ts'

const PARTITIONS = 8
const LAYOUT = new KeyLayout('s'.repeat(16), PARTITIONS)

function leaderOf({ nodes }: SimulatedCluster, key: string): SimulatedNode | undefined {
  return nodes.find(({ server }) => server?.nodeReplicas.get(LAYOUT.groupOf(0, key))?.isLeader)
}

/** Both connections go to the node that leads `near`. Another node, `remote`, leads `far`. */
function start(seed: string) {
  const cluster = startCluster(seed, 3, 0, { partitions: PARTITIONS })
  spread(cluster, 0)
  cluster.run(10_000)
  const keys = numbered('k', 40)
  const near = keys[0] as string
  const node = leaderOf(cluster, near) as SimulatedNode
  const far = keys.find((key) => leaderOf(cluster, key) !== node) as string
  const [writer, reader] = [new Connection(cluster, node), new Connection(cluster, node)]
  writer.pipeline(keys.map((key) => ['set', key, '']))
  const remote = leaderOf(cluster, far) as SimulatedNode
  return { cluster, keys, near, far, node, remote, writer, reader }
}

test('a command in a spread database does not wait for another partition', () => {
  const { cluster, near, far, node, remote, writer, reader } = start('slow partition')
  cluster.network.clog(node.name, remote.name, 400)
  const slow = writer.send(['append', far, 'a'])
  cluster.run(10)
  const later = [writer.send(['append', far, 'b']), writer.send(['append', near, 'c'])]
  cluster.run(100)
  expect([reader.run(['get', near]), slow.reply, later[1]?.reply]).toEqual([
    'c',
    undefined,
    undefined
  ])
  expect([slow, ...later].map((pending) => pending.wait())).toEqual([1, 2, 1])
})

test('a read does not overtake a write that is in flight to its partition', () => {
  const { cluster, near, far, node, remote, writer } = start('read after write')
  cluster.network.clog(node.name, remote.name, 400)
  const write = writer.send(['append', far, 'a'])
  cluster.run(10)
  const reads = [writer.send(['get', near]), writer.send(['get', far])]
  expect([write, ...reads].map((pending) => pending.wait())).toEqual([1, '', 'a'])
})

test('a transaction waits for the commands before it, and holds back those after it', () => {
  const { cluster, near, far, node, remote, writer, reader } = start('barrier')
  cluster.network.clog(node.name, remote.name, 400)
  writer.send(['append', far, 'a'])
  cluster.run(10)
  writer.start((done) => writer.session.exec(0, [['append', near, 'b']], done))
  const last = writer.send(['append', near, 'c'])
  cluster.run(100)
  expect(reader.run(['get', near])).toBe('')
  expect([last.wait(), reader.run(['get', near])]).toEqual([2, 'bc'])
})

test.each([1, 2, 3])('commands for one key keep their order when a leader dies (%i)', (seed) => {
  const { cluster, keys, remote, writer } = start(`order ${seed}`)
  const rounds = 12
  const sent = Array.from({ length: rounds * keys.length }, (_, i) => {
    if (i === 100 * seed) remote.kill()
    cluster.run(i % 7)
    // Each key gets three commands in a row, so that one is in flight when the next arrives.
    const key = keys[Math.floor(i / 3) % keys.length] as string
    return { key, pending: writer.send(['append', key, 'x']) }
  })
  const lengths = sent.map(({ key, pending }) => ({ key, length: pending.wait() }))
  for (const key of keys) {
    const ofKey = lengths.filter((each) => each.key === key).map(({ length }) => length)
    expect(ofKey, key).toEqual(Array.from({ length: rounds }, (_, i) => i + 1))
  }
})

test('a command does not overtake an earlier one for the empty key', () => {
  const { keys, writer } = start('empty key')
  const groups = [LAYOUT.groupOf(0, ''), LAYOUT.homeGroup(0)]
  const other = keys.find((key) => !groups.includes(LAYOUT.groupOf(0, key))) as string
  const mset = (value: string) => ['mset', '', value, other, 'x']
  expect(writer.pipeline([mset('new'), ['get', '']])).toEqual(['OK', 'new'])
  writer.pipeline([mset('first'), ['set', '', 'second']])
  expect(writer.run(['get', ''])).toBe('second')
})
