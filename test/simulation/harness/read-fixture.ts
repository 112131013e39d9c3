import { assert, expect } from 'vitest'
import { utf8, utf8Text } from '../../../src/base/protocol/bytes.ts'
import { readSnapshot } from '../../../src/client/operations/transactions/consistent-get.ts'
import { groupOf } from '../../../src/client/routing/calls/transaction-plan.ts'
import type { CallOperation, CallOutcome } from '../../../src/client/routing/calls/types.ts'
import type { RequestRouter } from '../../../src/client/routing/request-router.ts'
import type { NodeServer } from '../../../src/core/server/node.ts'
import type { SimulatedNode } from '../../../src/testing/simulation/node.ts'
import { startCluster } from '../../support/simulation/cluster.ts'
import type {
  ClusterOptions,
  SimulatedCluster
} from '../../support/simulation/simulated-cluster.ts'
import { routerContext } from './callers.ts'

export const PARTITIONS = 8
const OPTIONS = { timeoutMs: 10_000 }

export const serverOf = ({ server }: SimulatedNode): NodeServer => server as NodeServer

/** A cluster in which every node has all partitions, by default in one log. */
export class ReadFixture {
  readonly cluster: SimulatedCluster

  constructor(nodes: number, options: Partial<ClusterOptions> = {}) {
    const shape = { partitions: PARTITIONS, logs: 1, replicas: nodes, ...options }
    this.cluster = startCluster('strong reads', nodes, 0, shape)
    this.put('warm', 'up')
    // Lets the preferred leaders take over, and the nodes agree on the time.
    this.cluster.run(6_000)
  }

  get client(): RequestRouter {
    return this.cluster.clients[0]?.router as RequestRouter
  }

  replicaOf(node: SimulatedNode, key: string) {
    return node.server?.nodeReplicas.get(groupOf(utf8(key), PARTITIONS))
  }

  leaderOf(key: string): SimulatedNode {
    return this.cluster.nodes.find((node) => this.replicaOf(node, key)?.isLeader) as SimulatedNode
  }

  followersOf(key: string): [SimulatedNode, SimulatedNode, ...SimulatedNode[]] {
    const [first, second, ...rest] = this.cluster.nodes.filter((one) => one !== this.leaderOf(key))
    assert(first !== undefined && second !== undefined)
    return [first, second, ...rest]
  }

  call(operation: CallOperation, router = this.client): CallOutcome {
    return this.#await((done) => router.call(operation, OPTIONS, done))
  }

  put(key: string, value: string, ttl: { ttlMs?: number } = {}): void {
    const operation = { type: 'put', key: utf8(key), value: utf8(value), ...ttl } as const
    expect(this.call({ kind: 'mutate', operation })).toMatchObject({ ok: true })
  }

  /** Commits across logs, and returns the key whose intent is still unresolved. */
  leaveIntent(keys: readonly string[], value: string): string {
    for (const { disk } of this.cluster.nodes) disk.syncDelayMs = 300
    const writes = keys.map((key) => ({ type: 'put', key: utf8(key), value: utf8(value) }) as const)
    const outcome = this.call({ kind: 'transact', checks: [], writes })
    expect(outcome).toMatchObject({ decision: { type: 'committed' } })
    const hasIntent = (key: string) =>
      this.replicaOf(this.leaderOf(key), key)?.state.transactions.intentOn(utf8(key))
    return keys.find(hasIntent) ?? assert.fail('no key has an intent')
  }

  get(key: string, router = this.client): string | undefined {
    const outcome = this.call({ kind: 'get', key: utf8(key), consistency: 'strong' }, router)
    assert(outcome.ok && outcome.kind === 'get', JSON.stringify(outcome))
    return outcome.record && utf8Text(outcome.record.value)
  }

  getMany(keys: readonly string[], router = this.client): (string | undefined)[] {
    return this.#await((done) =>
      readSnapshot(routerContext(router), keys.map(utf8), OPTIONS, (outcome) => {
        assert(outcome.ok, JSON.stringify(outcome))
        done(outcome.records.map((record) => record && utf8Text(record.value)))
      })
    )
  }

  /** Puts the nodes 100 ms apart, and counts the round trips between them that `run` takes. */
  roundTrips(run: () => void): number {
    const { network, nodes, sim } = this.cluster
    const isNode = (peer: string): boolean => nodes.some(({ name }) => name === peer)
    network.delay = (from, to) => (isNode(from) && isNode(to) ? 50 : 0.1)
    const start = sim.now
    run()
    return Math.round((sim.now - start) / 100)
  }

  /** Stops at the very event that brings the result. */
  #await<T>(start: (done: (result: T) => void) => void): T {
    const { sim } = this.cluster
    const results: T[] = []
    start((result) => results.push(result))
    assert(sim.runWhile(sim.now + 20_000, () => results.length > 0))
    return results[0] as T
  }
}
