import { expect } from 'vitest'
import { utf8 } from '../../../src/base/protocol/bytes.ts'
import type { RequestRouter } from '../../../src/client/routing/request-router.ts'
import type { LogPort } from '../../../src/core/replication/partition/replica-port.ts'
import type { ReplicaObserver } from '../../../src/core/replication/ports.ts'
import type { NodeDeps } from '../../../src/core/runtime/ports.ts'
import type { NodeServer } from '../../../src/core/server/node.ts'
import type { ApplyResult, StateMachine } from '../../../src/core/state/state-machine.ts'
import { addressOf, type SimulatedNode } from '../../../src/testing/simulation/node.ts'
import { IS_LONG } from '../../scale.ts'
import { releasedBuild, withReleasedSource } from '../../support/processes/released.ts'
import { awaitResult, startCluster } from '../../support/simulation/cluster.ts'
import type {
  ClusterOptions,
  SimulatedCluster
} from '../../support/simulation/simulated-cluster.ts'

// Loads the nodes and clients of the releases, so that they run in simulated clusters.

export interface Released {
  readonly version: number
  readonly Node: typeof NodeServer
  readonly Driver: typeof RequestRouter
}

/** Pairs of a member's current name and its name in a release. */
const RENAMED = [
  ['nodeReplicas', 'host'],
  ['recentSize', 'historySize'],
  ['recentChangesMax', 'historyChangesMax'],
  ['recentBytesMax', 'historyBytesMax'],
  ['nodeRecentBytesMax', 'nodeHistoryBytesMax'],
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

const [firstBuild, secondBuild] = [IS_LONG ? releasedBuild(1) : undefined, releasedBuild(2)]
const first = firstBuild && (await loadFirst(firstBuild.module))
export const second = secondBuild && (await loadSecond(secondBuild.module))
export const third = await withReleasedSource(3, (module) => loadSource(3, module))
const fourth = await withReleasedSource(4, (module) => loadSource(4, module))
export const fifth = await withReleasedSource(5, (module) => loadSource(5, module))
export const earlier = [first, second, third, fourth, fifth].filter(
  (release) => release !== undefined
)
export const latest = await withReleasedSource(6, (module) => loadSource(6, module))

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

/** A released replica is its own log, with one partition. */
function addLog(replica: LogPort): void {
  const { group } = replica
  const states = (): object => {
    const host: StateMachine = Object.assign(Reflect.get(replica, 'state'), { group })
    return { host, applied: host.applied, groups: [group], partitions: [host] }
  }
  Object.defineProperties(replica, { log: { value: replica }, states: { get: states } })
}

function adaptLogs(observer: ReplicaObserver): ReplicaObserver {
  return {
    ...observer,
    onOpened: (replica) => {
      addLog(replica)
      observer.onOpened(replica)
    },
    // A released replica reports only the results.
    onExecuted: (log, entry, results: unknown) => {
      const applied = { touched: [log.states.host], created: [], adopted: [] }
      observer.onExecuted(log, entry, { ...applied, results: results as readonly ApplyResult[] })
    }
  }
}

function adaptNames(observer: ReplicaObserver): ReplicaObserver {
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

/** Lets a released node take today's dependencies, and shows its members under today's names. */
function adaptNode(
  Base: typeof NodeServer,
  adapt = (observer: ReplicaObserver): ReplicaObserver => observer
): typeof NodeServer {
  return new Proxy(Base, {
    construct: (_, [deps]: [NodeDeps]) => {
      const observer = deps.observer && adapt(deps.observer)
      const limits = withAliases({ ...deps.limits })
      const server = withAliases(new Base(withAliases({ ...deps, observer, limits })))
      withAliases(server.nodeReplicas.watches)
      if (server.services !== undefined) withAliases(server.services)
      return server
    }
  })
}

async function loadFirst(module: (file: string) => string): Promise<Released> {
  const { NodeMachine } = await import(module('node/machine.js'))
  const Node = adaptNode(NodeMachine, (observer) => adaptNames(adaptLogs(observer)))
  return { version: 1, Node, Driver: (await import(module('client/driver.js'))).ClientDriver }
}

async function loadSecond(module: (file: string) => string): Promise<Released> {
  const Node = adaptNode((await import(module('server/node.js'))).NodeServer, adaptLogs)
  const { RequestRouter: Driver } = await import(module('routing/request-router.js'))
  await (await import(module('protocol/partitioning.js'))).loadHash()
  return { version: 2, Node, Driver }
}

/** Loads the store without Redis, inspection and queues, which these tests do not call. */
async function loadSource(version: number, module: (file: string) => string): Promise<Released> {
  const Node = adaptNode((await import(module('core/server/node.ts'))).NodeServer)
  const { RequestRouter: Driver } = await import(module('client/routing/request-router.ts'))
  await (await import(module('base/protocol/partitioning.ts'))).loadHash()
  return { version, Node, Driver }
}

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
