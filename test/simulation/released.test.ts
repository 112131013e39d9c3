import { expect, test } from 'vitest'
import { changeCluster, type PlacementStatusOutcome } from '../../src/operations/cluster-admin.ts'
import { utf8 } from '../../src/protocol/bytes.ts'
import { SYSTEM_GROUP } from '../../src/protocol/ids.ts'
import type { RequestRouter } from '../../src/routing/request-router.ts'
import type { NodeServer } from '../../src/server/node.ts'
import type { SimulatedCluster } from '../../src/simulation/cluster.ts'
import { addressOf, type SimulatedNode } from '../../src/simulation/node.ts'
import { releasedBuild } from '../processes/released.ts'
import { awaitResult, fill, missingKeys, requestChange, startCluster } from './harness/cluster.ts'

// Goal: the released build works beside this one. Method: its own nodes and clients, as they were
// compiled then, in simulated clusters with nodes of this build.

interface Released {
  readonly Node: typeof NodeServer
  readonly Driver: typeof RequestRouter
}

const build = releasedBuild()
const released = build === undefined ? undefined : await load(build.module)

async function load(module: (file: string) => string): Promise<Released> {
  const node = (await import(module('node/machine.js'))) as { NodeMachine: typeof NodeServer }
  const client = (await import(module('client/driver.js'))) as {
    ClientDriver: typeof RequestRouter
  }
  return { Node: node.NodeMachine, Driver: client.ClientDriver }
}

/** Three nodes of the released build. */
function formedThen(seed: string, { Node }: Released): SimulatedCluster {
  const cluster = startCluster(seed, 3, 0, { version: 1, program: Node })
  // What tells it from a node of this build that is only limited to version 1.
  expect(cluster.nodes.map(({ server }) => server?.versions)).toEqual(Array(3).fill(undefined))
  return cluster
}

function replace(cluster: SimulatedCluster, node: SimulatedNode, program?: typeof NodeServer) {
  node.kill(cluster.sim.random.fork(`${cluster.sim.now}`).below(2) === 0)
  node.program = program
  node.version = undefined
  node.boot()
  expect(cluster.runTo(20_000, () => cluster.isHealthy)).toBe(true)
}

/** Counts with a client of the released build; the result ends that and says what came of it. */
function count(cluster: SimulatedCluster, { Driver }: Released): () => object {
  const life = cluster.sim.spawn('released client')
  const transport = cluster.network.endpoint(life, 'released', 'client', '')
  const seeds = cluster.nodes.map(({ name }) => addressOf(name))
  const driver = new Driver({ ...life, transport, seeds })
  driver.start(() => {})
  const key = utf8('count')
  const failures: string[] = []
  let counted = 0
  let isOver = false
  const next = (): void => {
    const operation = { type: 'increment', key, by: 1 } as const
    driver.call({ kind: 'mutate', operation }, { timeoutMs: 10_000 }, (outcome) => {
      if (outcome.ok) counted++
      else failures.push(outcome.failure.message)
      if (!isOver) next()
    })
  }
  next()
  return () => {
    isOver = true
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

test.skipIf(released === undefined)(
  'nodes are updated one by one, put back, updated and upgraded while released clients write',
  () => {
    const then = released as Released
    const cluster = formedThen('updates', then)
    fill(cluster, 20)
    const stop = count(cluster, then)
    for (const program of [undefined, then.Node, undefined]) {
      for (const node of cluster.nodes) replace(cluster, node, program)
      expect(cluster.nodes[0]?.server?.membership.map?.clusterVersion).toBe(1)
    }
    expect(requestChange(cluster, { type: 'upgrade', version: 2 })).toBe('')
    cluster.run(5_000)
    expect(cluster.nodes.map(({ server }) => server?.versions.cluster)).toEqual([2, 2, 2])
    expect(stop()).toEqual({ failures: [], isMany: true, lost: 0 })
    expect(missingKeys(cluster, 20)).toEqual([])
    expect(cluster.divergence).toBe(undefined)
    expect(cluster.network.malformed).toEqual([])

    const [node] = cluster.nodes as [SimulatedNode]
    node.kill(false)
    node.program = then.Node
    expect(() => node.boot()).toThrow(/format version 2.*this one knows 1/)
  }
)

test.skipIf(released === undefined)('a released node that leads is named by an upgrade', () => {
  const cluster = formedThen('old leader', released as Released)
  const isLeader = ({ server }: SimulatedNode): boolean =>
    server?.host.get(SYSTEM_GROUP)?.isLeader === true
  const leader = cluster.nodes.find(isLeader)
  for (const node of cluster.nodes) if (node !== leader) replace(cluster, node)
  expect(cluster.nodes.filter(isLeader)).toEqual([leader])
  const driver = cluster.clients[0]?.router as RequestRouter
  const outcome = awaitResult<PlacementStatusOutcome>(cluster, (done) =>
    changeCluster(driver, { type: 'upgrade', version: 2 }, { timeoutMs: 10_000 }, done)
  )
  const message = expect.stringContaining(`node ${leader?.name} runs version 1`)
  expect(outcome).toMatchObject({ failure: { code: 'too_few_nodes', message } })
  expect(cluster.network.malformed).toEqual([])
})
