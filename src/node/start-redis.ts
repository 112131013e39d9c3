import type { Logger } from '../base/platform/logger.ts'
import { measureProcess } from '../base/platform/process-usage.ts'
import { realClock, realTimers } from '../base/platform/system.ts'
import type { NodeServer } from '../core/server/node.ts'
import type { LoadRedis, RedisFeature } from '../interfaces/redis/feature.ts'
import type { RedisListener } from '../interfaces/redis/server/listener.ts'

interface ServeOptions {
  readonly feature: RedisFeature
  /** The URL at which clients reach the listener. */
  readonly announced: string
  readonly hasToken: boolean
  readonly logger: Logger
}

export const loadRedis: LoadRedis = async (onLoaded) => {
  const { RedisService } = await import('../interfaces/redis/service.ts')
  const { scriptCommands } = await import('../interfaces/redis/scripting/commands.ts')
  onLoaded((deps) => new RedisService(deps, scriptCommands(measureProcess)))
}

export const openRedisListener: typeof RedisListener.open = async (options) => {
  const { RedisListener } = await import('../interfaces/redis/server/listener.ts')
  return await RedisListener.open(options)
}

export function serveRedis(
  listener: RedisListener,
  server: NodeServer,
  { feature, announced, ...options }: ServeOptions
): void {
  feature.use((executor) =>
    listener.serve({
      ...options,
      executor,
      access: server.access,
      output: server.output,
      clock: realClock,
      timers: realTimers,
      measure: measureProcess,
      host: new URL(announced || listener.url).hostname.replace(/^\[|\]$/g, ''),
      map: () => server.membership.map
    })
  )
}
