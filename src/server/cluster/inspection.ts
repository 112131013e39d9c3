import type { Reporter } from '../../inspection/node/reporter.ts'
import type { ReporterDeps } from '../../inspection/ports.ts'
import { EventLog } from '../../inspection/recording/events.ts'
import { TrafficHistory } from '../../inspection/recording/traffic.ts'
import type { ClusterView } from '../../protocol/cluster-map.ts'
import { ok, type Responder } from '../../replication/commands.ts'
import type { RequestRouter } from '../../routing/request-router.ts'
import type { ReplicaServices } from '../data/replica-services.ts'
import type { FailureDetector } from '../health/failure-detector.ts'
import type { NodeDeps } from '../ports.ts'
import type { RedisLoader } from '../redis-loader.ts'
import type { RequestLog } from '../request-log.ts'
import type { ClusterClock } from './cluster-clock.ts'
import type { LeaderTable } from './leader-table.ts'
import type { Membership } from './membership.ts'
import type { PeerLinks } from './peer-links.ts'

interface Node {
  readonly detector: FailureDetector
  readonly leaders: LeaderTable
  readonly localClient: RequestRouter
  readonly membership: Membership
  readonly peerLinks: PeerLinks
  readonly redis: RedisLoader
  readonly requestLog: RequestLog
  readonly services: ReplicaServices
  readonly time: ClusterClock
  view(): ClusterView | undefined
}

/** Records the node's traffic and events. The code that reports them is loaded on first use. */
export class Inspection {
  readonly deps: ReporterDeps
  readonly #requestLog: RequestLog
  #reporter: Reporter | undefined

  constructor(node: Node, { transport, clock, timers, store }: NodeDeps) {
    const { peerLinks, requestLog, services } = node
    this.#requestLog = requestLog
    this.deps = {
      self: transport.self,
      clock,
      timers,
      host: services.host,
      cache: services.cache,
      events: new EventLog(),
      traffic: new TrafficHistory(),
      requests: requestLog.records,
      startedAt: clock.monotonic(),
      call: (operation, options, done) => node.localClient.call(operation, options, done),
      time: () => node.time.now(),
      map: () => node.membership.map,
      view: () => node.view(),
      leaderOf: (group) => node.leaders.leaderOf(group, services.host.get(group)) ?? '',
      isLinked: (peer) => node.detector.isReachable(peer),
      mayLead: (peer, group) => peerLinks.mayLead(peer, group),
      diskSpace: () => store.space(),
      databaseSizes: () => node.redis.service?.databaseSizes.sizes ?? []
    }
  }

  /** Call it about once a second. */
  tick(now: number): void {
    const { traffic, events, isLinked } = this.deps
    const time = this.deps.time()
    const view = this.deps.view()
    traffic.sample(this.#requestLog.stats, now, time)
    if (view !== undefined) events.observe(view, isLinked, time)
    this.#reporter?.tick(now)
  }

  async load(): Promise<void> {
    const { Reporter } = await import('../../inspection/node/reporter.ts')
    this.#reporter ??= new Reporter(this.deps)
  }

  serve(body: Uint8Array, responder: Responder): void {
    if (this.deps.host.isStopped) return
    if (body.length === 0) responder.respond(ok(0, body))
    else if (this.#reporter !== undefined) this.#reporter.serve(body, responder)
    else void this.load().then(() => this.deps.timers.soon(() => this.serve(body, responder)))
  }
}
