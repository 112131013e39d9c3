import { expect, test } from 'vitest'
import { backendOf, openKeyMesh } from '../../../src/client/keymesh.ts'
import { CLOSED_MS_MIN } from '../../../src/core/state/sessions/sessions.ts'
import { SimulatedClient } from '../../../src/testing/simulation/client.ts'
import { addressOf } from '../../../src/testing/simulation/node.ts'
import { keyIn, ONE_NODE, runProgram } from '../../support/simulation/program.ts'

const SESSIONS_MAX = 10

test('clients that close leave room for more clients than the partitions hold', async () => {
  const options = { ...ONE_NODE, stateLimits: { sessionsMax: SESSIONS_MAX } }
  await runProgram('close', options, async ({ cluster, clients: [kv], runtime }) => {
    const seeds = cluster.nodes.map(({ name }) => addressOf(name))
    const keys = [keyIn(0, 'n'), keyIn(1, 'n')]
    const defaults = { timeoutMs: 1_000, consistency: 'strong' } as const
    for (let i = 0; i < 2 * SESSIONS_MAX; i++) {
      const { router } = new SimulatedClient(cluster.sim, cluster.network, `visitor${i}`, { seeds })
      while (router.view === undefined) await runtime.sleep(10)
      const visitor = openKeyMesh(backendOf(router), defaults)
      const visit = visitor.batch(keys.map((increment) => ({ increment, by: 1 })))
      await Promise.all([visit.then(() => visitor.close()), runtime.sleep(CLOSED_MS_MIN / 5)])
    }
    expect(await kv.getMany(keys)).toEqual([2 * SESSIONS_MAX, 2 * SESSIONS_MAX])
  })
})
