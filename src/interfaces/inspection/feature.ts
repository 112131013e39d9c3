import { errorMessage } from '../../base/platform/errors.ts'
import { USAGE_REPORT } from '../../base/protocol/access/usage-report.ts'
import { ok, rejected } from '../../core/replication/replies.ts'
import type { NodeServer } from '../../core/server/node.ts'
import { EventLog } from '../../core/server/recording/events.ts'
import { TrafficHistory } from '../../core/server/recording/traffic.ts'
import type { ActiveRequest } from '../../core/server/requests/active-request.ts'
import type { Feature, FeatureHandlers } from '../../core/server/requests/feature.ts'
import type { Reporter } from './node/reporter.ts'
import type { NodeProcess, ReporterDeps } from './ports.ts'

const SAMPLE_MS = 1_000

/** Records the node's traffic and events. The code that reports them is loaded on first use. */
export class InspectionFeature implements Feature {
  readonly deps: ReporterDeps
  readonly #node: NodeServer
  #reporter: Reporter | undefined
  #sampleAt = 0
  readonly #process: NodeProcess | undefined
  #cpu: { readonly at: number; readonly ms: number; readonly cores: number }

  constructor(
    node: NodeServer,
    otherFeatures: Pick<ReporterDeps, 'databaseSizes' | 'reportQueues'>,
    process?: NodeProcess
  ) {
    const { peerLinks, requestLog, services } = node
    const { transport, clock, timers, store } = node.deps
    this.#node = node
    this.#process = process
    this.#cpu = { at: clock.monotonic(), ms: process?.cpuMs() ?? 0, cores: 0 }
    this.deps = {
      self: transport.self,
      clock,
      timers,
      nodeReplicas: services.nodeReplicas,
      cache: services.cache,
      events: new EventLog(),
      traffic: new TrafficHistory(),
      requests: requestLog.records,
      startedAt: clock.monotonic(),
      call: (operation, options, done) => node.localClient.call(operation, options, done),
      time: () => node.time.now(),
      date: (time) => (time === undefined ? node.calendar.now() : time + node.calendar.offsetMs),
      map: () => node.membership.map,
      view: () => node.view(),
      leaderOf: (group) => node.leaders.leaderOf(group, services.nodeReplicas.get(group)) ?? '',
      isLinked: (peer) => node.detector.isReachable(peer),
      mayLead: (peer, group) => peerLinks.mayLead(peer, group) && !node.health.isSlow(peer),
      recentLoad: () => node.health.load.latest,
      diskSpace: () => store.space(),
      processFigures: () => this.#processFigures(),
      ...otherFeatures
    }
  }

  tick(now: number): void {
    if (now < this.#sampleAt) return
    this.#sampleAt = now + SAMPLE_MS
    const { traffic, events, isLinked } = this.deps
    const time = this.deps.time()
    const view = this.deps.view()
    traffic.sample(this.#node.requestLog.stats, now, time)
    if (view !== undefined) events.observe(view, isLinked, time)
    this.#sampleCpu(now)
    this.#reporter?.tick(now)
  }

  #processFigures(): ReturnType<ReporterDeps['processFigures']> {
    if (this.#process === undefined) return {}
    const memoryBytes = this.#process.residentBytes()
    const memory = memoryBytes === undefined ? {} : { memoryBytes }
    return { cpu: this.#cpu.cores, ...memory, urls: this.#process.urls }
  }

  #sampleCpu(now: number): void {
    if (this.#process === undefined || now <= this.#cpu.at) return
    const ms = this.#process.cpuMs()
    const cores = Math.round((1_000 * (ms - this.#cpu.ms)) / (now - this.#cpu.at)) / 1_000
    this.#cpu = { at: now, ms, cores }
  }

  async load(): Promise<void> {
    const { Reporter } = await import('./node/reporter.ts')
    this.#reporter ??= new Reporter(this.deps)
  }

  readonly requests = {
    usage: (active) => active.respond(ok(0, this.#usage())),
    sizes: (active) => this.#report(active, (reporter) => reporter.serveSizes(active)),
    'partition-usage': (active) =>
      this.#report(active, (reporter) => reporter.servePartitionUsage(active)),
    inspect: (active) => {
      const { body } = active.request
      if (body.length === 0) active.respond(ok(0, body))
      else this.#report(active, (reporter) => reporter.serve(body, active))
    }
  } satisfies Partial<FeatureHandlers>

  #usage(): Uint8Array {
    const keys = this.deps.requests.keys.busiest(this.deps.clock.monotonic())
    return USAGE_REPORT.encode({ users: this.#node.access.counters.all, keys })
  }

  #report(active: ActiveRequest, serve: (reporter: Reporter) => void): void {
    if (this.deps.nodeReplicas.isStopped) return
    if (this.#reporter !== undefined) return serve(this.#reporter)
    const { timers } = this.deps
    this.load().then(
      () => timers.soon(() => this.#report(active, serve)),
      (error: unknown) => {
        const message = `the node cannot load its code for reports: ${errorMessage(error)}`
        timers.soon(() => active.respond(rejected('internal', message)))
      }
    )
  }
}
