import { expect } from 'vitest'
import { utf8 } from '../../../src/base/protocol/bytes.ts'
import type { RequestRouter } from '../../../src/client/routing/request-router.ts'
import type { NodeServer } from '../../../src/core/server/node.ts'
import { addressOf, type SimulatedNode } from '../../../src/testing/simulation/node.ts'
import { LATEST_RELEASE, withReleasedSource } from '../../support/processes/released.ts'
import { awaitResult, startCluster } from '../../support/simulation/cluster.ts'
import type {
  ClusterOptions,
  SimulatedCluster
} from '../../support/simulation/simulated-cluster.ts'

// Loads the nodes and clients of the previous release, so that they run in simulated clusters.

export interface Released {
  readonly version: number
  readonly Node: typeof NodeServer
  readonly Driver: typeof RequestRouter
}

/** The store without Redis, inspection and queues, which these tests do not call. */
export const latest = await withReleasedSource(
  LATEST_RELEASE,
  async (module): Promise<Released> => {
    const { NodeServer: Node } = await import(module('core/server/node.ts'))
    const { RequestRouter: Driver } = await import(module('client/routing/request-router.ts'))
    await (await import(module('base/protocol/partitioning.ts'))).loadHash()
    return { version: LATEST_RELEASE, Node, Driver }
  }
)

export function startReleasedCluster(
  seed: string,
  { version, Node }: Released,
  { nodes = 3, ...options }: Partial<ClusterOptions> = {}
): SimulatedCluster {
  const cluster = startCluster(seed, nodes, 0, { ...options, version, program: Node })
  expect(cluster.nodes.every(({ server }) => server instanceof Node)).toBe(true)
  return cluster
}

export function restart(
  cluster: SimulatedCluster,
  node: SimulatedNode,
  program?: typeof NodeServer
) {
  node.kill(cluster.sim.random.fork(`${cluster.sim.now}`).below(2) === 0)
  node.program = program
  node.version = undefined
  node.boot()
}

export function replace(
  cluster: SimulatedCluster,
  node: SimulatedNode,
  program?: typeof NodeServer
) {
  restart(cluster, node, program)
  expect(cluster.runTo(20_000, () => cluster.isHealthy)).toBe(true)
}

/** Increments a counter with a released client until the returned function is called. */
export function count(cluster: SimulatedCluster, { Driver }: Released): () => object {
  const process = cluster.sim.spawn('released client')
  const transport = cluster.network.endpoint(process, 'released', 'client', '')
  const seeds = cluster.nodes.map(({ name }) => addressOf(name))
  const driver = new Driver({ ...process, transport, seeds })
  driver.start(() => {})
  const key = utf8('count')
  const failures: string[] = []
  let counted = 0
  let isStopped = false
  const next = (): void => {
    const operation = { type: 'increment', key, by: 1 } as const
    driver.call({ kind: 'mutate', operation }, { timeoutMs: 10_000 }, (outcome) => {
      if (outcome.ok) counted++
      else failures.push(outcome.failure.message)
      if (!isStopped) next()
    })
  }
  next()
  return () => {
    isStopped = true
    cluster.run(1_000)
    const value = awaitResult<string>(cluster, (done) =>
      driver.call({ kind: 'get', key, consistency: 'strong' }, { timeoutMs: 10_000 }, (outcome) => {
        const found = outcome.ok && outcome.kind === 'get' ? outcome.record?.value : undefined
        done(found === undefined ? 'none' : Buffer.from(found).toString())
      })
    )
    return { failures, isMany: counted > 1_000, lost: counted - Number(value) }
  }
}
