import { expect, test } from 'vitest'
import { OutputBudget } from '../../../src/base/platform/output-budget.ts'
import { TurnAllowance } from '../../../src/base/platform/turn-allowance.ts'
import { utf8 } from '../../../src/base/protocol/bytes.ts'
import type { CallOutcome } from '../../../src/client/routing/calls/types.ts'
import {
  CLOSED_SOCKET,
  ConnectionOutput
} from '../../../src/interfaces/redis/server/connection-output.ts'
import { encodeReply } from '../../../src/interfaces/redis/server/reply-encoder.ts'
import { startCluster } from '../../support/simulation/cluster.ts'
import type { SimulatedCluster } from '../../support/simulation/simulated-cluster.ts'
import { Connection, numbered, type Pending, spread } from './connection.ts'

const MIB = 1024 * 1024
const VALUE_BYTES = 60_000
const BUDGET_BYTES = 5 * VALUE_BYTES

/** Submits all commands at once, and sends the replies to a socket that `read` empties. */
function submit(cluster: SimulatedCluster, budget: OutputBudget, commands: readonly string[][]) {
  const { session } = new Connection(cluster)
  const { timers } = cluster.sim.spawn('socket')
  let unsent = 0
  const socket = {
    ...CLOSED_SOCKET,
    unsentBytes: () => unsent,
    progress: () => (unsent === 0 ? undefined : 0),
    write: (text: string) => {
      unsent += text.length
    }
  }
  const deps = { output: budget, timers, allowance: new TurnAllowance(timers, 1) }
  const output = new ConnectionOutput(deps, socket, {
    onReady: () => session.resume(),
    onStalled: () => {}
  })
  session.flow = output
  /** The size of each value or array of values, or the integer. */
  const sizes: unknown[] = []
  for (const argv of commands) {
    session.run(0, argv, (reply) => {
      sizes.push(typeof reply === 'number' ? reply : [reply].flat().join('').length)
      output.appendReply(encodeReply(reply, false))
      output.flush()
    })
  }
  const read = (): void => {
    unsent = 0
    output.flush()
    session.resume()
  }
  return { sizes, read }
}

test.each(['single', 'spread'])('reads that wait for the budget keep their order: %s', (layout) => {
  const cluster = startCluster(`flow ${layout}`, 3, 0, { partitions: 4 })
  if (layout === 'spread') spread(cluster, 0)
  const { clock, timers } = cluster.sim.spawn('budget')
  const budget = new OutputBudget(BUDGET_BYTES, clock, timers)
  const clients = ['a', 'b']
    .map((name) => {
      const keys = numbered(name, 4)
      new Connection(cluster).pipeline(keys.map((key) => ['set', key, 'x'.repeat(VALUE_BYTES)]))
      const gets = keys.map((key) => ['get', key])
      const round = [
        ...gets,
        ...gets,
        ['mget', ...keys],
        ...keys.map((key) => ['append', key, 'x'])
      ]
      return () => submit(cluster, budget, [...round, ...round])
    })
    .map((start) => start())
  const expected = [VALUE_BYTES, VALUE_BYTES + 1].flatMap((size) => [
    ...Array(8).fill(size),
    4 * size,
    ...Array(4).fill(size + 1)
  ])
  cluster.run(1_000)
  for (const { sizes } of clients)
    expect(sizes.length, 'nobody reads').toBeLessThan(expected.length)
  for (let i = 0; i < 200 && clients.some(({ sizes }) => sizes.length < expected.length); i++) {
    for (const { read } of clients) read()
    cluster.run(20)
  }
  for (const { sizes, read } of clients) {
    expect(sizes).toEqual(expected)
    read()
  }
  expect(budget.waits).toBeGreaterThan(0)
  expect(budget.usedBytes).toBe(0)
})

test.each(['single', 'spread'])('writes with large replies wait, and run once: %s', (layout) => {
  const cluster = startCluster(`writes ${layout}`, 1, 0, { partitions: 4, replicas: 1 })
  if (layout === 'spread') spread(cluster, 0)
  const { clock, timers } = cluster.sim.spawn('budget')
  const budget = new OutputBudget(MIB, clock, timers)
  const keys = numbered('key', 20)
  new Connection(cluster).pipeline(keys.map((key) => ['set', key, 'x'.repeat(200_000)]))
  const clients = keys.map((key) =>
    submit(cluster, budget, [
      ['getset', key, 'new'],
      ['getdel', key]
    ])
  )
  cluster.run(1_000)
  expect(budget.usedBytes).toBeLessThan(2.5 * MIB)
  expect(new Connection(cluster).run('incr small')).toBe(1)
  for (let i = 0; i < 200 && clients.some(({ sizes }) => sizes.length < 2); i++) {
    for (const { read } of clients) read()
    cluster.run(20)
  }
  for (const { sizes, read } of clients) {
    expect(sizes).toEqual([200_000, 3])
    read()
  }
  expect(budget.usedBytes).toBe(0)
})

test('a stored reply of several MiB does not keep concurrent writes out', () => {
  const cluster = startCluster('stored replies', 3, 0, { partitions: 1 })
  const [large, small] = [new Connection(cluster), new Connection(cluster)]
  large.run(['set', 'large', 'x'.repeat(MIB)])
  const commands = [['incr', 'n'], ...Array(5).fill(['get', 'large'])]
  const pending = large.start((done) => large.session.exec(0, commands, done))
  const writes: Pending[] = []
  const puts: CallOutcome[] = []
  const operation = { type: 'put', key: utf8('plain'), value: utf8('x') } as const
  while (pending.reply === undefined) {
    writes.push(small.send('incr small'))
    const put = { kind: 'mutate', operation } as const
    cluster.nodes[0]?.server?.call(put, { timeoutMs: 5_000 }, (outcome) => puts.push(outcome))
    cluster.run(1)
  }
  expect(writes.map((write) => write.wait())).toEqual(writes.map((_, at) => at + 1))
  cluster.runTo(6_000, () => puts.length === writes.length)
  expect(puts.map(({ ok }) => ok)).toEqual(writes.map(() => true))
  expect(small.run('get n')).toBe('1')
})

test.each(['single', 'spread'])('a reply above the limit is refused: %s', (layout) => {
  const limits = { redisReplyBytesMax: 10 * MIB }
  const cluster = startCluster(`limit ${layout}`, 1, 0, { partitions: 4, replicas: 1, limits })
  if (layout === 'spread') spread(cluster, 0)
  const redis = new Connection(cluster)
  redis.run(['set', 'a', 'x'.repeat(MIB)])
  const gets = Array(11).fill('get a')
  const replies = [redis.run(`mget b${' a'.repeat(11)}`), redis.exec('incr b', ...gets)]
  for (const reply of replies)
    expect(JSON.stringify(reply).slice(0, 200)).toContain(
      '10485760 bytes, the maximum on this node'
    )
  expect(redis.run('get b')).toBeNull()
})
