import { isArrayReply, type Reply } from '../../../client/redis/reply.ts'
import type { RedisExecutor } from '../executor/api.ts'

const NAME_BYTES_MAX = 256

/** `leaderTerm` is that of database 0; see `RedisExecutor`. */
export type Endpoint = readonly [
  host: string,
  port: number,
  runId: string,
  startedAt: number,
  leaderTerm: number
]

/**
 * Returns the reachable nodes that serve the Redis protocol, beginning with the longest-running.
 * Each of them learns `masterName`, the name under which a Sentinel client knows the cluster.
 */
export async function findEndpoints(executor: RedisExecutor, masterName = ''): Promise<Endpoint[]> {
  const answers = await new Promise<readonly Reply[]>((resolve) =>
    executor.queryNodes(['endpoint', masterName.slice(0, NAME_BYTES_MAX)], resolve)
  )
  return (answers.filter(isArrayReply).flat() as Endpoint[]).sort(
    ([, , idA, startA], [, , idB, startB]) => startA - startB || (idA < idB ? -1 : 1)
  )
}

/** Moves the leader of database 0 to the front, if it is among the endpoints. */
export function leaderFirst(endpoints: readonly Endpoint[]): readonly Endpoint[] {
  return endpoints.toSorted(([, , , , termA], [, , , , termB]) => termB - termA)
}
