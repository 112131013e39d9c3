import { setImmediate as nextTurn } from 'node:timers/promises'
import { expect, test } from 'vitest'
import { createCallContext } from '../../../src/client/operations/call-context.ts'
import type { Replica } from '../../../src/core/replication/replica.ts'
import { standbyReportOf } from '../../../src/core/server/health/standby-report.ts'
import { FIRST_GROUP, mapOf } from '../../../src/layers/moments/cluster.ts'
import { readRole } from '../../../src/layers/moments/seals.ts'
import { beginStandby } from '../../../src/layers/sealed-cluster/begin.ts'
import { promote } from '../../../src/layers/sealed-cluster/promote.ts'
import { PARTITIONS, RecoveryFixture } from '../harness/recovery-fixture.ts'
import { backUp } from './fixture.ts'

const SOURCE = { id: 'ab'.repeat(16), partitions: 1 }
const MOMENT = { stamp: 1_000, counter: 2 ** 50 }

/** A standby of three nodes, recovered from one disk. */
async function recovered({ pieces = 0, replicas = 3, hasCursor = true, wasPromoted = false }) {
  const fixture = new RecoveryFixture('recovered standby', replicas, PARTITIONS)
  const connect = (node: number) => ({
    context: createCallContext(fixture.client(node).router),
    timeoutMs: 5_000
  })
  const run = async <T>(work: Promise<T>): Promise<T> => {
    const settled = Promise.allSettled([work])
    while (!(await Promise.race([settled, nextTurn()]))) fixture.run(4)
    return await work
  }
  fixture.boot(1, 2, 3)
  const time = Math.floor(connect(1).context.clock.wall())
  if (wasPromoted) {
    await run(
      (await run(beginStandby(connect(1), SOURCE))).complete({ stamp: 1, counter: 1, time })
    )
    expect((await run(promote(connect(1)))).promotion).toBeDefined()
  }
  const standby = await run(beginStandby(connect(1), SOURCE))
  if (!hasCursor) await run(standby.raiseCounters(MOMENT.counter))
  await run(standby.update({ ...MOMENT, time, pieces }))
  fixture.run(500)
  const { placements } = mapOf(standby.cluster)
  const holder = placements.find(({ group }) => group === FIRST_GROUP)?.members[0]?.node
  const survivor = 1 + fixture.nodes.findIndex(({ name }) => (name === holder) === hasCursor)
  for (const node of [1, 2, 3]) fixture.node(node).kill()
  expect(fixture.recover(survivor)).not.toBeInstanceOf(Error)
  fixture.boot(survivor)
  const put = (key = 'a') => fixture.put(fixture.client(survivor), key, '1')
  const status = () => {
    const { server } = fixture.node(survivor)
    return standbyReportOf(server?.nodeReplicas.get(FIRST_GROUP) as Replica, time)
  }
  return { target: connect(survivor), run, put, status }
}

test('a recovered standby cannot follow, and is promoted above its source', async () => {
  const { target, run, put, status } = await recovered({})
  expect(status()).toMatchObject({ source: SOURCE.id, incomplete: false, lagMs: 0 })
  await expect(run(beginStandby(target, SOURCE))).rejects.toThrow('the standby was recovered')
  const { promotion } = await run(promote(target))
  expect(promotion).toMatchObject({ source: SOURCE.id, stamp: MOMENT.stamp })
  expect(put()).toBeGreaterThan(MOMENT.counter + 2 ** 40)
})

test.each([
  [{ pieces: 1 }, 'was incomplete when it was recovered'],
  [{ replicas: 1 }, 'without some of its partitions'],
  [{ replicas: 1, hasCursor: false }, 'without some of its partitions']
])('a recovered standby with %o is promoted only by force', async (options, cause) => {
  const { target, run, put, status } = await recovered(options)
  const keys = [...'abcdefghijkl']
  const role = await run(readRole(target))
  await expect(run(promote(target))).rejects.toThrow(cause)
  expect(await run(readRole(target))).toEqual(role)
  expect(status()).toBeDefined()
  for (const key of keys) expect(put(key)).toBe('unavailable')
  expect(await run(promote(target, { force: true }))).toMatchObject({ promotion: undefined })
  for (const key of keys) expect(put(key)).toBeGreaterThan(MOMENT.counter)
})

test.each([
  [{ pieces: 1 }, 'the standby is incomplete'],
  [{ replicas: 1 }, 'without some of its partitions'],
  [{ replicas: 1, hasCursor: false }, 'without some of its partitions']
])('a recovered standby with %o is not backed up', async (options, cause) => {
  const { target, run } = await recovered(options)
  await run(readRole(target))
  await expect(run(backUp(target))).rejects.toThrow(cause)
})

test('a recovery drops an earlier promotion, which would let the source rejoin', async () => {
  const { target, run } = await recovered({ replicas: 1, wasPromoted: true })
  expect((await run(readRole(target))).promotion).toBeUndefined()
  await run(promote(target, { force: true }))
  expect((await run(readRole(target))).promotion?.source).not.toBe(SOURCE.id)
})
