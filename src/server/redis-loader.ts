import type { AccessControl } from '../auth/access-control.ts'
import { Malformed } from '../protocol/bytes.ts'
import { operationTypeOf } from '../protocol/command.ts'
import { PAGES_SINCE } from '../protocol/formats.ts'
import type { NodeId } from '../protocol/ids.ts'
import type { Request } from '../protocol/request.ts'
import type { RedisDeps, RedisService } from '../redis/service.ts'
import type { Responder } from '../replication/commands.ts'
import type { Replica } from '../replication/replica.ts'
import type { ReplicaHost } from '../replication/replica-host.ts'
import type { Membership } from './cluster/membership.ts'
import type { PeerLinks } from './cluster/peer-links.ts'
import type { Versions } from './cluster/versions.ts'
import type { ReplicaServices } from './data/replica-services.ts'
import type { NodeHealth } from './health/node-health.ts'
import { createLocalContext } from './local-client.ts'
import type { NodeDeps } from './ports.ts'

type Node = Parameters<typeof createLocalContext>[0] & {
  readonly access: AccessControl
  readonly health: Pick<NodeHealth, 'send' | 'nodesInReach'>
  readonly host: ReplicaHost
  readonly membership: Membership
  readonly peerLinks: PeerLinks
  readonly services: ReplicaServices
  readonly versions: Versions
}

type Use = (service: RedisService) => void

/**
 * Loads the code for Redis commands when this node first needs it. That can also happen on a node
 * without a Redis port, because commands run at the leaders of their partitions.
 */
export class RedisLoader {
  service: RedisService | undefined
  readonly #node: Node
  readonly #deps: () => NodeDeps
  readonly #waiting: Use[] = []

  /**
   * `node` may still be under construction: neither argument is accessed until `use()` is called.
   */
  constructor(node: Node, deps: () => NodeDeps) {
    this.#node = node
    this.#deps = deps
  }

  use(run: Use): void {
    if (this.service !== undefined) run(this.service)
    else if (this.#waiting.push(run) === 1) this.#load()
  }

  /**
   * Returns true if the Redis service serves or postpones the request. Otherwise the caller must
   * handle it.
   */
  intercepts(replica: Replica, request: Request, responder: Responder & { from: NodeId }): boolean {
    const { kind, body } = request
    if (kind === 'mutate' && operationTypeOf(body) !== 'evaluate') {
      return this.service?.leader.postpones(replica, body, responder) ?? false
    }
    if (kind !== 'mutate' && kind !== 'evaluate' && kind !== 'await-keys') return false
    const isFromNode = this.#node.peerLinks.callerOf(responder.from) !== 'client'
    this.use(({ leader }) => leader.serve(replica, request, responder, isFromNode))
    return true
  }

  onFrame(peer: NodeId, body: Uint8Array): void {
    this.use(({ broadcast }) => {
      try {
        broadcast.onFrame(peer, body)
      } catch (error) {
        if (!(error instanceof Malformed)) throw error
        this.#deps().transport.close(peer, `malformed frame: ${error.message}`)
      }
    })
  }

  #load(): void {
    const { loadRedis, timers } = this.#deps()
    loadRedis((create) => {
      timers.soon(() => {
        const service = create(this.#serviceDeps())
        this.service = service
        for (const run of this.#waiting.splice(0)) run(service)
      })
    })
  }

  #serviceDeps(): RedisDeps {
    const { health, host, membership, versions } = this.#node
    const { timers, random, logger, limits } = this.#deps()
    // Send on the bulk channel, so that large Redis messages do not delay Raft's.
    const send = (node: NodeId, frame: readonly Uint8Array[]): boolean =>
      versions.cluster >= PAGES_SINCE && health.send(node, frame, true)
    return {
      context: createLocalContext(this.#node),
      host,
      logger,
      timers,
      random: random.fork('redis'),
      partitions: () => membership.map?.settings.partitions ?? 1,
      databaseBytesMax: limits.redisDatabaseBytesMax,
      estimateBytes: (group, range, done) => {
        if (!host.isStopped) this.#node.services.cache.estimateBytes(group, range, done)
      },
      access: this.#node.access,
      send,
      sendToAll: (frame) => health.nodesInReach().filter((peer) => send(peer, frame))
    }
  }
}
