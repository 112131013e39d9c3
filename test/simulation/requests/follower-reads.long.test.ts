import { expect, test } from 'vitest'
import { utf8, utf8Text } from '../../../src/base/protocol/bytes.ts'
import type { Consistency } from '../../../src/base/protocol/links/request.ts'
import { decodeRead } from '../../../src/base/protocol/reads/read.ts'
import type { CallOperation, CallOutcome } from '../../../src/client/routing/calls/types.ts'
import type { ReplyContent } from '../../../src/core/replication/replies.ts'
import type { GroupClock } from '../../../src/core/replication/time/group-clock.ts'
import type { SimulatedClient } from '../../../src/testing/simulation/client.ts'
import type { SimulatedNode } from '../../../src/testing/simulation/node.ts'
import { Simulator } from '../../../src/testing/simulation/simulator.ts'
import { IS_LONG } from '../../scale.ts'
import { SimulatedCluster } from '../../support/simulation/simulated-cluster.ts'
import { type Caller, clientCaller, HttpCaller } from '../harness/callers.ts'

// Goal: replicas answer `session` and `eventual` reads correctly and never understate staleness.

const KEY = utf8('key')
const GROUP = 1

function startCluster(seed: string, nodes = 3): SimulatedCluster {
  const options = { nodes, replicas: nodes, partitions: 1, clients: 1, limits: {} }
  const cluster = new SimulatedCluster(new Simulator(seed), options)
  cluster.boot()
  expect(cluster.runTo(20_000, () => cluster.isHealthy)).toBe(true)
  cluster.run(3_000)
  return cluster
}

function call(cluster: SimulatedCluster, operation: CallOperation): CallOutcome & { ok: true } {
  const outcome = callToEnd(cluster, operation)
  if (!outcome.ok) throw new Error(`the call failed: ${JSON.stringify(outcome)}`)
  return outcome
}

function callToEnd(cluster: SimulatedCluster, operation: CallOperation): CallOutcome {
  let outcome: CallOutcome | undefined
  cluster.clients[0]?.call(operation, 8_000, (result) => {
    outcome = result
  })
  cluster.runTo(10_000, () => outcome !== undefined)
  if (outcome === undefined) throw new Error('the call did not complete')
  return outcome
}

function read(
  cluster: SimulatedCluster,
  caller: Caller,
  consistency: Consistency
): CallOutcome & { ok: true; kind: 'get' } {
  let outcome: CallOutcome | undefined
  const done = (result: CallOutcome): void => {
    outcome = result
  }
  caller.call({ kind: 'get', key: KEY, consistency }, 2_000, done, () => {})
  cluster.runTo(5_000, () => outcome !== undefined)
  if (!outcome?.ok || outcome.kind !== 'get') throw new Error('a read failed')
  return outcome
}

function put(cluster: SimulatedCluster, value: string, more: { ttlMs?: number } = {}): number {
  const operation = { type: 'put', key: KEY, value: utf8(value), ...more } as const
  const outcome = call(cluster, { kind: 'mutate', operation })
  if (outcome.kind !== 'mutate') throw new Error(`a put answered as ${outcome.kind}`)
  return outcome.applied
}

interface TimedReply {
  readonly answer: ReplyContent
  readonly afterMs: number
  readonly value: string | undefined
}

/** Sends a read directly to the request handler of `node`. */
function readAt(
  cluster: SimulatedCluster,
  node: SimulatedNode | undefined,
  consistency: Consistency,
  minApplied = 0
): TimedReply {
  const { server } = node ?? {}
  const map = server?.membership.map
  if (server === undefined || map === undefined) throw new Error('the node is down')
  const began = cluster.sim.now
  let answer: ReplyContent | undefined
  const { clusterId, epoch } = map
  const head = { id: 1_000_000 + began, kind: 'get', clusterId, group: GROUP, epoch } as const
  const rest = { timeoutMs: 1_000, consistency, minApplied, principal: '', trace: '', body: KEY }
  server.requestHandler.handle('test', { ...head, ...rest }, (result) => {
    answer = result
  })
  cluster.sim.runWhile(began + 5_000, () => answer !== undefined)
  if (answer === undefined) throw new Error('no answer')
  const { record } = answer.outcome === 'ok' ? decodeRead(answer.body) : {}
  const value = record === undefined ? undefined : utf8Text(record.value)
  return { answer, afterMs: cluster.sim.now - began, value }
}

const leads = (node: SimulatedNode): boolean =>
  node.server?.nodeReplicas.get(GROUP)?.isLeader ?? false
const leaderOf = ({ nodes }: SimulatedCluster): SimulatedNode | undefined => nodes.find(leads)
const followerOf = ({ nodes }: SimulatedCluster): SimulatedNode | undefined =>
  nodes.find((node) => !leads(node))

function isolate({ nodes, network }: SimulatedCluster, alone: SimulatedNode | undefined): void {
  const others = nodes.filter((node) => node !== alone)
  network.partition(
    [alone?.name ?? ''],
    others.map(({ name }) => name),
    'both'
  )
}

test('every replica answers an eventual read at once, with its staleness', () => {
  const cluster = startCluster('eventual')
  put(cluster, 'one')
  cluster.run(1_500)
  for (const node of cluster.nodes) {
    const { answer, value, afterMs } = readAt(cluster, node, 'eventual')
    expect([value, afterMs]).toEqual(['one', 0])
    expect(answer.waitMs).toBeLessThanOrEqual(1_200)
    // While a replica is being read, it queries the leader at every tick.
    cluster.run(250)
    expect(readAt(cluster, node, 'eventual').answer.waitMs).toBeLessThanOrEqual(250)
  }
})

test('a single replica is never stale', () => {
  const cluster = startCluster('alone', 1)
  put(cluster, 'one')
  cluster.run(100_000)
  expect(readAt(cluster, cluster.nodes[0], 'eventual')).toMatchObject({
    value: 'one',
    answer: { waitMs: 0 }
  })
})

test('an isolated leader or follower answers and reports its staleness', () => {
  for (const pick of [leaderOf, followerOf]) {
    const cluster = startCluster('cut off')
    put(cluster, 'one')
    cluster.run(1_500)
    const alone = pick(cluster)
    isolate(cluster, alone)
    const cutAt = cluster.sim.now
    cluster.run(5_000)
    put(cluster, 'two')
    const { answer, value } = readAt(cluster, alone, 'eventual')
    expect(value).toBe('one')
    expect(answer.waitMs).toBeGreaterThanOrEqual(cluster.sim.now - cutAt)
    expect(answer.waitMs).toBeLessThanOrEqual(cluster.sim.now - cutAt + 1_500)
    expect(readAt(cluster, alone, 'session').value).toBe('one')
  }
})

test('a deposed leader does not understate its staleness', () => {
  let unaware = 0
  for (let seed = 0; seed < 12 && (IS_LONG || unaware <= 10); seed++) {
    const cluster = startCluster(`replaced ${seed}`)
    put(cluster, 'one')
    cluster.run(1_500)
    const old = leaderOf(cluster)
    isolate(cluster, old)
    let writtenAt = Number.POSITIVE_INFINITY
    const operation = { type: 'put', key: KEY, value: utf8('two') } as const
    cluster.clients[0]?.call({ kind: 'mutate', operation }, 8_000, () => {
      writtenAt = cluster.sim.now
    })
    for (let i = 0; i < 400; i++) {
      cluster.run(10)
      const { now } = cluster.sim
      if (now > writtenAt && old !== undefined && leads(old)) unaware++
      const { answer, value } = readAt(cluster, old, 'eventual')
      expect(value).toBe('one')
      if (now > writtenAt) expect(answer.waitMs).toBeGreaterThanOrEqual(now - writtenAt)
    }
    expect(writtenAt).toBeLessThan(cluster.sim.now)
  }
  expect(unaware).toBeGreaterThan(10)
})

test('after a restart without a majority, staleness comes from the clock', () => {
  const cluster = startCluster('restart')
  put(cluster, 'one')
  const writtenAt = cluster.sim.now
  const [a, b, c] = cluster.nodes
  for (const node of [b, c]) node?.kill(false)
  cluster.run(60_000)
  a?.kill(false)
  a?.boot()
  cluster.run(3_000)
  const { answer, value } = readAt(cluster, a, 'eventual')
  // The replica may have the last entry without knowing that it is committed.
  expect(value === 'one' || value === undefined).toBe(true)
  expect(answer.waitMs).toBeGreaterThanOrEqual(cluster.sim.now - writtenAt)
})

test('after a restart with the clock set back, staleness is unknown', () => {
  const cluster = startCluster('set back')
  put(cluster, 'one')
  const [a, b, c] = cluster.nodes
  for (const node of [b, c]) node?.kill(false)
  cluster.run(60_000)
  a?.kill(false)
  a?.restartMachine()
  a?.setClock(-3_600_000)
  a?.boot()
  cluster.run(3_000)
  expect(readAt(cluster, a, 'eventual').answer.waitMs).toBe(Number.MAX_SAFE_INTEGER)
  for (const node of [b, c]) node?.boot()
  expect(cluster.runTo(20_000, () => cluster.isHealthy)).toBe(true)
  cluster.run(3_000)
  expect(readAt(cluster, a, 'eventual').answer.waitMs).toBeLessThanOrEqual(1_200)
})

test('a lagging follower waits briefly, then redirects a session read', () => {
  const cluster = startCluster('session')
  const applied = put(cluster, 'one')
  for (const node of cluster.nodes) {
    const { answer, value, afterMs } = readAt(cluster, node, 'session', applied)
    expect(value).toBe('one')
    expect(answer.applied).toBeGreaterThanOrEqual(applied)
    expect(afterMs).toBeLessThanOrEqual(20)
  }
  const follower = followerOf(cluster)
  const { answer, afterMs } = readAt(cluster, follower, 'session', applied + 100)
  expect(answer).toMatchObject({ outcome: 'rejected', code: 'not_leader' })
  expect(answer.leader).toBe(leaderOf(cluster)?.name)
  expect(afterMs).toBeLessThanOrEqual(25)
})

test('a session that is ahead of the leader is rejected at once', () => {
  const cluster = startCluster('beyond')
  const applied = put(cluster, 'one')
  cluster.run(300)
  const result = readAt(cluster, leaderOf(cluster), 'session', applied + 1_000)
  expect(result.answer).toMatchObject({ outcome: 'rejected', code: 'invalid_argument' })
  expect(result.answer.message).toMatch(/restored from a backup/)
  expect(result.afterMs).toBeLessThanOrEqual(20)
  const minApplied = new Map([[GROUP, { applied: applied + 1_000 }]])
  const began = cluster.sim.now
  const operation = { kind: 'get', key: KEY, consistency: 'session', minApplied } as const
  expect(callToEnd(cluster, operation)).toMatchObject({
    ok: false,
    failure: { code: 'invalid_argument', outcome: 'not_applied' }
  })
  expect(cluster.sim.now - began).toBeLessThan(100)
})

test('an isolated leader does not reject a session as being ahead', () => {
  const cluster = startCluster('replaced')
  put(cluster, 'one')
  cluster.run(1_500)
  const old = leaderOf(cluster)
  isolate(cluster, old)
  const { answer } = readAt(cluster, old, 'session', 1_000)
  expect(answer).toMatchObject({ outcome: 'rejected' })
  expect(['not_leader', 'timeout']).toContain(answer.code)
})

test('a damaged replica answers no read', () => {
  const cluster = startCluster('damaged')
  put(cluster, 'one')
  // Wait until the followers have the commit index.
  cluster.run(300)
  const node = followerOf(cluster)
  node?.server?.nodeReplicas.logOf(GROUP)?.markDamaged('planted')
  for (const consistency of ['eventual', 'session', 'strong'] as const) {
    expect(readAt(cluster, node, consistency).answer).toMatchObject({ code: 'not_leader' })
  }
  const operation = { kind: 'get', key: KEY, consistency: 'eventual' } as const
  for (let i = 0; i < 10; i++) {
    expect(call(cluster, operation)).toMatchObject({ record: { value: utf8('one') } })
  }
})

test('eventual reads see an expiry at once, session reads once it is logged', () => {
  const cluster = startCluster('expired')
  put(cluster, 'brief', { ttlMs: 5_000 })
  cluster.run(1_000)
  for (const node of cluster.nodes) {
    expect(readAt(cluster, node, 'session').value).toBe('brief')
    // Disable the TTL sweep, whose entry would advance the group's time.
    const expiries = node.server?.nodeReplicas.get(GROUP)?.state.expiries
    if (expiries !== undefined) expiries.soonest = Number.POSITIVE_INFINITY
  }
  cluster.run(5_000)
  const follower = followerOf(cluster)
  expect(readAt(cluster, follower, 'eventual')).toMatchObject({ value: undefined })
  // Only the leader can append an entry that advances the group's time.
  expect(readAt(cluster, follower, 'session').answer).toMatchObject({ code: 'not_leader' })
  const result = readAt(cluster, leaderOf(cluster), 'session')
  expect([result.answer.outcome, result.value]).toEqual(['ok', undefined])
  cluster.run(200)
  const after = readAt(cluster, follower, 'session', result.answer.applied)
  expect([after.answer.outcome, after.value]).toEqual(['ok', undefined])
})

/** The nodes would correct wrong wall clocks, so this skews the time that the replica uses. */
function skew(node: SimulatedNode | undefined, byMs: number): void {
  const clock = node?.server?.nodeReplicas.get(GROUP)?.clock as GroupClock
  const peek = clock.peek.bind(clock)
  clock.peek = () => peek() + byMs
}

test('a strong read does not show a key that a session read has found expired', () => {
  const cluster = startCluster('seen early')
  const follower = followerOf(cluster)
  skew(follower, 600)
  const applied = put(cluster, 'brief', { ttlMs: 1_000 })
  cluster.run(500)
  const { observedExpiry } = decodeRead(readAt(cluster, follower, 'eventual').answer.body)
  expect(observedExpiry).toBeDefined()
  const minApplied = new Map([[GROUP, { applied, observedExpiry }]])
  for (const level of [{ consistency: 'session', minApplied }, { consistency: 'strong' }] as const)
    expect(call(cluster, { kind: 'get', key: KEY, ...level })).toMatchObject({ record: undefined })
})

test('an expired key never reappears to a session, despite clock skew', () => {
  let early = 0
  for (let seed = 0; seed < 6 && (IS_LONG || early <= 50); seed++) {
    const cluster = startCluster(`skewed ${seed}`)
    const followers = cluster.nodes.filter((node) => !leads(node))
    for (const [i, node] of followers.entries()) skew(node, i === 0 ? 3_200 : -1_600)
    const client = clientCaller(cluster.clients[0] as SimulatedClient)
    for (const caller of [client, new HttpCaller(cluster, cluster.sim.spawn('http'))]) {
      put(cluster, caller.name, { ttlMs: 6_000 })
      const expiry = cluster.sim.now + 6_000
      let over = false
      while (cluster.sim.now < expiry + 5_000) {
        const consistency = cluster.sim.random.below(2) === 0 ? 'session' : 'eventual'
        const outcome = read(cluster, caller, consistency)
        const isThere = outcome.record !== undefined
        if (consistency === 'session') expect(isThere && over).toBe(false)
        over ||= !isThere
        if (over && cluster.sim.now < expiry) early++
        cluster.run(100)
      }
      expect(over).toBe(true)
    }
  }
  // Proves that the clocks were skewed.
  expect(early).toBeGreaterThan(50)
})

test('a session read right after a write takes less than 50 ms', () => {
  const cluster = startCluster('quick')
  const slowest = { put: 0, get: 0 }
  for (let i = 0; i < 50; i++) {
    const began = cluster.sim.now
    put(cluster, `v${i}`)
    const written = cluster.sim.now
    const read = call(cluster, { kind: 'get', key: KEY, consistency: 'session' })
    expect(read).toMatchObject({ record: { value: utf8(`v${i}`) } })
    slowest.put = Math.max(slowest.put, written - began)
    slowest.get = Math.max(slowest.get, cluster.sim.now - written)
  }
  expect(slowest.get).toBeLessThan(50)
})
