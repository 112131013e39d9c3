import { expect } from 'vitest'
import { utf8 } from '../../../src/base/protocol/bytes.ts'
import type { ClusterView } from '../../../src/base/protocol/cluster/view.ts'
import {
  type Command,
  encodeCommand,
  type Operation
} from '../../../src/base/protocol/commands/command.ts'
import type { Request } from '../../../src/base/protocol/links/request.ts'
import { policyCall } from '../../../src/client/auth/administration.ts'
import type { CallOperation } from '../../../src/client/routing/calls/types.ts'
import { clusterStatus } from '../../../src/core/placement/status/cluster-status.ts'
import type { NodeServer } from '../../../src/core/server/node.ts'
import type { StateMachine } from '../../../src/core/state/state-machine.ts'
import type { SimulatedNode } from '../../../src/testing/simulation/node.ts'
import { Simulator } from '../../../src/testing/simulation/simulator.ts'
import { type ClusterOptions, SimulatedCluster } from '../simulation/simulated-cluster.ts'
import { USERS } from './users.ts'

export const GROUP = 1
export const INCREMENT = { type: 'increment', key: utf8('n'), by: 1 } as const

export type Content = Pick<Request, 'kind' | 'body'> & { readonly timeoutMs?: number }

export const idOf = (number: number): string => number.toString(16).padStart(32, '0')

/** A cluster with USERS, whose leader gets requests as if it had checked their permissions. */
export class Tables {
  readonly cluster: SimulatedCluster
  #lastNumber = 0

  constructor(options: Partial<ClusterOptions> = {}, hasUsers = true) {
    const shape = { nodes: 1, replicas: 1, partitions: 1, clients: 0, limits: {}, ...options }
    this.cluster = new SimulatedCluster(new Simulator('shares'), shape)
    this.cluster.boot()
    expect(this.cluster.runTo(20_000, () => this.cluster.isHealthy)).toBe(true)
    if (hasUsers) this.#change(policyCall({ type: 'user import', policy: USERS }))
  }

  get leader(): SimulatedNode {
    return this.cluster.nodes.find(
      ({ server }) => server?.nodeReplicas.get(GROUP)?.isLeader
    ) as SimulatedNode
  }

  get server(): NodeServer {
    return this.leader.server as NodeServer
  }

  get state(): StateMachine {
    return this.server.nodeReplicas.get(GROUP)?.state as StateMachine
  }

  restart(downMs = 0): void {
    const { cluster } = this
    for (const node of cluster.nodes) node.kill()
    cluster.run(downMs)
    for (const node of cluster.nodes) node.boot()
    cluster.run(6_000)
  }

  #change(call: CallOperation): void {
    this.server.call(call, { timeoutMs: 1_000 }, ({ ok }) => expect(ok).toBe(true))
    this.cluster.run(1_000)
  }

  /** By default, the first command of a new session. */
  command(operation: Operation, numbers: Partial<Command> = {}): Content {
    const session = idOf(++this.#lastNumber)
    const first = { session, seq: 1, ackedUpTo: 0, knownApplied: this.state.applied.index }
    return { kind: 'mutate', body: encodeCommand({ ...first, ...numbers, operation }) }
  }

  /** Sends all at once. Each item of the result changes from `open` to `ok` or an error code. */
  start(principal: string, contents: readonly Content[]): readonly string[] {
    const { requestHandler, membership } = this.server
    const { clusterId = '', epoch = 0 } = membership.map ?? {}
    const head = { clusterId, epoch, group: GROUP, timeoutMs: 30_000, principal, trace: '' }
    const codes = contents.map(() => 'open')
    for (const [i, content] of contents.entries()) {
      const id = ++this.#lastNumber
      const request: Request = { ...head, ...content, id, consistency: 'strong', minApplied: 0 }
      requestHandler.handle(`client of ${principal}`, request, ({ code }) => {
        codes[i] = code || 'ok'
      })
    }
    return codes
  }

  send(principal: string, ...contents: readonly Content[]): readonly string[] {
    const codes = this.start(principal, contents)
    this.cluster.run(200)
    return codes
  }

  /** Sends `count` requests at once, and returns how many of them are served or still open. */
  admitted(principal: string, count: number, contentOf: (number: number) => Content): number {
    const contents = Array.from({ length: count }, () => contentOf(++this.#lastNumber))
    return this.send(principal, ...contents).filter((code) => ['ok', 'open'].includes(code)).length
  }

  warningsAt(server = this.server): readonly string[] {
    return clusterStatus(server.view() as ClusterView).warnings?.map(({ reason }) => reason) ?? []
  }
}
