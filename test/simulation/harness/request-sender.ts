import { utf8 } from '../../../src/protocol/bytes.ts'
import { encodeCommand } from '../../../src/protocol/command.ts'
import type { Request } from '../../../src/protocol/request.ts'
import type { ReplyContent } from '../../../src/replication/commands.ts'
import type { Replica } from '../../../src/replication/replica.ts'
import { SimulatedCluster } from '../../../src/simulation/cluster.ts'
import type { SimulatedNode } from '../../../src/simulation/node.ts'
import { Simulator } from '../../../src/simulation/simulator.ts'

const GROUP = 1
/** What all requests are about. */
export const KEY = utf8('key')

/** A cluster at work, and who leads its only partition. */
export interface SinglePartition {
  readonly cluster: SimulatedCluster
  readonly leader: SimulatedNode
  readonly replica: Replica
  /** Cuts the leader off from the other nodes, not from the client. */
  readonly isolateLeader: () => void
}

export function startSinglePartition(seed: string): SinglePartition {
  const shape = { nodes: 3, replicas: 3, partitions: 1, clients: 1, limits: {} }
  const cluster = new SimulatedCluster(new Simulator(seed), shape)
  cluster.boot()
  if (!cluster.runTo(20_000, () => cluster.isHealthy)) throw new Error('the cluster is not formed')
  cluster.run(6_000)
  const leader = cluster.nodes.find(({ server }) => server?.host.get(GROUP)?.isLeader)
  const replica = leader?.server?.host.get(GROUP)
  if (leader === undefined || replica === undefined) throw new Error('nobody leads')
  const others = cluster.nodes.filter((node) => node !== leader).map(({ name }) => name)
  const isolateLeader = (): void => void cluster.network.partition([leader.name], others, 'both')
  return { cluster, leader, replica, isolateLeader }
}

/** Requests of one sender at the door of a node. */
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

  send(kind: 'get' | 'mutate', timeoutMs: number): number {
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
      body: kind === 'get' ? KEY : put(id)
    }
    this.#node.server?.requestHandler.handle(
      'sender',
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

  /** Time goes by, in which all turns are long. */
  runWithLag(cluster: SimulatedCluster, ms: number): void {
    for (const until = cluster.sim.now + ms; cluster.sim.now < until; ) {
      this.reportLag()
      cluster.run(50)
    }
  }

  /** Has the door believe that turns are long. */
  reportLag(): void {
    const { server } = this.#node
    const now = server?.host.clock.monotonic() ?? 0
    for (let i = 0; i < 30; i++) server?.requestHandler.tick(now, 50)
  }

  get waiting(): number {
    return this.#node.server?.requestHandler.waiting ?? Number.NaN
  }

  /** Codes of the answers so far, with how often each came. */
  get codes(): Record<string, number> {
    const codes: Record<string, number> = {}
    for (const { code } of this.answers) codes[code] = (codes[code] ?? 0) + 1
    return codes
  }
}

function put(seq: number): Uint8Array {
  const operation = { type: 'put', key: KEY, value: utf8(String(seq)) } as const
  return encodeCommand({ session: 'a'.repeat(32), seq, ackedUpTo: 0, knownApplied: 0, operation })
}
