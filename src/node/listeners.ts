import type { Logger } from '../base/platform/logger.ts'
import { measureThread } from '../base/platform/process-usage.ts'
import { realClock, realTimers } from '../base/platform/system.ts'
import type { Certificates } from '../base/transport/tls/certificates.ts'
import { type Backend, STARTING_BACKEND } from '../interfaces/backend/backend.ts'
import type { NodeBackend } from '../interfaces/backend/node-backend.ts'
import { metricsText } from '../interfaces/http/metrics.ts'
import { processMetrics } from '../interfaces/http/process-metrics.ts'
import { startHttpServer } from '../interfaces/http/server.ts'
import { socketLimit } from './connection-limits.ts'
import type { Features } from './features.ts'
import { announcedUrl, type ListenerName } from './listener-urls.ts'
import type { CheckedOptions } from './options.ts'

/** A protocol that a node serves on a port of its own. */
export interface Listener {
  readonly url: URL
  /** Until this is called, requests wait or fail as `unavailable`. */
  serve(backend: NodeBackend, features: Features): void
  /** The listener's own metrics, in the Prometheus text format. */
  metrics?(): string
  /** All metrics of the process, if this listener serves them. */
  scrape?(): Promise<string>
  /** Stops listening and gives requests in progress up to `graceMs` to finish. */
  stop(graceMs: number): Promise<void>
}

export type Listeners = ReadonlyMap<ListenerName, Listener>

/** All metrics of the process, whether or not the HTTP API is on. */
export async function scrapeProcess(listeners: Listeners, backend: Backend): Promise<string> {
  return (await listeners.get('http')?.scrape?.()) ?? backend.metrics() + (await processMetrics())
}

export interface ListenerDeps {
  readonly options: CheckedOptions
  readonly certificates: Certificates | undefined
  readonly logger: Logger
  /** The multiaddrs of this node. */
  addresses(): readonly string[]
  /** The listeners of this node, as far as they are open. */
  readonly listeners: Listeners
}

export type OpenListener<N extends ListenerName> = (
  address: NonNullable<CheckedOptions[N]>,
  deps: ListenerDeps
) => Promise<Listener>

/**
 * Each listener is opened if the option of its name has an address. Those that are off by default
 * load their code only then.
 */
export const LISTENERS: { readonly [N in ListenerName]: OpenListener<N> } = {
  http: async (address, { options, certificates, logger }) => {
    const { metrics, ...server } = await startHttpServer({
      address,
      token: options.httpToken,
      ui: options.ui,
      allowedOrigins: options.allowOrigins,
      socketsMax: socketLimit('http', options),
      certificates,
      logger
    })
    return { ...server, scrape: metrics }
  },

  redis: async (address, { options, certificates, logger, addresses }) => {
    const { RedisListener } = await import('../interfaces/redis/server/listener.ts')
    const socketsMax = socketLimit('redis', options)
    const listener = await RedisListener.open({ address, socketsMax, certificates, logger })
    const { url } = listener
    const serve: Listener['serve'] = ({ access, input, output, map }, { redis }) =>
      redis.use((executor) =>
        listener.serve({
          executor,
          access,
          input,
          output,
          map,
          logger,
          clock: realClock,
          timers: realTimers,
          measure: measureThread,
          slowMs: options.slowMs,
          hasToken: options.httpToken !== undefined,
          host: new URL(announcedUrl(url, addresses()) || url).hostname.replace(/^\[|\]$/g, '')
        })
      )
    const metrics = (): string => metricsText(listener.metrics, listener.stats)
    return { url, serve, metrics, stop: (graceMs) => listener.stop(graceMs) }
  },

  s3: async (address, { options, certificates, logger }) => {
    const { startS3Server } = await import('../interfaces/s3/listener.ts')
    const socketsMax = socketLimit('s3', options)
    return await startS3Server({ ...address, socketsMax, certificates, logger })
  },

  monitor: async (address, { options, listeners }) => {
    const { startMonitorServer } = await import('../interfaces/http/monitor-server.ts')
    let backend = STARTING_BACKEND
    const server = await startMonitorServer(
      { ...address, socketsMax: socketLimit('monitor', options) },
      {
        notLiveReasons: async () => [],
        notReadyReasons: async (forWrites) => backend.notReadyReasons(forWrites),
        metrics: () => scrapeProcess(listeners, backend)
      }
    )
    const serve: Listener['serve'] = (nodeBackend) => {
      backend = nodeBackend
    }
    return { ...server, serve }
  }
}
