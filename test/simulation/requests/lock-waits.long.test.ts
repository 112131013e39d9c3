import { expect, test } from 'vitest'
import { utf8 } from '../../../src/base/protocol/bytes.ts'
import type { CallContext } from '../../../src/client/operations/call-context.ts'
import { createCallContext } from '../../../src/client/operations/call-context.ts'
import { releaseGrant } from '../../../src/client/operations/locks/lock-acquire.ts'
import type { Grant } from '../../../src/client/operations/locks/lock-renewal.ts'
import type { CallOutcome } from '../../../src/client/routing/calls/types.ts'
import type { RequestRouter } from '../../../src/client/routing/request-router.ts'
import { WAITING_MAX } from '../../../src/core/replication/partition/held-requests.ts'
import type { SimulatedClient } from '../../../src/testing/simulation/client.ts'
import type { SimulatedNode } from '../../../src/testing/simulation/node.ts'
import { awaitResult, startCluster } from '../../support/simulation/cluster.ts'
import type { ClusterOptions } from '../../support/simulation/simulated-cluster.ts'

// Goal: a client with thousands of waits learns of each grant at once, and is otherwise silent.

const WAITS = 10_000
const OPTIONS = { timeoutMs: 30_000 }
/** So long that no renewal reports a grant, or finds a new leader. */
const TTL_MS = 3_600_000
const AT_ONCE_MS = 100

type Path = 'a direct link' | 'a relay' | "a node's own client"

/** All locks are in one partition, which is the hardest case for its leader and for the router. */
class Waits {
  readonly cluster
  readonly waiter: CallContext
  sent = 0
  steps = 0
  readonly #holder: CallContext
  readonly #held: Grant[] = []
  readonly #granted = new Set<number>()

  constructor(path: Path, options: Partial<ClusterOptions> = {}) {
    const shape = { partitions: 1, clients: 2, checksInvariants: false, ...options }
    this.cluster = startCluster(path, options.nodes ?? 3, 0, shape)
    const [holder, waiter] = this.cluster.clients as [SimulatedClient, SimulatedClient]
    // The leaders are balanced first.
    this.cluster.run(15_000)
    const entry = this.cluster.nodes.find((node) => node !== this.leader) ?? this.leader
    const others = this.cluster.nodes.filter((node) => node !== entry).map(({ name }) => name)
    if (path === 'a relay') {
      this.cluster.network.setFirewall(waiter.name, others)
      waiter.restart()
    }
    const router = path === "a node's own client" ? entry.server?.localClient : waiter.router
    this.#holder = createCallContext(holder.router)
    this.waiter = this.#observe(router as RequestRouter)
    this.cluster.run(3_000)
  }

  get leader(): SimulatedNode {
    const leads = ({ server }: SimulatedNode) => server?.nodeReplicas.get(1)?.mayServe
    return this.cluster.nodes.find(leads) as SimulatedNode
  }

  get polls(): number {
    return this.leader?.server?.nodeReplicas.get(1)?.lockWaits.count ?? 0
  }

  add(count: number, suffix = ''): void {
    const first = this.#held.length
    const numbers = Array.from({ length: count }, (_, i) => first + i)
    const acquire = ({ locks }: CallContext, i: number, done: (grant: Grant) => void): void => {
      const name = { key: utf8(`shard/${i}${suffix}`), isInternal: false, shared: false }
      const spec = { ...name, ttlMs: TTL_MS, waitMs: Number.POSITIVE_INFINITY, owner: '' }
      locks.acquire(spec, OPTIONS, (outcome) => {
        if (!outcome.ok) throw new Error(outcome.failure.message)
        done(outcome.grant)
      })
    }
    for (const i of numbers) acquire(this.#holder, i, (grant) => this.#held.splice(i, 0, grant))
    expect(this.cluster.runTo(30_000, () => this.#held.length === first + count)).toBe(true)
    for (const i of numbers) acquire(this.waiter, i, () => this.#granted.add(i))
    this.cluster.run(10_000)
  }

  /** Releases the lock that was taken last. Returns the time until a waiter has got it. */
  handOverMs(): number {
    const before = this.#granted.size
    const grant = this.#held.pop() as Grant
    awaitResult(this.cluster, (done) => releaseGrant(this.#holder, grant, OPTIONS, () => done(0)))
    const start = this.cluster.sim.now
    this.cluster.runTo(10_000, () => this.#granted.size > before)
    return this.cluster.sim.now - start
  }

  expectServed(): void {
    const get = { kind: 'get', key: utf8('other'), consistency: 'strong' } as const
    for (let i = 0; i < 20; i++) {
      const outcome = awaitResult<CallOutcome>(this.cluster, (done) =>
        this.waiter.call(get, { timeoutMs: AT_ONCE_MS }, done)
      )
      expect(outcome).toMatchObject({ ok: true })
    }
  }

  /** Passes on the waiter's calls, and counts its polls and how often the router looks at one. */
  #observe(router: RequestRouter): CallContext {
    const { clock, timers, random } = router
    const call: RequestRouter['call'] = (operation, options, done) => {
      if (operation.kind !== 'await-grant') return router.call(operation, options, done)
      this.sent++
      const has = (target: object, name: PropertyKey): boolean => {
        this.steps++
        return name in target
      }
      return router.call(new Proxy<typeof operation>(operation, { has }), options, done)
    }
    return createCallContext({ call, clock, timers, random })
  }

  increaseIn(ms: number, counter: 'sent' | 'steps'): number {
    const before = this[counter]
    this.cluster.run(ms)
    return this[counter] - before
  }
}

const PATHS: readonly Path[] = ['a direct link', 'a relay', "a node's own client"]

test.each(PATHS)('grants arrive at once over %s, also from a new leader', (path) => {
  const waits = new Waits(path)
  const { cluster } = waits
  waits.add(WAITS)
  expect(waits.polls).toBe(WAITS)
  waits.expectServed()
  expect(waits.handOverMs()).toBeLessThan(AT_ONCE_MS)
  expect(waits.increaseIn(20_000, 'steps')).toBe(0)

  // The kernel resets the connections of a killed process.
  const { leader } = waits
  for (const { name } of [...cluster.nodes, ...cluster.clients])
    cluster.network.reset(leader.name, name)
  leader.kill()
  expect(cluster.runTo(10_000, () => waits.leader !== undefined)).toBe(true)
  expect(cluster.runTo(2_000, () => waits.polls === WAITS - 1)).toBe(true)
  expect(waits.handOverMs()).toBeLessThan(AT_ONCE_MS)
  waits.expectServed()
})

test.each([
  ['one node', { nodes: 1, replicas: 1 }],
  ['many partitions', { partitions: 16 }]
])('grants arrive at once with %s', (_, options) => {
  const waits = new Waits('a direct link', options)
  waits.add(WAITS)
  for (let i = 0; i < 10; i++) expect(waits.handOverMs()).toBeLessThan(AT_ONCE_MS)
})

test('a leader that steps down causes work in proportion to the waits', () => {
  const count = 2_000
  const waits = new Waits('a direct link')
  const { cluster, leader } = waits
  waits.add(count)
  waits.steps = 0
  const others = cluster.nodes.filter((node) => node !== leader).map(({ name }) => name)
  cluster.network.partition([leader.name], others)
  const hasMoved = (): boolean => waits.leader !== leader && waits.polls === count
  expect(cluster.runTo(10_000, hasMoved)).toBe(true)
  expect(waits.steps).toBeLessThan(200 * count)
  expect(waits.handOverMs()).toBeLessThan(AT_ONCE_MS)
})

test('polls beyond the limit of a partition become rare, and delay no other call', () => {
  const refused = 1_000
  const waits = new Waits('a direct link', { nodes: 1, replicas: 1 })
  waits.add(WAITING_MAX + refused)
  expect(waits.polls).toBe(WAITING_MAX)
  waits.expectServed()
  waits.cluster.run(60_000)
  expect(waits.increaseIn(30_000, 'sent')).toBeLessThanOrEqual(2 * refused)
})

test('a node limits the size of the polls that it holds for all its partitions', () => {
  const waits = new Waits('a direct link', { nodes: 1, replicas: 1, partitions: 4 })
  waits.add(17_000, 'x'.repeat(4_000))
  expect(waits.leader.server?.requestHandler.inFlight).toBeGreaterThan(WAITS)
  expect(waits.leader.server?.requestHandler.inFlightBytes).toBeLessThan(64 * 1024 * 1024)
  waits.expectServed()
})

test('a relay that has no room for more polls still forwards other calls', () => {
  const waits = new Waits('a relay', { partitions: 4, logs: 1 })
  waits.add(21_000)
  expect(Math.max(...waits.cluster.nodes.map(({ server }) => server?.forwarder.size ?? 0))).toBe(
    20_000
  )
  waits.expectServed()
})
