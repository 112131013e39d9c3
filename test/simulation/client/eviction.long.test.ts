import { expect, test } from 'vitest'
import { utf8, utf8Text } from '../../../src/base/protocol/bytes.ts'
import type { KeyMesh } from '../../../src/client/api/api.ts'
import { CLOSED_MS_MIN } from '../../../src/core/state/sessions/sessions.ts'
import { GROUP, Tables } from '../../support/server/tables-fixture.ts'
import { keyIn, LOG_COUNTS, runProgram } from '../../support/simulation/program.ts'

const TABS = 24

const SHAPES = LOG_COUNTS.map((logs) => ({ logs }))

test.each(SHAPES)('clients go on after their sessions are evicted, with %o', async (shape) => {
  const options = { ...shape, stateLimits: { sessionsMax: 20 } }
  await runProgram('eviction', options, async ({ clients: [kv], connect, runtime }) => {
    const keys = [keyIn(0, 'n'), keyIn(1, 'n')]
    const increments = keys.map((increment) => ({ increment, by: 1 }))
    const lock = await kv.lock(keyIn(0, 'lock'), { ttl: 60_000 })
    const tabs = await Promise.all(Array.from({ length: TABS }, (_, i) => connect(`tab${i}`)))
    // With a range, the anchor prepares its part too.
    const scanAndWrite = (tab: KeyMesh) =>
      tab.transaction(async (tx) => {
        for await (const { key } of tx.scan({ prefix: 'none/' })) tx.delete(key)
        for (const key of keys) tx.put(key, Number(await tx.get(key)) + 1)
      })
    for (const [i, tab] of [...tabs, ...tabs].entries()) {
      await (i % 3 === 2 ? scanAndWrite(tab) : tab.batch(increments))
      await runtime.sleep(CLOSED_MS_MIN / 5)
    }
    expect(lock.signal.aborted).toBe(false)
    await lock.release()
    expect(await kv.getMany(keys)).toEqual([2 * TABS, 2 * TABS])
  })
})

// The session of the rounds takes the place of one client's.
test('an evicted commit never runs again', () => {
  const shape = { nodes: 6, replicas: 3, partitions: 4, logs: 4 }
  const tables = new Tables({ ...shape, stateLimits: { sessionsMax: 20 } }, false)
  const { cluster } = tables
  const groups = [GROUP, GROUP + 1]
  const keyOf = (group: number) => utf8(keyIn(group - 1, 'n'))
  const parts = groups.map((group) => {
    const writes = [{ type: 'increment', key: keyOf(group), by: 1 }] as const
    return { group, knownApplied: 0, checks: [], writes }
  })
  const commits = Array.from({ length: 12 }, () => tables.command({ type: 'transact', parts }))
  const sendAll = () => commits.flatMap((commit) => tables.send('', commit))
  expect(sendAll()).toEqual(commits.map(() => 'ok'))
  expect(tables.server.transactions.counts.twoPhase).toBe(12)
  tables.leader.kill()
  cluster.run(2 * CLOSED_MS_MIN)
  expect(sendAll()).toEqual(commits.map((_, i) => (i < 8 ? 'ok' : 'session_expired')))
  cluster.run(2_000)
  for (const group of groups) {
    for (const { state } of cluster.nodes.flatMap(
      ({ server }) => server?.nodeReplicas.get(group) ?? []
    )) {
      expect(utf8Text(state.read(keyOf(group))?.value ?? utf8(''))).toBe('12')
      expect(state.transactions.counts.parts).toBe(0)
    }
  }
})
