import { expect, test } from 'vitest'
import { assert } from '../../../src/base/platform/assert.ts'
import { utf8 } from '../../../src/base/protocol/bytes.ts'
import { costOf } from '../../../src/client/routing/calls/cost.ts'
import type { CallOutcome, OnOutcome } from '../../../src/client/routing/calls/types.ts'
import { Simulator } from '../../../src/testing/simulation/simulator.ts'
import { scaled } from '../../scale.ts'
import { SimulatedCluster } from '../../support/simulation/simulated-cluster.ts'

// Goal: under overload, excess requests are rejected at once, admitted ones meet their deadline, no
// acknowledged write is lost, and the cluster recovers quickly. Method: slow disks, and callers
// that retry 20 ms after each rejection.

const TIMEOUT_MS = 1_000
const PAUSE_MS = 20
const KEYS = 200

interface Ended {
  readonly code: string
  readonly ms: number
}

/** Callers that increment counters, half through remote clients and half through local ones. */
class Load {
  readonly ended: Ended[] = []
  readonly applied = new Map<string, { sure: number; unsure: number }>()
  inFlight = 0
  readonly #cluster: SimulatedCluster
  #isOver = false
  #calls = 0

  constructor(cluster: SimulatedCluster, callers: number) {
    this.#cluster = cluster
    for (let i = 0; i < callers; i++) this.#call(i)
  }

  stop(): void {
    this.#isOver = true
  }

  /** Returns the sorted latencies of the calls that ended with `code`. */
  times(code: string): number[] {
    const some = this.ended.filter((one) => one.code === code)
    return some.map(({ ms }) => ms).sort((a, b) => a - b)
  }

  #call(caller: number): void {
    if (this.#isOver) return
    this.inFlight++
    const { sim, clients, nodes } = this.#cluster
    const key = `counter ${this.#calls++ % KEYS}`
    const began = sim.now
    const operation = { type: 'increment', key: utf8(key), by: 1 } as const
    const call = { kind: 'mutate', operation } as const
    const done = (outcome: CallOutcome): void => {
      this.inFlight--
      const code = outcome.ok ? '' : outcome.failure.code
      this.ended.push({ code, ms: sim.now - began })
      this.#note(key, outcome)
      const again = (): void => this.#call(caller)
      const pause = code === '' ? 0 : PAUSE_MS
      clients[0]?.process.timers.after(pause, again)
    }
    const node = nodes[caller % nodes.length]?.server
    if (caller % 2 === 0) clients[caller % clients.length]?.call(call, TIMEOUT_MS, done)
    else node?.localClient.call(call, { timeoutMs: TIMEOUT_MS }, done)
  }

  #note(key: string, outcome: CallOutcome): void {
    const known = this.applied.get(key) ?? { sure: 0, unsure: 0 }
    this.applied.set(key, known)
    if (outcome.ok) known.sure++
    else if (outcome.failure.outcome === 'unknown') known.unsure++
  }
}

function startCluster(seed: string): SimulatedCluster {
  const shape = { nodes: 3, replicas: 3, partitions: 8, clients: 3, limits: {} }
  const cluster = new SimulatedCluster(new Simulator(seed), shape)
  cluster.boot()
  expect(cluster.runTo(20_000, () => cluster.isHealthy)).toBe(true)
  cluster.run(6_000)
  return cluster
}

function read(cluster: SimulatedCluster, key: string): number {
  let value: number | undefined
  const call = { kind: 'get', key: utf8(key), consistency: 'strong' } as const
  cluster.clients[0]?.call(call, 5_000, (outcome) => {
    const stored = outcome.ok && outcome.kind === 'get' ? outcome.record?.value : undefined
    if (outcome.ok) value = Number(new TextDecoder().decode(stored ?? utf8('0')))
  })
  expect(cluster.runTo(5_000, () => value !== undefined)).toBe(true)
  return value ?? Number.NaN
}

const at = (sorted: readonly number[], share: number): number =>
  sorted[Math.floor(sorted.length * share)] ?? Number.NaN

test('sheds a tenfold overload, serves the rest in time and recovers', () => {
  const cluster = startCluster('overload')
  for (const { disk } of cluster.nodes) disk.syncDelayMs = 150
  const load = new Load(cluster, 4_000)
  cluster.run(scaled(2_000, 4_000))
  for (const { server } of cluster.nodes) {
    expect(server?.requestHandler.inFlight).toBeLessThan(2_048)
  }
  load.stop()
  expect(cluster.runTo(2 * TIMEOUT_MS, () => load.inFlight === 0)).toBe(true)
  const served = load.times('')
  const shed = load.times('overloaded')
  expect(served.length).toBeGreaterThan(2_000)
  expect(shed.length).toBeGreaterThan(served.length / 4)
  expect(at(shed, 0.5)).toBeLessThanOrEqual(50)
  expect(at(served, 0.9)).toBeLessThan(TIMEOUT_MS)
  expect(load.ended.length - served.length - shed.length).toBeLessThan(served.length / 10)

  for (const { disk } of cluster.nodes) disk.syncDelayMs = 0
  cluster.run(2_000)
  expect(cluster.isHealthy).toBe(true)
  expect(cluster.pendingRequests).toBeUndefined()
  for (const [key, { sure, unsure }] of load.applied) {
    const value = read(cluster, key)
    expect(value, key).toBeGreaterThanOrEqual(sure)
    expect(value, key).toBeLessThanOrEqual(sure + unsure)
  }
  cluster.run(1_000)
  expect(cluster.divergence).toBeUndefined()
})

test('no request fails two seconds after a disk stall', () => {
  const cluster = startCluster('stall')
  const disks = (ms: number): void => {
    for (const { disk } of cluster.nodes) disk.syncDelayMs = ms
  }
  disks(50)
  const load = new Load(cluster, 300)
  cluster.run(500)
  disks(400)
  cluster.run(500)
  disks(50)
  cluster.run(2_000)
  const before = load.ended.length
  cluster.run(300)
  const codes = load.ended.slice(before).map(({ code }) => code)
  expect(codes.length).toBeGreaterThan(300)
  expect(codes.filter((code) => code !== '')).toEqual([])
  load.stop()
})

test.each([512, 1_000])('none of %i callers times out while newer calls pass it', (callers) => {
  const shape = { nodes: 1, replicas: 1, partitions: 4, clients: 1, limits: {} }
  const cluster = new SimulatedCluster(new Simulator('waiting'), shape)
  cluster.boot()
  expect(cluster.runTo(20_000, () => cluster.isHealthy)).toBe(true)
  const [node, client] = [cluster.nodes[0], cluster.clients[0]]
  assert(node !== undefined && client !== undefined, 'the cluster has a node and a client')
  node.disk.syncDelayMs = 400
  const failures: string[] = []
  let calls = 0
  const put = (): void => {
    const operation = { type: 'put', key: utf8(`key ${calls++}`), value: utf8('v') } as const
    const { router } = client
    const limits = { timeoutMs: 5_000, hasFixedDeadline: true, queues: true }
    const start = (timeoutMs: number, done: OnOutcome<'mutate'>) =>
      router.call({ kind: 'mutate', operation }, { timeoutMs, queues: true }, done)
    router.window.run(limits, costOf(operation), start, (outcome) => {
      if (!outcome.ok) failures.push(outcome.failure.code)
      client.process.timers.after(0, put)
    })
  }
  for (let i = 0; i < callers; i++) put()
  cluster.run(20_000)
  expect(node.server?.requestLog.shed).toBeGreaterThan(0)
  expect(calls).toBeGreaterThan(9 * callers)
  expect(new Set(failures)).toEqual(new Set())
})

test('an idle partition at its session limit accepts new clients later', () => {
  const cluster = new SimulatedCluster(new Simulator('crowded'), {
    nodes: 3,
    replicas: 3,
    partitions: 1,
    clients: 12,
    limits: {},
    stateLimits: { sessionsMax: 10, unusedMsMin: 5_000 }
  })
  cluster.boot()
  expect(cluster.runTo(20_000, () => cluster.isHealthy)).toBe(true)
  const put = (client: number): string | undefined => {
    let code: string | undefined
    const operation = { type: 'put', key: utf8('a'), value: utf8(`${client}`) } as const
    cluster.clients[client]?.call({ kind: 'mutate', operation }, TIMEOUT_MS, (outcome) => {
      code = outcome.ok ? '' : outcome.failure.code
    })
    cluster.runTo(TIMEOUT_MS * 2, () => code !== undefined)
    return code
  }
  const codes = cluster.clients.map((_, i) => put(i))
  expect(codes.slice(0, 5)).toEqual(['', '', '', '', ''])
  expect(codes.slice(-2)).toEqual(['overloaded', 'overloaded'])
  cluster.run(6_000)
  expect(put(11)).toBe('')
})
