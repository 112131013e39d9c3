import { beforeAll, expect, test } from 'vitest'
import { startCluster } from '../../support/simulation/cluster.ts'
import type { SimulatedCluster } from '../../support/simulation/simulated-cluster.ts'
import { Connection, numbered, spread } from './connection.ts'

// Calls that share a batch, or that are evaluated several times, behave as if they ran alone.

let cluster: SimulatedCluster

beforeAll(() => {
  cluster = startCluster('redis batching', 1, 0, { partitions: 4, replicas: 1 })
  spread(cluster, 1)
})

const MICROSECONDS = "local t = redis.call('time') return t[1] * 1e6 + t[2]"

test('each TIME is later than the one before, within a call, a batch and a millisecond', () => {
  const redis = new Connection(cluster)
  const twice = `local function now() ${MICROSECONDS} end return {now(), now()}`
  const calls = ['eval', 'eval', 'eval_ro', 'eval_ro'].map((name) => [name, twice, '0'])
  const times = [...redis.pipeline(calls), ...calls.map((call) => redis.run(call))].flat()
  expect(times).toEqual([...new Set(times)].sort())
})

test.each([
  ['creates and deletes', 'set', null],
  ['only deletes', 'del', [1]]
])('WATCH of an absent key that a transaction over several partitions %s', (_, first, reply) => {
  const [watcher, writer] = [new Connection(cluster), new Connection(cluster)]
  watcher.database = writer.database = 1
  watcher.watch('brief')
  const others = numbered('other', 8).map((key) => `incr ${key}`)
  writer.exec(`${first} brief 1`, 'del brief', ...others)
  expect(watcher.exec(`incr after-${first}`)).toEqual(reply)
})

test.each([
  ['TIME', `(function() ${MICROSECONDS} end)()`],
  ['math.random', 'math.random(1e9)']
])('a script over several partitions can name a key after %s', (_, source) => {
  const redis = new Connection(cluster)
  redis.database = 1
  const script = `local key = string.format('id:%d', ${source}) return redis.call('incr', key)`
  const call = ['eval', script, '8', ...numbered('key', 8)]
  expect(redis.pipeline([call, call, call])).toEqual([1, 1, 1])
})
