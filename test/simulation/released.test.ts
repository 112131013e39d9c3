import { expect, test } from 'vitest'
import { changeCluster, type PlacementStatusOutcome } from '../../src/operations/cluster-admin.ts'
import { utf8 } from '../../src/protocol/bytes.ts'
import { SYSTEM_GROUP } from '../../src/protocol/ids.ts'
import type { ReplicaObserver } from '../../src/replication/ports.ts'
import type { RequestRouter } from '../../src/routing/request-router.ts'
import type { NodeServer } from '../../src/server/node.ts'
import type { NodeDeps } from '../../src/server/ports.ts'
import type { SimulatedCluster } from '../../src/simulation/cluster.ts'
import { addressOf, type SimulatedNode } from '../../src/simulation/node.ts'
import { releasedBuild } from '../processes/released.ts'
import { awaitResult, fill, missingKeys, requestChange, startCluster } from './harness/cluster.ts'

// Goal: the released build interoperates with this one. Method: run its compiled nodes and clients
// in simulated clusters, with all invariant checks.

interface Released {
  readonly Node: typeof NodeServer
  readonly Driver: typeof RequestRouter
}

/** Pairs of a member's current name and its name in the released build. */
const RENAMED = [
  ['formation', 'forming'],
  ['observer', 'onlooker'],
  ['onRemoved', 'dismissed'],
  ['flushOverheadBytes', 'flushRoomBytes'],
  ['notReadyReasons', 'unready'],
  ['diskMonitor', 'room'],
  ['snapshotMetadataAt', 'markAt'],
  ['onOpened', 'opened'],
  ['onEvent', 'passes'],
  ['onReady', 'obeys'],
  ['wrapRead', 'reads'],
  ['wrapResolver', 'inquires'],
  ['onConfirm', 'confirms'],
  ['onSend', 'sends'],
  ['onExecuted', 'ran'],
  ['onApplied', 'applied'],
  ['isExpired', 'isOver'],
  ['pushAfterMs', 'waitedForMsMax'],
  ['queryStatus', 'ask'],
  ['push', 'settle']
] as const

const build = releasedBuild()
const released = build === undefined ? undefined : await load(build.module)

/** Makes each renamed member of `object` available under both names. */
function withAliases<T extends object>(object: T): T {
  for (const [current, old] of RENAMED) {
    if (current in object === old in object) continue
    const [name, alias] = current in object ? [current, old] : [old, current]
    const get = (): unknown => Reflect.get(object, name)
    Object.defineProperty(object, alias, { get, enumerable: true })
  }
  return object
}

function adaptObserver(observer: ReplicaObserver): ReplicaObserver {
  return withAliases<ReplicaObserver>({
    ...observer,
    onOpened: (replica) => {
      withAliases(replica.raft)
      observer.onOpened(replica)
    },
    wrapRead: (replica, read) => withAliases(observer.wrapRead(replica, withAliases(read))),
    wrapResolver: (resolver) => withAliases(observer.wrapResolver(withAliases(resolver)))
  })
}

async function load(module: (file: string) => string): Promise<Released> {
  const Base: typeof NodeServer = (await import(module('node/machine.js'))).NodeMachine
  const Node = new Proxy(Base, {
    construct: (_, [deps]: [NodeDeps]) => {
      const observer = deps.observer && adaptObserver(deps.observer)
      const limits = withAliases({ ...deps.limits })
      return withAliases(new Base(withAliases({ ...deps, observer, limits })))
    }
  })
  return { Node, Driver: (await import(module('client/driver.js'))).ClientDriver }
}

function startReleasedCluster(seed: string, { Node }: Released): SimulatedCluster {
  const cluster = startCluster(seed, 3, 0, { version: 1, program: Node })
  // Released nodes have no `versions`, unlike current nodes that are limited to version 1.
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

/** Increments a counter with a released client until the returned function is called. */
function count(cluster: SimulatedCluster, { Driver }: Released): () => object {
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

test.skipIf(released === undefined)(
  'a released client loses no write during a rolling update, rollback and upgrade',
  () => {
    const old = released as Released
    const cluster = startReleasedCluster('updates', old)
    fill(cluster, 20)
    const stop = count(cluster, old)
    for (const program of [undefined, old.Node, undefined]) {
      for (const node of cluster.nodes) replace(cluster, node, program)
      expect(cluster.nodes[0]?.server?.membership.map?.clusterVersion).toBe(1)
    }
    expect(requestChange(cluster, { type: 'upgrade', version: 2 })).toBe('')
    cluster.run(5_000)
    expect(cluster.nodes.map(({ server }) => server?.versions.cluster)).toEqual([2, 2, 2])
    expect(stop()).toEqual({ failures: [], isMany: true, lost: 0 })
    expect(missingKeys(cluster, 20)).toEqual([])
    // The counter's partition may be returning to its preferred leader, now that it is idle.
    cluster.runTo(1_000, () => cluster.divergence === undefined)
    expect(cluster.divergence).toBe(undefined)
    expect(cluster.network.malformed).toEqual([])

    const [node] = cluster.nodes as [SimulatedNode]
    node.kill(false)
    node.program = old.Node
    expect(() => node.boot()).toThrow(/format version 2.*this one knows 1/)
  }
)

test.skipIf(released === undefined)('an upgrade fails under a released leader', () => {
  const cluster = startReleasedCluster('old leader', released as Released)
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
