import { setImmediate as nextTurn } from 'node:timers/promises'
import { expect, test } from 'vitest'
import { createCallContext } from '../../../src/client/operations/call-context.ts'
import { beginStandby } from '../../../src/layers/standby/begin.ts'
import { FIRST_GROUP, mapOf } from '../../../src/layers/standby/cluster.ts'
import { promote } from '../../../src/layers/standby/promote.ts'
import { readRole } from '../../../src/layers/standby/seals.ts'
import { PARTITIONS, RecoveryFixture } from '../harness/recovery-fixture.ts'

const SOURCE = { id: 'ab'.repeat(16), partitions: 1 }
const MOMENT = { stamp: 1_000, counter: 2 ** 50 }

/** A standby of three nodes, recovered from one disk that has its cursor. */
async function recovered({ pieces = 0, replicas = 3 }) {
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
  const standby = await run(beginStandby(connect(1), SOURCE))
  const time = Math.floor(standby.cluster.context.clock.wall())
  await run(standby.update({ ...MOMENT, time, pieces }))
  fixture.run(500)
  const { placements } = mapOf(standby.cluster)
  const holder = placements.find(({ group }) => group === FIRST_GROUP)?.members[0]?.node
  const survivor = 1 + fixture.nodes.findIndex(({ name }) => name === holder)
  for (const node of [1, 2, 3]) fixture.node(node).kill()
  expect(fixture.recover(survivor)).not.toBeInstanceOf(Error)
  fixture.boot(survivor)
  const put = () => fixture.put(fixture.client(survivor), 'a', '1')
  return { target: connect(survivor), run, put }
}

test('a recovered standby cannot follow, and is promoted above its source', async () => {
  const { target, run, put } = await recovered({})
  await expect(run(beginStandby(target, SOURCE))).rejects.toThrow('the standby was recovered')
  const { promotion } = await run(promote(target))
  expect(promotion).toMatchObject({ source: SOURCE.id, stamp: MOMENT.stamp })
  expect(put()).toBeGreaterThan(MOMENT.counter + 2 ** 40)
})

test.each([
  [{ pieces: 1 }, 'was incomplete when it was recovered'],
  [{ replicas: 1 }, 'without some of its partitions']
])('a recovered standby with %o is not promoted', async (options, cause) => {
  const { target, run } = await recovered(options)
  const role = await run(readRole(target))
  await expect(run(promote(target))).rejects.toThrow(cause)
  expect(await run(readRole(target))).toEqual(role)
})
