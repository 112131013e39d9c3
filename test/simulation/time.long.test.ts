import { expect, test } from 'vitest'
import { utf8 } from '../../src/base/protocol/bytes.ts'
import { DIGEST_BYTES } from '../../src/base/protocol/commands/idempotency.ts'
import { SERVED_VERSION_MIN } from '../../src/base/protocol/links/handshake.ts'
import type { CallOperation, CallOutcome } from '../../src/client/routing/calls/types.ts'
import type { ReplyContent } from '../../src/core/replication/replies.ts'
import { CLOCK_KEY } from '../../src/core/runtime/node-records.ts'
import type { SimulatedNode } from '../../src/testing/simulation/node.ts'
import { Simulator, UNIX_START } from '../../src/testing/simulation/simulator.ts'
import { scaled } from '../scale.ts'
import { type ClusterOptions, SimulatedCluster } from '../support/simulation/simulated-cluster.ts'

// Goal: a key expires after its TTL, whatever the wall clocks of the nodes show.

const SESSION_TTL_MS = scaled(60_000, 600_000)
const HOUR_MS = 3_600_000
const YEAR_MS = 365 * 24 * HOUR_MS

/** The clocks of the nodes at their first start. */
interface Clocks {
  readonly wallErrors?: readonly number[]
  readonly rates?: readonly number[]
}

function startCluster(
  seed: string,
  nodes = 3,
  { wallErrors = [], rates = [], ...more }: Partial<ClusterOptions> & Clocks = {}
): SimulatedCluster {
  const options = { nodes, replicas: nodes, partitions: 1, clients: 1, limits: {}, ...more }
  const cluster = new SimulatedCluster(new Simulator(seed), options)
  for (const [i, node] of cluster.nodes.entries()) {
    node.setClock(wallErrors[i] ?? 0)
    node.clockRate = rates[i] ?? 1
  }
  cluster.boot()
  expect(cluster.runTo(20_000, () => cluster.isHealthy)).toBe(true)
  // Wait until the nodes have exchanged their status and leadership is stable.
  cluster.run(6_000)
  return cluster
}

function call(cluster: SimulatedCluster, operation: CallOperation): CallOutcome {
  let outcome: CallOutcome | undefined
  cluster.clients[0]?.call(operation, 8_000, (result) => {
    outcome = result
  })
  cluster.runTo(10_000, () => outcome !== undefined)
  if (outcome === undefined) throw new Error('the call did not complete')
  return outcome
}

function put(cluster: SimulatedCluster, key: string, ttlMs?: number): void {
  const entry = { type: 'put', key: utf8(key), value: utf8('v') } as const
  const operation = ttlMs === undefined ? entry : { ...entry, ttlMs }
  expect(call(cluster, { kind: 'mutate', operation })).toMatchObject({ ok: true })
}

function has(cluster: SimulatedCluster, key: string): boolean {
  const outcome = call(cluster, { kind: 'get', key: utf8(key), consistency: 'strong' })
  if (!outcome.ok || outcome.kind !== 'get') throw new Error('a read failed')
  return outcome.record !== undefined
}

function leader({ nodes }: SimulatedCluster): SimulatedNode {
  const found = nodes.find(({ server }) => server?.nodeReplicas.get(1)?.isLeader)
  if (found === undefined) throw new Error('there is no leader')
  return found
}

const shiftAll = ({ nodes }: SimulatedCluster, ms: number): void => {
  for (const node of nodes) node.setClock(ms)
}

function restart(cluster: SimulatedCluster): void {
  for (const node of cluster.nodes) node.kill()
  for (const node of cluster.nodes) node.boot()
  expect(cluster.runTo(20_000, () => cluster.isHealthy)).toBe(true)
}

/** Expects that a new key with a TTL of one second expires on time. */
function expectTimeGoesOn(cluster: SimulatedCluster): void {
  put(cluster, 'short', 1_000)
  expect(has(cluster, 'short')).toBe(true)
  cluster.run(2_000)
  expect(has(cluster, 'short')).toBe(false)
}

test.each([
  [1, 'forward', HOUR_MS],
  [1, 'back', -HOUR_MS],
  [3, 'forward', HOUR_MS],
  [3, 'back', -HOUR_MS]
])('setting all %i clocks %s does not affect TTLs', (nodes, _, ms) => {
  const cluster = startCluster('together', nodes)
  put(cluster, 'session', SESSION_TTL_MS)
  shiftAll(cluster, ms)
  expect(has(cluster, 'session')).toBe(true)
  expectTimeGoesOn(cluster)
  // A new leader and a restarted process use the same time.
  leader(cluster).kill()
  if (nodes > 1) cluster.run(4_000)
  expect(cluster.runTo(10_000, () => nodes === 1 || leader(cluster) !== undefined)).toBe(true)
  restart(cluster)
  expect(has(cluster, 'session')).toBe(true)
  expectTimeGoesOn(cluster)
  // After a reboot, only the wall clock can measure the downtime.
  for (const node of cluster.nodes) {
    node.kill()
    node.restartMachine()
  }
  restart(cluster)
  expect(has(cluster, 'session')).toBe(true)
  cluster.run(SESSION_TTL_MS)
  expect(has(cluster, 'session')).toBe(false)
})

test.each([1, 3])('setting the clocks of %i stopped nodes does not affect TTLs', (nodes) => {
  const cluster = startCluster('while stopped', nodes)
  put(cluster, 'session', SESSION_TTL_MS)
  cluster.run(2_000)
  for (const node of cluster.nodes) node.kill()
  shiftAll(cluster, HOUR_MS)
  cluster.run(SESSION_TTL_MS / 2)
  restart(cluster)
  expect(has(cluster, 'session')).toBe(true)
  cluster.run(SESSION_TTL_MS / 2)
  expect(has(cluster, 'session')).toBe(false)
})

test.each([
  [1, HOUR_MS],
  [1, -HOUR_MS],
  [3, HOUR_MS],
  [3, -HOUR_MS]
])('%i new nodes keep their time if they crash and their clocks jump by %i ms', (nodes, ms) => {
  const options = { nodes, replicas: nodes, partitions: 1, clients: 1, limits: { flushMs: 60_000 } }
  const sim = new Simulator('early crash')
  const cluster = new SimulatedCluster(sim, options)
  cluster.boot()
  put(cluster, 'session', SESSION_TTL_MS)
  shiftAll(cluster, ms)
  restart(cluster)
  expect(has(cluster, 'session')).toBe(true)
  const errorMs = (leader(cluster).server?.time.now() ?? 0) - UNIX_START - sim.now
  expect(Math.abs(errorMs)).toBeLessThan(100)
})

test('a machine that boots with a wrong clock adopts the cluster time', () => {
  const cluster = startCluster('one machine')
  put(cluster, 'session', SESSION_TTL_MS)
  shiftAll(cluster, HOUR_MS)
  cluster.run(2_000)
  for (const node of cluster.nodes) {
    node.kill()
    node.restartMachine()
    node.setClock(HOUR_MS)
    cluster.run(2_000)
    node.boot()
    expect(cluster.runTo(20_000, () => cluster.isHealthy)).toBe(true)
    cluster.run(6_000)
    expect(has(cluster, 'session')).toBe(true)
  }
  expectTimeGoesOn(cluster)
})

test('two nodes that lost their clock record expire nothing early', () => {
  const cluster = startCluster('lost notes', 5)
  put(cluster, 'session', SESSION_TTL_MS)
  shiftAll(cluster, HOUR_MS)
  cluster.run(2_000)
  const [first, second, ...others] = cluster.nodes
  for (const node of cluster.nodes) node.kill(false)
  for (const node of [first, second]) {
    const image = new Map(node?.store.image())
    expect(image.delete(Buffer.from(CLOCK_KEY).toString('latin1'))).toBe(true)
    node?.store.restore(image)
    node?.boot()
  }
  others[0]?.boot()
  cluster.run(10_000)
  expect(has(cluster, 'session')).toBe(true)
  expectTimeGoesOn(cluster)
})

const lastIndex = (cluster: SimulatedCluster): number =>
  leader(cluster).server?.nodeReplicas.get(1)?.raft.status.lastIndex ?? 0

test('a leader whose clock is a year ahead for one write expires nothing', () => {
  const cluster = startCluster('one write')
  const { process } = leader(cluster)
  put(cluster, 'hour', HOUR_MS)
  process?.shiftWall(YEAR_MS)
  put(cluster, 'meanwhile')
  expect(has(cluster, 'hour')).toBe(true)
  process?.shiftWall(-YEAR_MS)
  expect(has(cluster, 'hour')).toBe(true)
  put(cluster, 'short', 1_000)
  expect(has(cluster, 'short')).toBe(true)
  cluster.run(2_000)
  expect(has(cluster, 'short')).toBe(false)
})

test.each([
  ['ahead', YEAR_MS],
  ['behind', -YEAR_MS]
])('a leader whose clock is a year %s uses elapsed time', (_, ms) => {
  const cluster = startCluster('for long')
  const violation = leader(cluster)
  put(cluster, 'hour', HOUR_MS)
  violation.setClock(ms)
  expectTimeGoesOn(cluster)
  cluster.run(20_000)
  expect(leader(cluster)).toBe(violation)
  expect(has(cluster, 'hour')).toBe(true)
})

test('the leader uses elapsed time while all clocks differ', () => {
  const cluster = startCluster('all differ')
  put(cluster, 'hour', HOUR_MS)
  cluster.nodes.forEach(({ process }, i) => void process?.shiftWall(i * YEAR_MS))
  cluster.run(10_000)
  expect(has(cluster, 'hour')).toBe(true)
  put(cluster, 'short', 1_000)
  cluster.run(3_000)
  expect(has(cluster, 'short')).toBe(false)
  expect(has(cluster, 'hour')).toBe(true)
})

test('a node that starts with a wrong clock expires nothing', () => {
  const cluster = startCluster('wrong from the start')
  const node = leader(cluster)
  put(cluster, 'hour', HOUR_MS)
  node.kill()
  cluster.run(4_000)
  node.boot()
  node.process?.shiftWall(YEAR_MS)
  cluster.run(10_000)
  put(cluster, 'short', 1_000)
  cluster.run(2_000)
  expect(has(cluster, 'short')).toBe(false)
  expect(has(cluster, 'hour')).toBe(true)
})

test('keys expire on time after all clocks are set back', () => {
  const cluster = startCluster('set back')
  put(cluster, 'hour', HOUR_MS)
  shiftAll(cluster, -YEAR_MS)
  cluster.run(10_000)
  expect(has(cluster, 'hour')).toBe(true)
  put(cluster, 'short', 1_000)
  cluster.run(2_000)
  expect(has(cluster, 'short')).toBe(false)
  expect(has(cluster, 'hour')).toBe(true)
})

test('time advances under a new leader after clocks jump forward and back', () => {
  const cluster = startCluster('from the future')
  shiftAll(cluster, YEAR_MS)
  cluster.run(3_000)
  put(cluster, 'hour', HOUR_MS)
  shiftAll(cluster, -YEAR_MS)
  cluster.run(3_000)
  leader(cluster).kill()
  cluster.run(4_000)
  put(cluster, 'short', 1_000)
  cluster.run(2_000)
  expect(has(cluster, 'short')).toBe(false)
  expect(has(cluster, 'hour')).toBe(true)
})

test.each([
  [1, 'processes'],
  [3, 'processes'],
  [1, 'machines'],
  [3, 'machines']
])('time advances while all %i %s are down', (nodes, what) => {
  const cluster = startCluster('down', nodes)
  put(cluster, 'hour', HOUR_MS)
  put(cluster, 'year', YEAR_MS)
  for (const node of cluster.nodes) {
    node.kill()
    if (what === 'machines') node.restartMachine()
  }
  cluster.run(2 * HOUR_MS)
  restart(cluster)
  expect(has(cluster, 'hour')).toBe(false)
  expect(has(cluster, 'year')).toBe(true)
})

test('keys expire while the machines are suspended', () => {
  const cluster = startCluster('suspended')
  put(cluster, 'hour', HOUR_MS)
  for (const { process } of cluster.nodes) process?.suspend(2 * HOUR_MS)
  cluster.run(2 * HOUR_MS)
  expect(cluster.runTo(30_000, () => cluster.isHealthy)).toBe(true)
  expect(has(cluster, 'hour')).toBe(false)
})

test('pausing the leader or all nodes does not affect TTLs', () => {
  const cluster = startCluster('pause')
  put(cluster, 'minute', 60_000)
  leader(cluster).process?.pause(8_000)
  cluster.run(9_000)
  for (const { process } of cluster.nodes) process?.pause(30_000)
  cluster.run(31_000)
  expect(cluster.runTo(10_000, () => cluster.isHealthy)).toBe(true)
  expect(has(cluster, 'minute')).toBe(true)
  cluster.run(20_000)
  expect(has(cluster, 'minute')).toBe(false)
})

test('a thousand reads of one expired key cost a few entries', () => {
  const cluster = startCluster('a thousand reads')
  put(cluster, 'short', 500)
  cluster.run(1_000)
  const before = lastIndex(cluster)
  const found: boolean[] = []
  for (let i = 0; i < 1_000; i++) {
    const read = { kind: 'get', key: utf8('short'), consistency: 'strong' } as const
    cluster.clients[0]?.call(read, 4_000, (outcome) => {
      if (outcome.ok && outcome.kind === 'get') found.push(outcome.record !== undefined)
    })
  }
  expect(cluster.runTo(8_000, () => found.length === 1_000)).toBe(true)
  expect(found).not.toContain(true)
  expect(lastIndex(cluster) - before).toBeLessThanOrEqual(10)
})

test('an overloaded group rejects a read that has to log an expiry', () => {
  const cluster = startCluster('overloaded', 3, { limits: { uncommittedBytesMax: 100 } })
  put(cluster, 'short', 500)
  const nodeReplicas = leader(cluster).server?.nodeReplicas
  const replica = nodeReplicas?.get(1)
  if (nodeReplicas === undefined || replica === undefined) throw new Error('there is no leader')
  // Disable the TTL sweep, whose entry would advance the group's time.
  replica.state.expiries.soonest = Number.POSITIVE_INFINITY
  cluster.run(1_000)
  const followers = cluster.nodes.filter(({ server }) => server?.nodeReplicas !== nodeReplicas)
  for (const { disk } of followers) disk.syncDelayMs = 500
  const operation = { type: 'put', key: utf8('large'), value: new Uint8Array(200) } as const
  cluster.clients[0]?.call({ kind: 'mutate', operation }, 4_000, () => {})
  expect(cluster.runTo(400, () => replica.raft.status.commit < replica.raft.status.lastIndex)).toBe(
    true
  )
  const answers: ReplyContent[] = []
  const respond = (answer: ReplyContent): void => void answers.push(answer)
  const isOver = (): boolean => false
  const run = (): void => replica.leaderReads.serve(utf8('short'), { respond, isExpired: isOver })
  nodeReplicas.readIndex.request(replica, { run, fail: () => {}, isExpired: isOver })
  expect(cluster.runTo(100, () => answers.length === 1)).toBe(true)
  expect(answers[0]).toMatchObject({ outcome: 'rejected', code: 'overloaded' })
  // The client also fails at once and leaves the retry to its caller.
  const read = { kind: 'get', key: utf8('short'), consistency: 'strong' } as const
  const refused = call(cluster, read)
  expect(refused).toMatchObject({ ok: false, failure: { code: 'overloaded' } })
  cluster.run(1_500)
  expect(has(cluster, 'short')).toBe(false)
})

test.each([
  ['ahead', 'process', HOUR_MS],
  ['ahead', 'machine', HOUR_MS],
  ['behind', 'process', -HOUR_MS],
  ['behind', 'machine', -HOUR_MS]
])('a wiped node, a clock that is %s and a late %s expire no key', (_, restarted, ms) => {
  const cluster = startCluster('wiped and wrong')
  put(cluster, 'session', SESSION_TTL_MS)
  const [wrong, late, wiped] = cluster.nodes as [SimulatedNode, SimulatedNode, SimulatedNode]
  for (const node of cluster.nodes) node.kill(false)
  wrong.restartMachine()
  wrong.setClock(ms)
  wrong.boot()
  wiped.replace()
  wiped.boot()
  cluster.run(11_000)
  if (restarted === 'machine') late.restartMachine()
  late.boot()
  cluster.run(15_000)
  expect(has(cluster, 'session')).toBe(true)
  expectTimeGoesOn(cluster)
})

function transferTo(cluster: SimulatedCluster, { name }: SimulatedNode): void {
  const replica = leader(cluster).server?.nodeReplicas.logOf(1)
  const member = replica?.raft.configuration.members.find(({ node }) => node === name)
  if (member?.replica !== replica?.id) replica?.transfer(member?.replica ?? 0)
  const leads = ({ server }: SimulatedNode): boolean =>
    server?.nodeReplicas.get(1)?.mayServe === true
  expect(cluster.runTo(500, () => cluster.nodes.find(leads)?.name === name)).toBe(true)
}

/**
 * Expects that a TTL of one second is exact to `boundMs`, with `during` called right after the put.
 */
function expectExactTtl(cluster: SimulatedCluster, boundMs: number, during = (): void => {}): void {
  const key = `exact at ${cluster.sim.now}`
  put(cluster, key, 1_000)
  const end = cluster.sim.now + 1_000
  during()
  cluster.run(end - boundMs - cluster.sim.now)
  expect(has(cluster, key), 'before the end of the TTL').toBe(true)
  cluster.run(end + boundMs - cluster.sim.now)
  expect(has(cluster, key), 'after the end of the TTL').toBe(false)
}

/** Passes the leadership round all nodes, in both directions. */
function expectExactTransfers(cluster: SimulatedCluster, boundMs = 30): void {
  const nodes = cluster.nodes.filter(({ server }) => server !== undefined)
  for (const node of [...nodes, ...nodes.toReversed().slice(1)]) {
    expectExactTtl(cluster, boundMs, () => transferTo(cluster, node))
  }
}

test.each([[[0, 0, 4_000]], [[4_000, 0, 0]], [[0, -4_000, 700]], [[HOUR_MS, 0, -HOUR_MS]]])(
  'nodes that form a cluster with clock errors %j use their median',
  (wallErrors) => {
    const cluster = startCluster('skew', 3, { wallErrors })
    expectExactTransfers(cluster)
    const errorMs = (leader(cluster).server?.time.now() ?? 0) - UNIX_START - cluster.sim.now
    expect(Math.abs(errorMs)).toBeLessThan(20)
  }
)

test('nodes that join with fast clocks take the time of the first', () => {
  const cluster = startCluster('join', 3, { spares: 2, wallErrors: [0, 4_000, 4_000] })
  put(cluster, 'session', 9_000)
  for (const node of cluster.nodes.slice(1)) node.boot()
  cluster.run(8_500)
  expect(has(cluster, 'session')).toBe(true)
  expectExactTransfers(cluster)
})

test.each([0.9, 1.1])('a clock that runs at %d times the speed builds up no skew', (rate) => {
  const cluster = startCluster('drift', 3, { rates: [1, 1, rate] })
  cluster.run(20_000)
  // A tenth of the TTL and of the second between two readings.
  expectExactTransfers(cluster, 230)
})

test.each([
  ['agree', [0, 3_000, -2_000]],
  ['disagree', [HOUR_MS, 0, 2 * HOUR_MS]]
])('machines that reboot with clocks that %s count the downtime', (_, wallErrors) => {
  const cluster = startCluster('reboot')
  put(cluster, 'short', 10_000)
  put(cluster, 'long', 30_000)
  for (const [i, node] of cluster.nodes.entries()) {
    node.kill()
    node.restartMachine()
    node.setClock(wallErrors[i] as number)
  }
  cluster.run(15_000)
  restart(cluster)
  expect([has(cluster, 'short'), has(cluster, 'long')]).toEqual([false, true])
  expectExactTransfers(cluster)
})

test('a sole replica starts no TTL before its rebooted node has the time', () => {
  const cluster = startCluster('sole replica', 3, { replicas: 1 })
  const node = leader(cluster)
  node.kill()
  node.restartMachine()
  node.setClock(HOUR_MS)
  cluster.run(5_000)
  const heal = cluster.network.partition(
    [node.name],
    cluster.nodes.map(({ name }) => name)
  )
  node.boot()
  cluster.sim.spawn('repair').timers.after(2_500, heal)
  expectExactTtl(cluster, 30, () => expect(node.server?.time.isKnown).toBe(true))
})

test('an idempotency key survives a jump of all clocks during an update', () => {
  const cluster = startCluster('update', 3, { version: SERVED_VERSION_MIN })
  const increment = (): CallOutcome => {
    const notAfter = (leader(cluster).server?.time.now() ?? 0) + 60_000
    const idempotency = { key: utf8('request'), digest: new Uint8Array(DIGEST_BYTES), notAfter }
    const operation = { type: 'increment', key: utf8('counter'), by: 1 } as const
    return call(cluster, { kind: 'mutate', operation: { type: 'once', idempotency, operation } })
  }
  expect(increment()).toMatchObject({ result: { value: 1 } })
  for (const node of cluster.nodes) {
    node.kill()
    node.restartMachine()
    shiftAll(cluster, 2 * HOUR_MS)
    node.version = undefined
    node.boot()
    cluster.run(4_000)
    transferTo(cluster, node)
    expect(increment()).toMatchObject({ result: { value: 1 } })
  }
})
