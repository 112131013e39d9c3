import { expect, test } from 'vitest'
import { utf8 } from '../../../src/base/protocol/bytes.ts'
import { DIGEST_BYTES } from '../../../src/base/protocol/commands/idempotency.ts'
import { IDEMPOTENT_REQUEST_TTL_MS } from '../../../src/base/protocol/limits.ts'
import { changePolicy } from '../../../src/client/auth/administration.ts'
import { Session } from '../../../src/client/routing/calls/session.ts'
import { MINUTE_MS } from '../../support/alerts/promtool.ts'
import { USERS } from '../../support/server/users.ts'
import type { SimulatedCluster } from '../../support/simulation/simulated-cluster.ts'
import { serverOf } from '../health/fixture.ts'
import { World } from '../standby/sites.ts'
import { startNodes } from './fixture.ts'
import { awaitFailure, Load, putOf, TIMEOUT_MS } from './load.ts'
import { Monitor } from './monitor.ts'

// Goal: the alerts about the tables of a partition come before their real limits refuse a request.

/** As the HTTP API calls for a user, who gets only 60% of a table. */
const AS_USER = { timeoutMs: TIMEOUT_MS, principal: 'ada' }

async function startWithUsers(): Promise<SimulatedCluster> {
  const cluster = startNodes(1)
  const [server, world] = [serverOf(cluster, 1), new World({ cluster })]
  await world.finish(changePolicy(server, { type: 'user import', policy: USERS }, TIMEOUT_MS))
  return cluster
}

/** Takes locks for a day, and never releases them. */
function leakLocks(cluster: SimulatedCluster, perSecond: number, principal: string): Load {
  const how = { isInternal: false, shared: false, wait: false, ttlMs: 86_400_000, owner: 'leak' }
  return new Load(cluster, perSecond, (number, done) => {
    const operation = { type: 'acquire', key: utf8(`ada/${number}`), ...how } as const
    const options = { timeoutMs: TIMEOUT_MS, principal }
    serverOf(cluster, 1).call({ kind: 'mutate-lock', operation }, options, done)
  })
}

test('a program that creates a client for each write is reported before a write fails', () => {
  const cluster = startNodes(1)
  const random = cluster.sim.random.fork('sessions')
  const monitor = new Monitor(cluster)
  const writes = new Load(cluster, 1, (_, done) => {
    const options = { timeoutMs: TIMEOUT_MS, session: new Session(random) }
    cluster.clients[0]?.call(putOf('key'), options, done)
  })
  // By then some sessions are idle, which hides the others from the metric.
  const incident = monitor.healthyFor(11)
  writes.perSecond = 30
  monitor.run(10)
  // The node evicts sessions instead of refusing new ones, so this is a lower bound of the margin.
  expect(writes.firstFailure).toBeUndefined()
  incident.expectBefore('KeyMeshSessions', monitor.nowMs, 5)
})

test('100 idempotency keys a second are reported before their user is refused', async () => {
  const cluster = await startWithUsers()
  const server = serverOf(cluster, 1)
  const monitor = new Monitor(cluster)
  const claims = new Load(cluster, 5, (number, done) => {
    const notAfter = Math.floor(server.time.now()) + IDEMPOTENT_REQUEST_TTL_MS
    const idempotency = { key: utf8(`${number}`), digest: new Uint8Array(DIGEST_BYTES), notAfter }
    server.call({ kind: 'claim', operation: { type: 'claim', idempotency } }, AS_USER, done)
  })
  const incident = monitor.healthyFor(2)
  claims.perSecond = 100
  expect(awaitFailure(cluster, claims, 12 * MINUTE_MS)).toMatchObject({ code: 'overloaded' })
  incident.expectBefore('KeyMeshIdempotencyKeys', monitor.nowMs, 2)
})

test('an admin who leaks 20 locks a second is reported before one is refused', async () => {
  const cluster = await startWithUsers()
  const [monitor, locks] = [new Monitor(cluster), leakLocks(cluster, 1, 'root')]
  const incident = monitor.healthyFor(2)
  locks.perSecond = 20
  expect(awaitFailure(cluster, locks, 35 * MINUTE_MS)).toMatchObject({ code: 'overloaded' })
  incident.expectBefore('KeyMeshTableFull', monitor.nowMs, 2)
})

test('a user who has used up the quota of locks is reported', async () => {
  const cluster = await startWithUsers()
  const [monitor, locks] = [new Monitor(cluster), leakLocks(cluster, 1, 'ada')]
  const incident = monitor.healthyFor(2)
  // The quota of 24,000 lasts for under a minute.
  locks.perSecond = 500
  expect(awaitFailure(cluster, locks, MINUTE_MS)).toMatchObject({ code: 'overloaded' })
  locks.perSecond = 20
  monitor.run(2)
  incident.expectWithin('KeyMeshTableFull', 2)
  incident.expectWithin('KeyMeshOverloaded', 2)
})
