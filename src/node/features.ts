import type { NodeServer } from '../core/server/node.ts'
import { InspectionFeature } from '../interfaces/inspection/feature.ts'
import type { NodeProcess } from '../interfaces/inspection/ports.ts'
import { QueueFeature } from '../interfaces/queues/feature.ts'
import { type LoadRedis, RedisFeature } from '../interfaces/redis/feature.ts'

export interface Features {
  readonly redis: RedisFeature
  readonly inspection: InspectionFeature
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
  const features = {
    redis,
    inspection: new InspectionFeature(server, () => redis.databaseSizes, process)
  }
  server.features.push(...Object.values(features), new QueueFeature(server))
  return features
}
