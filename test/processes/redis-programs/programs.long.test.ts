import { execFileSync } from 'node:child_process'
import { once } from 'node:events'
import { FlowProducer, Queue, QueueEvents, Worker } from 'bullmq'
import { createCluster, createSentinel } from 'redis'
import { afterAll, beforeAll, expect, onTestFinished, test } from 'vitest'
import { parseExamples, readManual } from '../../docs/examples.ts'
import { NodeSandbox } from '../../support/processes/harness.ts'
import { randomProgram } from '../../support/redis/lua-programs.ts'
import { scriptRunner } from '../../support/redis/script-runner.ts'
import { Terminal } from '../docs/terminal.ts'
import { HOST, openIoredis, PYTHON, run, startCeleryWorker, urlOf } from './clients.ts'
import { type RedisPorts, startRedisNodes } from './cluster.ts'
import { Program } from './program.ts'

const sandbox = new NodeSandbox()
let ports: RedisPorts

beforeAll(async () => {
  ports = (await startRedisNodes(sandbox, 4)).ports
})
afterAll(() => sandbox[Symbol.asyncDispose]())

test.each(
  readManual()
    .flatMap(parseExamples)
    .filter(({ info }) => info.includes('long=redis-cli'))
)('the commands at $location work as shown', async (example) => {
  const replacements = Object.fromEntries(ports.map((port, i) => [`-p ${6101 + i}`, `-p ${port}`]))
  await using terminal = new Terminal(replacements, {})
  await terminal.runExample(example)
})

test('redis-benchmark completes all of its tests', async () => {
  const options = '-n 320 -c 5 -P 16 --dbnum 5 --csv'.split(' ')
  const { stdout, stderr } = await run('redis-benchmark', ['-p', String(ports[0]), ...options])
  expect(stderr).toBe('')
  expect(stdout).toContain('"MSET (10 keys)"')
})

test('messages and subscriber counts cover all nodes', async () => {
  const subscriber = openIoredis({ port: ports[0] })
  const publisher = openIoredis({ port: ports[1] })
  await subscriber.subscribe('news')
  const message = once(subscriber, 'message')
  await expect.poll(() => publisher.pubsub('NUMSUB', 'news')).toEqual(['news', 1])
  await publisher.eval("redis.call('publish', 'news', 'hello')", 0)
  expect(await message).toEqual(['news', 'hello'])
})

test('node-redis connects as a Cluster and as a Sentinel client', async () => {
  const port = ports[1]
  const clustered = await createCluster({ rootNodes: [{ url: urlOf(port) }] }).connect()
  onTestFinished(() => clustered.destroy())
  await clustered.mSet({ '{a}': '1', '{b}': '2' })
  const sentinel = await createSentinel({
    name: 'keymesh',
    sentinelRootNodes: [{ host: HOST, port }]
  }).connect()
  onTestFinished(() => sentinel.destroy())
  expect(await sentinel.mGet(['{a}', '{b}'])).toEqual(['1', '2'])
})

test('a BullMQ flow runs with its producer, worker and listener on different nodes', async () => {
  const at = (node: 0 | 1 | 2) => ({ connection: { host: HOST, port: ports[node] } })
  const events = new QueueEvents('sums', { ...at(0), lastEventId: '0' })
  const producer = new FlowProducer(at(1))
  const queue = new Queue('sums', at(1))
  const worker = new Worker<number>(
    'sums',
    async (job) =>
      Object.values(await job.getChildrenValues<number>()).reduce((a, b) => a + b, job.data),
    at(2)
  )
  for (const each of [events, producer, queue, worker]) onTestFinished(() => each.close())
  const term = (data: number) => ({ name: 'term', queueName: 'sums', data, opts: { delay: data } })
  const { job } = await producer.add({ ...term(1), children: [term(20), term(300)] })
  expect(await job.waitUntilFinished(events)).toBe(321)
  await expect.poll(() => queue.getWorkersCount()).toBe(1)
})

test('Celery returns the result of a task', async () => {
  startCeleryWorker(ports[0])
  await new Program([...PYTHON, 'tasks.py', 'await'], { REDIS_URL: urlOf(ports[1]) }).call('task')
  expect(await openIoredis({ port: ports[2] }).get('task')).toBe('1')
})

test('random programs compute the same as in the reference implementation of Lua', () => {
  const runScript = scriptRunner()
  for (let seed = 0; seed < 300; seed++) {
    const source = randomProgram(String(seed))
    const input = `io.write((function() ${source} end)())`
    const expected = execFileSync('lua5.1', ['-'], { input, encoding: 'latin1' })
    expect(runScript('eval', source, '0'), `seed ${seed}`).toBe(expected)
  }
})
