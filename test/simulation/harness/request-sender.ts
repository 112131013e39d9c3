import { utf8 } from '../../../src/base/protocol/bytes.ts'
import { encodeCommand, type Operation } from '../../../src/base/protocol/commands/command.ts'
import type { Request } from '../../../src/base/protocol/links/request.ts'
import type { Replica } from '../../../src/core/replication/replica.ts'
import type { ReplyContent } from '../../../src/core/replication/replies.ts'
import type { NodeLimits } from '../../../src/core/runtime/limits.ts'
import type { SimulatedNode } from '../../../src/testing/simulation/node.ts'
import { Simulator } from '../../../src/testing/simulation/simulator.ts'
import { SimulatedCluster } from '../../support/simulation/simulated-cluster.ts'
import { CHAIN, prepareRound } from '../../support/state/rounds.ts'

const GROUP = 1
/** The key of all requests. */
export const KEY = utf8('key')

export interface SinglePartition {
  readonly cluster: SimulatedCluster
  readonly leader: SimulatedNode
  readonly replica: Replica
  /** Isolates the leader from its peers, but not from the client. */
  readonly isolateLeader: () => void
}

export function startSinglePartition(
  seed: string,
  limits: Partial<NodeLimits> = {}
): SinglePartition {
  const shape = { nodes: 3, replicas: 3, partitions: 1, clients: 1, limits }
  const cluster = new SimulatedCluster(new Simulator(seed), shape)
  cluster.boot()
  if (!cluster.runTo(20_000, () => cluster.isHealthy)) throw new Error('the cluster is not formed')
  cluster.run(6_000)
  const leader = cluster.nodes.find(({ server }) => server?.nodeReplicas.get(GROUP)?.isLeader)
  const replica = leader?.server?.nodeReplicas.get(GROUP)
  if (leader === undefined || replica === undefined) throw new Error('there is no leader')
  const others = cluster.nodes.filter((node) => node !== leader).map(({ name }) => name)
  const isolateLeader = (): void => void cluster.network.partition([leader.name], others, 'both')
  return { cluster, leader, replica, isolateLeader }
}

/** Passes requests directly to the request handler of a node. */
export class Sender {
  readonly answers: ReplyContent[] = []
  readonly #node: SimulatedNode
  #lastId = 0

  constructor(node: SimulatedNode) {
    this.#node = node
  }

  get inFlight(): number {
    return this.#node.server?.requestHandler.inFlight ?? Number.NaN
  }

  send(kind: 'get' | 'mutate', timeoutMs: number, valueBytes = 0): number {
    const body = kind === 'get' ? KEY : command(this.#lastId + 1, put(this.#lastId + 1, valueBytes))
    return this.#request('sender', { kind, timeoutMs, body })
  }

  sendBatch(count: number, valueBytes: number): number {
    const writes = Array(count).fill({ group: GROUP, operation: put(0, valueBytes) })
    const body = command(this.#lastId + 1, { type: 'write-batch', writes })
    return this.#request('sender', { kind: 'mutate', timeoutMs: 4_000, body })
  }

  /** Sends a PREPARE as the node `from`. */
  prepare(from: SimulatedNode, valueBytes = 0): number {
    const work = { checks: [], writes: [put(0, valueBytes)] }
    const operation = prepareRound(GROUP, work, GROUP + 1, CHAIN + this.#lastId)
    const body = command(this.#lastId + 1, operation)
    return this.#request(from.name, { kind: 'mutate', timeoutMs: 4_000, body })
  }

  #request(
    from: string,
    { kind, timeoutMs, body }: Pick<Request, 'kind' | 'timeoutMs' | 'body'>
  ): number {
    const map = this.#node.server?.view()?.map
    const id = ++this.#lastId
    const request: Request = {
      id,
      kind,
      clusterId: map?.clusterId ?? '',
      group: GROUP,
      epoch: map?.epoch ?? 0,
      timeoutMs,
      consistency: 'strong',
      minApplied: 0,
      principal: '',
      trace: '',
      body
    }
    this.#node.server?.requestHandler.handle(
      from,
      request,
      (answer) => void this.answers.push(answer)
    )
    return id
  }

  cancel(id: number): void {
    this.#node.server?.requestHandler.cancel('sender', id)
  }

  disconnect(): void {
    this.#node.server?.requestHandler.onLinkDown('sender')
  }

  runWithLag(cluster: SimulatedCluster, ms: number): void {
    for (const until = cluster.sim.now + ms; cluster.sim.now < until;) {
      this.reportLag()
      cluster.run(50)
    }
  }

  /** Reports event-loop lag, so that the handler lowers its concurrency limit. */
  reportLag(): void {
    const { server } = this.#node
    const now = server?.nodeReplicas.clock.monotonic() ?? 0
    for (let i = 0; i < 30; i++) server?.requestHandler.tick(now, 50)
  }

  get waiting(): number {
    return this.#node.server?.requestHandler.waiting ?? Number.NaN
  }

  /** The number of replies per error code. */
  get codes(): Record<string, number> {
    const codes: Record<string, number> = {}
    for (const { code } of this.answers) codes[code] = (codes[code] ?? 0) + 1
    return codes
  }
}

const put = (seq: number, valueBytes: number) =>
  ({ type: 'put', key: KEY, value: utf8(String(seq).padEnd(valueBytes)) }) as const

function command(seq: number, operation: Operation): Uint8Array {
  return encodeCommand({ session: 'a'.repeat(32), seq, ackedUpTo: 0, knownApplied: 0, operation })
}
