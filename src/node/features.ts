import type { NodeServer } from '../core/server/node.ts'
import { InspectionFeature } from '../interfaces/inspection/feature.ts'
import type { NodeProcess } from '../interfaces/inspection/ports.ts'
import { QueueFeature } from '../interfaces/queues/feature.ts'
import { type LoadRedis, RedisFeature } from '../interfaces/redis/feature.ts'

export interface Features {
  readonly redis: RedisFeature
  readonly inspection: InspectionFeature
  readonly queues: QueueFeature
}

/**
 * Adds the features to a server that has not started yet. Every node has all of them, whatever its
 * options: a node without a Redis port can lead a Redis database.
 */
export function addFeatures(
  server: NodeServer,
  loadRedis: LoadRedis,
  process?: NodeProcess
): Features {
  const redis = new RedisFeature(server, loadRedis)
  const queues = new QueueFeature(server)
  const sources = {
    databaseSizes: () => redis.databaseSizes,
    reportQueues: queues.statistics.report.bind(queues.statistics)
  }
  const inspection = new InspectionFeature(server, sources, process)
  server.features = {
    parts: [redis, inspection, queues],
    handlers: { ...redis.requests, ...inspection.requests, ...queues.requests }
  }
  return { redis, inspection, queues }
}
