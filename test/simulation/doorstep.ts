import { utf8 } from '../../src/protocol/bytes.ts'
import { encodeCommand } from '../../src/protocol/command.ts'
import type { Request } from '../../src/protocol/request.ts'
import type { ReplyContent } from '../../src/replication/commands.ts'
import type { Replica } from '../../src/replication/replica.ts'
import { SimulatedCluster } from '../../src/simulation/cluster.ts'
import type { SimulatedNode } from '../../src/simulation/node.ts'
import { World } from '../../src/simulation/world.ts'

const GROUP = 1
/** What all requests are about. */
export const KEY = utf8('key')

/** A cluster at work, and who leads its only partition. */
export interface Formed {
  readonly cluster: SimulatedCluster
  readonly leader: SimulatedNode
  readonly replica: Replica
  /** Cuts the leader off from the other nodes, not from the client. */
  readonly cutOff: () => void
}

export function formed(seed: string): Formed {
  const shape = { nodes: 3, replicas: 3, partitions: 1, clients: 1, limits: {} }
  const cluster = new SimulatedCluster(new World(seed), shape)
  cluster.boot()
  if (!cluster.runTo(20_000, () => cluster.isHealthy)) throw new Error('the cluster is not formed')
  cluster.run(6_000)
  const leader = cluster.nodes.find(({ machine }) => machine?.host.get(GROUP)?.isLeader)
  const replica = leader?.machine?.host.get(GROUP)
  if (leader === undefined || replica === undefined) throw new Error('nobody leads')
  const others = cluster.nodes.filter((node) => node !== leader).map(({ name }) => name)
  const cutOff = (): void => void cluster.network.cut([leader.name], others, 'both')
  return { cluster, leader, replica, cutOff }
}

/** Requests of one sender at the door of a node. */
export class Sender {
  readonly answers: ReplyContent[] = []
  readonly #node: SimulatedNode
  #lastId = 0

  constructor(node: SimulatedNode) {
    this.#node = node
  }

  get inside(): number {
    return this.#node.machine?.requestHandler.inFlight ?? Number.NaN
  }

  send(kind: 'get' | 'mutate', timeoutMs: number): number {
    const map = this.#node.machine?.view()?.map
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
    this.#node.machine?.requestHandler.handle(
      'sender',
      request,
      (answer) => void this.answers.push(answer)
    )
    return id
  }

  giveUp(id: number): void {
    this.#node.machine?.requestHandler.cancel('sender', id)
  }

  leave(): void {
    this.#node.machine?.requestHandler.onLinkDown('sender')
  }

  /** Time goes by, in which all turns are long. */
  crawl(cluster: SimulatedCluster, ms: number): void {
    for (const until = cluster.world.now + ms; cluster.world.now < until; ) {
      this.narrow()
      cluster.run(50)
    }
  }

  /** Has the door believe that turns are long. */
  narrow(): void {
    const { machine } = this.#node
    const now = machine?.host.clock.monotonic() ?? 0
    for (let i = 0; i < 30; i++) machine?.requestHandler.tick(now, 50)
  }

  get waiting(): number {
    return this.#node.machine?.requestHandler.waiting ?? Number.NaN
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
