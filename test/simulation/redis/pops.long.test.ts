import { describe, expect, test } from 'vitest'
import { errorReply } from '../../../src/client/redis/reply.ts'
import type { SimulatedNode } from '../../../src/testing/simulation/node.ts'
import {
  hasNoMoves,
  replicaCounts,
  requestChange,
  startCluster
} from '../../support/simulation/cluster.ts'
import type { ClusterOptions } from '../../support/simulation/simulated-cluster.ts'
import { Connection, homeLeader, keysApart, numbered } from './connection.ts'
import { JobLoad } from './job-load.ts'

// Goal: blocking pops over several partitions are linearizable, lose no job, and share their work.

const PARTITIONS = 4
const QUEUES = keysApart(PARTITIONS, 3)
const [A = '', B = '', C = ''] = QUEUES

/** `worker` connects to `gateway`, a follower. `local` is connected to the leader. */
function start(options: Partial<ClusterOptions> = {}) {
  const cluster = startCluster('pops', 3, 0, { partitions: PARTITIONS, logs: 1, ...options })
  cluster.run(2_500)
  const { leader, replica, others } = homeLeader(cluster)
  const gateway = others[0] as SimulatedNode
  const worker = (): Connection => new Connection(cluster, gateway)
  const local = new Connection(cluster, leader)
  worker().run(`mset placed 1 ${A}x 1 ${B}x 1`)
  return { cluster, leader, replica, gateway, worker, local }
}

describe.each([
  ['in batches', {}],
  ['alone', { redisInlineUnitsMax: 0 }]
])('pops that run %s', (_, limits) => {
  test('are served in order, each from its first key that has an element', () => {
    const { cluster, worker, local } = start({ limits })
    const commands = [`blpop ${A} ${B} 0`, `brpop ${B} ${A} 0`, `blmpop 0 2 ${A} ${B} left count 5`]
    const pending = [...commands, ...commands].map((command) => worker().block(command))
    local.exec(`rpush ${A} 1 2 3`, `rpush ${B} 4 5`)
    cluster.run(1_000)
    const served = [
      [A, '1'],
      [B, '5'],
      [A, ['2', '3']],
      [B, '4']
    ]
    expect(pending.map(({ reply }) => reply)).toEqual([...served, undefined, undefined])
  })

  test('do not share the error of one', () => {
    const { worker, local } = start({ limits })
    const moves = [`${B}x`, B].map((to) => worker().block(`brpoplpush ${A} ${to} 0`))
    local.run(`rpush ${A} job`)
    expect(moves.map((move) => move.wait())).toEqual([expect.stringMatching(/^-WRONGTYPE/), 'job'])
    expect(worker().run(`bzpopmin ${A} ${B} 0`)).toMatch(/^-WRONGTYPE/)
    expect(worker().run(`blpop ${A} ${B} soon`)).toMatch(/^-ERR timeout is not a float/)
  })

  test('keep waiting while their key has another type', () => {
    const { cluster, worker, local } = start({ limits })
    const pending = worker().block(`bzpopmin ${A} ${B} 0`)
    local.run(`set ${A} text`)
    cluster.run(500)
    local.exec(`del ${A}`, `zadd ${B} 1 job`)
    expect(pending.wait()).toEqual([B, 'job', expect.anything()])
  })
})

test.each([
  [30_000, 60],
  [1_500_000, 4]
])('jobs of %d bytes reach their %d workers', (bytes, count) => {
  const { worker, local } = start()
  const jobs = numbered('', count).map((job) => job.padEnd(bytes))
  local.pipeline(jobs.map((job) => ['rpush', B, job]))
  const pending = jobs.map(worker).map((redis) => redis.send(`blpop ${A} ${B} 0`))
  expect(pending.map((pop) => `${pop.wait()}`.trim())).toEqual(numbered(`${B},`, count))
})

describe('a node that has not heard of a push', () => {
  /** The gateway's polls get no replies, so it takes A and B for absent. */
  function startUninformed() {
    const started = start()
    const { leader } = started.local.service
    const serve = leader.serve.bind(leader)
    leader.serve = (...args) => (args[1].kind === 'await-keys' ? undefined : serve(...args))
    expect(started.worker().run(`blpop ${A} ${B} 0.01`)).toBe(null)
    started.local.run(`rpush ${A} urgent`)
    return started
  }

  test('does not let a pop time out', () => {
    expect(startUninformed().worker().run(`blpop ${A} ${B} 0.01`)).toEqual([A, 'urgent'])
  })

  test.each([0, 0.01])('reports the wrong type to a pop with a timeout of %d', (timeout) => {
    const { cluster, worker } = startUninformed()
    const redis = worker()
    const pending = redis.send(`bzpopmin ${A} ${B} ${timeout}`)
    cluster.run(5)
    expect(redis.session.isBlocked).toBe(false)
    expect(pending.wait()).toMatch(/^-WRONGTYPE/)
  })

  test('does not pop from a later key', () => {
    const { worker, local } = startUninformed()
    local.run(`rpush ${C} later`)
    expect(worker().run(`blpop ${A} ${C} 0`)).toEqual([A, 'urgent'])
  })
})

test('of the nodes that race for a job, only one delivers it', () => {
  const { cluster, local } = start()
  const pops = cluster.nodes.map((node) => new Connection(cluster, node).block(`blpop ${A} ${B} 1`))
  local.run(`rpush ${B} job`)
  expect(pops.map((pop) => pop.wait()).filter((reply) => reply !== null)).toEqual([[B, 'job']])
})

test('a pop that times out during its commit gets the job', () => {
  const { cluster, leader, replica, gateway, worker, local } = start()
  const pending = worker().block(`blpop ${A} ${B} 1`)
  expect(worker().run(`blpop ${A} ${B} 0.01`)).toBe(null)
  const { lastIndex } = replica.raft.status
  local.send(`rpush ${B} job`)
  while (replica.raft.status.lastIndex < lastIndex + 2) cluster.run(0.01)
  cluster.network.clog(leader.name, gateway.name, 1_500)
  expect([pending.wait(), local.run(`llen ${B}`)]).toEqual([[B, 'job'], 0])
})

test.each([`blpop ${A} ${B} 0`, `lmpop 2 ${A} ${B} left`])(
  '%s takes nothing for a connection that closes before the commit',
  (command) => {
    const { cluster, worker, local } = start()
    local.run(`rpush ${B} job`)
    const redis = worker()
    redis.send(command)
    cluster.run(0.1)
    redis.session.close()
    cluster.run(500)
    expect(local.run(`llen ${B}`)).toBe(1)
  }
)

test('a blocked pop outlasts an outage', () => {
  const { cluster, gateway, worker, local } = start()
  const pending = worker().block(`blpop ${A} ${B} 0`)
  const names = cluster.nodes.map(({ name }) => name)
  const heal = cluster.network.partition([gateway.name], names)
  local.run(`rpush ${B} job`)
  cluster.run(25_000)
  heal()
  expect(pending.wait()).toEqual([B, 'job'])
})

test('a command is unblocked although its wait has not begun', () => {
  const redis = start().worker()
  for (const command of ['blpop a 0', `blpop ${A} ${B} 0`, 'xread BLOCK 0 streams s $']) {
    const [earlier, pending] = [redis.send('set k v'), redis.send(command)]
    expect(redis.session.unblock(errorReply('UNBLOCKED'))).toBe(true)
    expect([earlier.wait(), pending.wait()]).toEqual(['OK', '-UNBLOCKED'])
  }
  redis.send('xread streams block 0')
  redis.sendExec('blpop a 0')
  expect(redis.session.unblock()).toBe(false)
})

test.each([
  [`blpop ${B} 0`, 1],
  [`blpop ${A} ${B} 0`, 2]
])('unblocking %s reports its effect', (command, entriesUntilPop) => {
  const { cluster, replica, worker, local } = start()
  const redis = worker()
  const reports: boolean[] = []
  const unblock = () => redis.session.unblock(undefined, (was) => reports.push(was))
  const idle = redis.block(command)
  expect([unblock(), unblock(), idle.wait()]).toEqual([true, true, null])
  expect(reports.splice(0).sort()).toEqual([false, true])
  const served = redis.block(command)
  const { lastIndex } = replica.raft.status
  local.send(`rpush ${B} job`)
  while (replica.raft.status.lastIndex < lastIndex + entriesUntilPop) cluster.run(0.01)
  expect([unblock(), served.wait(), reports]).toEqual([true, [B, 'job'], [false]])
})

test('each pop of a batch raises its keyspace events once', () => {
  const { cluster, worker, local } = start()
  local.start((done) => local.service.setKeyspaceEvents('Klg', done)).wait()
  const received = local.subscribe()
  for (const name of ['blpop', 'brpop', 'blpop']) worker().block(`${name} ${A} ${B} 0`)
  local.run(`rpush ${B} 1 2`)
  cluster.run(500)
  expect(received.map((event) => event.split(' ')[1])).toEqual(['rpush', 'lpop', 'rpop', 'del'])
})

test.each([
  [12, 1],
  [1_500, 1],
  [1_500, 32]
])('with %d workers and %d jobs in flight, partitions cost few frames', (workers, producers) => {
  const framesPerJob = (queues: readonly string[]): number => {
    const { cluster } = start({ checksInvariants: false })
    const options = { nodes: cluster.nodes, queues, workers, producers }
    return new JobLoad(cluster, options).run(20 * producers)
  }
  expect(framesPerJob(QUEUES)).toBeLessThan(3 * framesPerJob(['a', 'b', 'c']))
})

test('a push does not wake all workers that also have a queue of their own', () => {
  const framesPerJob = (workers: number): number => {
    const { cluster } = start({ checksInvariants: false })
    const command = (worker: number): string => `brpop own${worker} ${A} 0`
    const options = { nodes: cluster.nodes, queues: [A], workers, producers: 1, command }
    return new JobLoad(cluster, options).run(20)
  }
  expect(framesPerJob(300)).toBeLessThan(2 * framesPerJob(30))
})

test('each job is popped once while a sixth node joins and another is drained', () => {
  const cluster = startCluster('pops and moves', 6, 1, { partitions: PARTITIONS, logs: 2 })
  const nodes = cluster.nodes.slice(0, 5)
  const command = (worker: number): string =>
    `brpop ${(worker % 2 === 0 ? QUEUES : QUEUES.toReversed()).join(' ')} 1`
  const load = new JobLoad(cluster, { nodes, queues: QUEUES, workers: 60, producers: 4, command })
  const [node = ''] = Object.entries(replicaCounts(cluster)).find(([, count]) => count > 0) ?? []
  cluster.nodes[5]?.boot()
  load.run(20)
  expect(requestChange(cluster, { type: 'drain', node })).toBe('')
  const hasMoved = (): boolean => {
    const counts = replicaCounts(cluster)
    return counts[node] === 0 && counts.node6 !== 0 && hasNoMoves(cluster)
  }
  for (let round = 0; round < 100 && !hasMoved(); round++) {
    load.run(20)
    cluster.run(200)
  }
  expect(hasMoved()).toBe(true)
})
