import { expect, test } from 'vitest'
import type { Argv } from '../../../src/client/redis/reply.ts'
import { GAP_WAIT_MS } from '../../../src/interfaces/redis/executor/message-order.ts'
import type { SimulatedNode } from '../../../src/testing/simulation/node.ts'
import { longTest } from '../../long-test.ts'
import { startCluster } from '../../support/simulation/cluster.ts'
import type { ClusterOptions } from '../../support/simulation/simulated-cluster.ts'
import { Connection, homeLeader } from './connection.ts'

const SCRIPT =
  "for _, key in ipairs(KEYS) do redis.call('publish', key, redis.call('incr', key)) end"
/** Increments each key, and publishes its value on the channel of the same name. */
const count = (...keys: string[]): Argv => ['eval', SCRIPT, `${keys.length}`, ...keys]
const KEYS = ['n', '{a}', '{b}', '{c}']
const MIXED = [count('n'), count(...KEYS), count('{a}'), count('{c}', '{b}', 'n')]

const counted = (channel: string, length: number): string[] =>
  Array.from({ length }, (_, at) => `${channel} ${at + 1}`)

/** Four nodes. The test's connections avoid the leader of database 0, so that it can fail. */
function start(seed: string, options: Partial<ClusterOptions> = {}) {
  const cluster = startCluster(seed, 4, 0, { partitions: 4, ...options })
  cluster.run(2_500)
  const { leader, others } = homeLeader(cluster)
  const nodes = others as [SimulatedNode, SimulatedNode, SimulatedNode]
  const connect = (at: number) => new Connection(cluster, nodes[at % nodes.length])
  const received = nodes.map((_, at) => connect(at).subscribe())
  connect(0).pipeline(['set placed 1', count()])
  /** Sends the commands through six connections. `fault` happens in the middle. */
  const load = (commands: readonly Argv[], rounds: number, fault = () => {}): void => {
    const replies: unknown[] = []
    for (const [at, { session }] of [0, 1, 2, 3, 4, 5].map(connect).entries()) {
      const send = (round: number): void =>
        session.run(0, commands[(at + round) % commands.length] as Argv, (reply) => {
          replies.push(reply)
          if (round < rounds) send(round + 1)
        })
      send(1)
    }
    while (replies.length < 3 * rounds) cluster.run(0.1)
    fault()
    cluster.runTo(30_000, () => replies.length === 6 * rounds)
    expect(replies).toEqual(Array(6 * rounds).fill(null))
    cluster.run(200)
  }
  const expectInOrder = (keys = KEYS): void => {
    for (const key of keys) {
      const expected = counted(key, Number(connect(0).run(['get', key])))
      for (const messages of received)
        expect(messages.filter((message) => message.startsWith(key))).toEqual(expected)
    }
  }
  return { cluster, leader, nodes, connect, received, load, expectInOrder }
}

test('messages arrive in the order of the commits, within and across partitions', () => {
  const { load, expectInOrder } = start('message order')
  load([count('n')], 4)
  load(MIXED, 4)
  expectInOrder()
})

test('a call across partitions is not overtaken while its messages are delayed', () => {
  const { cluster, nodes, connect, expectInOrder } = start('slow link')
  // A link that the commit itself needs would delay the whole call, so each receiver gets a turn.
  for (const [at, receiver] of nodes.entries()) {
    for (const key of KEYS.slice(1)) {
      cluster.network.clog((nodes.at(at - 1) as SimulatedNode).name, receiver.name, 200)
      connect(at + 2).run(count('n', key))
      connect(at).run(count('n'))
      cluster.run(250)
    }
  }
  expectInOrder()
})

for (const [name, options] of Object.entries<Partial<ClusterOptions>>({
  'in separate logs': {},
  'in a shared log': { logs: 1 },
  'in workers': { limits: { redisInlineUnitsMax: 0 } }
})) {
  longTest(`calls ${name} keep the order when a leader fails`, () => {
    for (const fault of ['kill', 'stop', 'pause'] as const) {
      for (const commands of [[count('n')], MIXED]) {
        const { leader, load, expectInOrder } = start(`${name} ${fault}`, options)
        load(commands, 12, () =>
          fault === 'pause' ? leader.process?.pause(8_000) : leader[fault]()
        )
        expectInOrder()
      }
    }
  })
}

test('a call that gets its reply from the next leader keeps its place', () => {
  const { cluster, leader, nodes, connect, received } = start('lost reply')
  const [first, second] = [connect(0), connect(1)]
  cluster.network.clog(leader.name, nodes[0].name, 60_000)
  const pending = first.send(count('n'))
  cluster.run(50)
  second.run(count('n'))
  const published = second.send('publish n 3')
  leader.kill()
  expect([pending.reply, pending.wait(), published.wait()]).toEqual([undefined, null, 3])
  expect(received).toEqual(Array(3).fill(counted('n', 3)))
})

longTest('transactions, keyspace events and large publications wait for an earlier commit', () => {
  const { cluster, nodes, connect, received } = start('kinds of messages')
  const [first, second] = [connect(0), connect(1)]
  first.start((done) => first.service.setKeyspaceEvents('K$g', done)).wait()
  cluster.network.clog(nodes[0].name, nodes[2].name, 800)
  first.run(['eval', "for i = 1, 9000 do redis.call('publish', 'n', i) end", '0'])
  second.run('set k v')
  first.run('del k')
  expect(second.exec('del k', 'publish last 1')).toEqual([0, 3])
  const events = ['set', 'del'].map((event) => `__keyspace@0__:k ${event}`)
  expect(received[2]?.join()).toBe([...counted('n', 9_000), ...events, 'last 1'].join())
})

longTest('messages that are lost with their node delay the next ones only once', () => {
  const { cluster, leader, nodes, connect, received } = start('lost sender')
  const [lost, other] = [connect(0), connect(1)]
  cluster.network.clog(leader.name, nodes[0].name, 500)
  lost.send(count('n'))
  cluster.run(50)
  nodes[0].kill()
  other.run(count('n'))
  expect(other.run('publish n plain')).toBe(2)
  nodes[0].boot()
  cluster.runTo(20_000, () => cluster.isHealthy)
  const restarted = connect(0).subscribe()
  cluster.run(GAP_WAIT_MS + 1_000)
  other.run(count('n'))
  cluster.run(50)
  expect([received[2], restarted]).toEqual([['n 2', 'n plain', 'n 3'], ['n 3']])
})
