import type { RedisService } from '../service.ts'

const NAME_BYTES_MAX = 256

/** `leaderTerm` is that of database 0; see `RedisService.leaderTerm`. */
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
export async function findEndpoints(executor: RedisService, masterName = ''): Promise<Endpoint[]> {
  const query = ['endpoint', masterName.slice(0, NAME_BYTES_MAX)]
  return (await executor.queryNodes<Endpoint>(query)).sort(
    ([, , idA, startA], [, , idB, startB]) => startA - startB || (idA < idB ? -1 : 1)
  )
}

/** Moves the leader of database 0 to the front, if it is among the endpoints. */
export function leaderFirst(endpoints: readonly Endpoint[]): readonly Endpoint[] {
  return endpoints.toSorted(([, , , , termA], [, , , , termB]) => termB - termA)
}
