import type { Random } from '../../../src/base/platform/random.ts'
import { DATABASES } from '../../../src/base/protocol/redis/databases.ts'
import { Violation } from '../../../src/testing/simulation/violation.ts'
import type { PlainReply } from '../../support/redis/plain-reply.ts'
import type { SimulatedCluster } from '../../support/simulation/simulated-cluster.ts'
import { Connection, homeLeader, numbered } from './connection.ts'

// These checks need a cluster that has recovered from its faults.

const FROZEN_MS = 900
const JOBS = numbered('job', 3)

/** After the faults, `DBSIZE` must still agree with a scan. */
export function checkKeyCounts(cluster: SimulatedCluster): void {
  const redis = new Connection(cluster, cluster.intactNodes[0])
  for (; redis.database < DATABASES; redis.database++) {
    const [count, keys] = redis.pipeline(['dbsize', 'keys *'])
    if (count !== (keys as PlainReply[]).length)
      throw new Violation(`database ${redis.database} has the size ${count} and the keys ${keys}`)
  }
}

/** What is pushed while a node is frozen must not be popped for its clients. */
export function checkFrozenNode(cluster: SimulatedCluster, random: Random): void {
  const { leader, others } = homeLeader(cluster)
  const candidates = others.filter((node) => cluster.intactNodes.includes(node))
  const frozen = candidates[random.below(candidates.length)]
  if (frozen === undefined) return
  const producer = new Connection(cluster, leader)
  producer.run('del jobs')
  const waits = JOBS.map(() => new Connection(cluster, frozen).block('blpop jobs 0'))
  cluster.run(random.below(2_500))
  frozen.process?.pause(FROZEN_MS)
  // A poll that is already under way counts as a sign of life.
  cluster.run(100)
  const pushed = producer.send(['rpush', 'jobs', ...JOBS])
  cluster.run(400)
  const length = producer.send('llen jobs')
  cluster.run(300)
  // Without a reply, the frozen node was needed for a majority.
  if (pushed.reply !== undefined && typeof length.reply === 'number' && length.reply < JOBS.length)
    throw new Violation(`${JOBS.length - length.reply} jobs were popped for a frozen node`)
  const popped = waits.map((pending) => `${pending.wait()}`).sort()
  // With so few sessions, the partition can evict that of a wait whose poll has failed.
  const mayEvict = cluster.stateLimits?.sessionsMax !== undefined
  const known = popped.filter((reply) => !(mayEvict && reply.startsWith('-ERR unknown_outcome')))
  const expected = JOBS.map((job) => `jobs,${job}`).filter((reply) => known.includes(reply))
  if (known.join() !== expected.join())
    throw new Violation(`after it had resumed, the clients of a node got ${popped}`)
}
