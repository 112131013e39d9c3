import { expect } from 'vitest'
import { utf8, utf8Text } from '../../../src/base/protocol/bytes.ts'
import { encodeCommand, type Operation } from '../../../src/base/protocol/commands/command.ts'
import type { GroupId } from '../../../src/base/protocol/ids.ts'
import { spanOfPrefix } from '../../../src/base/protocol/reads/scan.ts'
import {
  decodeWatchResponse,
  type GroupPosition,
  type WatchedChange,
  type WatchPage,
  type WatchQuery
} from '../../../src/base/protocol/reads/watch.ts'
import type { WatchContext } from '../../../src/client/operations/watches/watch-context.ts'
import type { Replica } from '../../../src/core/replication/replica.ts'
import type { SimulatedClient } from '../../../src/testing/simulation/client.ts'
import type { SimulatedNode } from '../../../src/testing/simulation/node.ts'
import { awaitResult, startCluster } from '../../support/simulation/cluster.ts'
import type {
  ClusterOptions,
  SimulatedCluster
} from '../../support/simulation/simulated-cluster.ts'
import { keyIn, serverOf } from '../logs/fixture.ts'

export const HISTORY = { history: { historyMs: 3_600_000 } }
export const GROUPS = [1, 2, 3, 4]
export const spanOf = (prefix: string) => spanOfPrefix(utf8(prefix))
export const keyOf = (name: string, group = 1) => utf8(`${name}{${utf8Text(keyIn(group))}}`)
export const nameOf = ({ key }: WatchedChange) => utf8Text(key)?.replace(/\{.*\}/, '')
export const changesOf = (pages: readonly WatchPage[]) => pages.flatMap(({ changes }) => changes)

export function putOf(name: string, bytes = 1, group = 1) {
  return { type: 'put', key: keyOf(name, group), value: new Uint8Array(bytes) } as const
}

/** A cluster with history, whose four partitions have a log each. */
export class HistoryFixture {
  readonly cluster: SimulatedCluster
  #seq = 0

  constructor(nodes: number, more: Partial<ClusterOptions> = {}) {
    const options = { ...HISTORY, partitions: GROUPS.length, replicas: nodes, ...more }
    this.cluster = startCluster('watches', nodes, 0, options)
    // Lets the preferred leaders take over.
    if (nodes > 1) this.cluster.run(6_000)
  }

  get context(): WatchContext {
    return (this.cluster.clients[0] as SimulatedClient).router
  }

  /** Stops right after the event that makes `condition` true. */
  until(condition: () => boolean): void {
    const { sim } = this.cluster
    expect(condition() || sim.runWhile(sim.now + 30_000, condition), String(condition)).toBe(true)
  }

  leaderNode(group = 1): SimulatedNode {
    return this.cluster.nodes.find(
      ({ server }) => server?.nodeReplicas.get(group)?.mayServe
    ) as SimulatedNode
  }

  leader(group = 1): Replica {
    return serverOf(this.leaderNode(group)).nodeReplicas.get(group) as Replica
  }

  /** Returns as soon as the leader has applied the command. */
  apply(operation: Operation, group: GroupId = 1, seq = ++this.#seq): number {
    const id = { session: 'a'.repeat(32), seq, ackedUpTo: 0, knownApplied: 1 }
    let isApplied = false
    const respond = (): void => {
      isApplied = true
    }
    this.leader(group).mutate(encodeCommand({ ...id, operation }), {
      respond,
      isExpired: () => false
    })
    this.until(() => isApplied)
    return seq
  }

  /** Writes `count` keys of partition 0, with one command each. */
  fill(prefix: string, count: number, bytes: number): void {
    for (let i = 0; i < count; i++) this.apply(putOf(`${prefix}${i}`, bytes))
  }

  /** Kills all nodes after a flush, so that no replay refills their memory. */
  crash(whileDown = (): void => {}): void {
    const { cluster } = this
    cluster.run(2_500)
    for (const node of cluster.nodes) node.kill()
    whileDown()
    for (const node of cluster.nodes) node.boot()
    expect(cluster.runTo(20_000, () => cluster.isHealthy)).toBe(true)
  }

  send(query: Partial<WatchQuery>, done: (pages: readonly WatchPage[]) => void): void {
    const whole = { span: spanOf(''), bytesMax: 100_000, holdMs: 0, positions: [], ...query }
    serverOf(this.leaderNode()).nodeReplicas.watches.poll(whole, {
      respond: ({ body }) => done(decodeWatchResponse(body)),
      isExpired: () => false
    })
  }

  poll(query: Partial<WatchQuery>): readonly WatchPage[] {
    return awaitResult(this.cluster, (done) => this.send(query, done))
  }

  /** Polls one group until it has no more changes. */
  pages(start: GroupPosition, query: Partial<WatchQuery> = {}): readonly WatchPage[] {
    const { group } = start
    const [page] = this.poll({ ...query, positions: [start] }) as [WatchPage]
    expect(page.verdict).toBe('ok')
    if (page.upTo >= this.leader(group).position) return [page]
    const next = { group, after: page.upTo, block: page.history?.nextBlock ?? 0 }
    expect(next).not.toEqual(start)
    return [page, ...this.pages(next, query)]
  }

  /** The present position of a group. */
  now(group = 1): GroupPosition {
    return { group, after: this.leader(group).position }
  }
}
