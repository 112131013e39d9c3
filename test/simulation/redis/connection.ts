import { assert } from '../../../src/base/platform/assert.ts'
import { spawn } from '../../../src/base/platform/coroutine.ts'
import { KeyLayout, NO_PLACEMENTS } from '../../../src/client/redis/key-layout.ts'
import type { Argv } from '../../../src/client/redis/reply.ts'
import {
  type SettingsOutcome,
  updateSettings,
  withPlacement
} from '../../../src/client/redis/settings.ts'
import type { Replica } from '../../../src/core/replication/replica.ts'
import type { OnReply, RedisSession } from '../../../src/interfaces/redis/executor/api.ts'
import type { RedisService } from '../../../src/interfaces/redis/service.ts'
import type { SimulatedNode } from '../../../src/testing/simulation/node.ts'
import { type PlainReply, plainReply } from '../../support/redis/plain-reply.ts'
import { awaitResult } from '../../support/simulation/cluster.ts'
import type { SimulatedCluster } from '../../support/simulation/simulated-cluster.ts'

/** A command as its arguments, or as one text with spaces between them. */
type CommandText = string | Argv

export interface Pending {
  reply: PlainReply | undefined
  /** Runs the simulator until the reply has arrived. */
  wait(): PlainReply
}

const argvOf = (text: CommandText): Argv => (typeof text === 'string' ? text.split(' ') : text)

/** A Redis connection to a simulated node, without the protocol. */
export class Connection {
  database = 0
  readonly service: RedisService
  readonly session: RedisSession
  readonly #cluster: SimulatedCluster

  constructor(cluster: SimulatedCluster, node = cluster.nodes[0]) {
    this.#cluster = cluster
    this.service = awaitResult<RedisService>(cluster, (done) => node?.features?.redis.use(done))
    this.session = this.service.openSession()
  }

  send(command: CommandText): Pending {
    return this.start((done) => this.session.run(this.database, argvOf(command), done))
  }

  run(command: CommandText): PlainReply {
    return this.send(command).wait()
  }

  pipeline(commands: readonly CommandText[]): PlainReply[] {
    return commands.map((command) => this.send(command)).map((pending) => pending.wait())
  }

  /** Sends a blocking command, and returns once it waits at the leader. */
  block(command: CommandText): Pending {
    const pending = this.send(command)
    assert(
      this.#cluster.runTo(5_000, () => this.session.isBlocked),
      `${command} did not block`
    )
    this.#cluster.run(50)
    return pending
  }

  exec(...commands: readonly CommandText[]): PlainReply {
    return this.sendExec(...commands).wait()
  }

  sendExec(...commands: readonly CommandText[]): Pending {
    return this.start((done) => this.session.exec(this.database, commands.map(argvOf), done))
  }

  watch(...keys: readonly string[]): PlainReply {
    return this.start((done) => this.session.watch(this.database, keys, done)).wait()
  }

  start(send: (done: OnReply) => void): Pending {
    const pending: Pending = {
      reply: undefined,
      wait: () => {
        this.#cluster.runTo(30_000, () => pending.reply !== undefined)
        assert(pending.reply !== undefined, 'the command got no reply')
        return pending.reply
      }
    }
    send((reply) => {
      pending.reply = plainReply(reply)
    })
    return pending
  }

  /** Returns a list that receives all messages that reach this node. */
  subscribe(): readonly string[] {
    const received: string[] = []
    const onMessage = (channel: string, payload: string): number => {
      received.push(`${channel} ${payload}`)
      return 1
    }
    this.service.listen({ onMessage, onQuery: (argv) => argv })
    return received
  }
}

export function spread(cluster: SimulatedCluster, database: number): SettingsOutcome {
  const { router } = cluster.clients[0] ?? {}
  assert(router !== undefined, 'the cluster has no client')
  return awaitResult(cluster, (done) => {
    spawn(
      updateSettings(router, { timeoutMs: 5_000 }, (all) => withPlacement(all, database, 'spread')),
      done
    )
  })
}

/** The leader of the home partition of database 0, and the other nodes. */
export function homeLeader({ nodes }: SimulatedCluster): {
  leader: SimulatedNode
  replica: Replica
  others: SimulatedNode[]
} {
  for (const leader of nodes) {
    const partitions = leader.server?.membership.map?.settings.partitions ?? 1
    const replica = leader.server?.nodeReplicas.get(
      new KeyLayout(NO_PLACEMENTS, partitions).homeGroup(0)
    )
    if (replica?.isLeader)
      return { leader, replica, others: nodes.filter((node) => node !== leader) }
  }
  throw new Error('the partition has no leader')
}

/** Keys of database 0 in different partitions, none of which is its home partition. */
export function keysApart(partitions: number, count: number): string[] {
  const layout = new KeyLayout(NO_PLACEMENTS, partitions)
  const keys = numbered('', 100).map((tag) => `{${tag}}`)
  const byGroup = new Map(keys.map((key) => [layout.groupOf(0, key), key]))
  byGroup.delete(layout.homeGroup(0))
  return [...byGroup.values()].slice(0, count)
}

export const numbered = (prefix: string, count: number): string[] =>
  Array.from({ length: count }, (_, index) => `${prefix}${index}`)
