import { expect, test } from 'vitest'
import { NUMBERS_PER_CLUSTER } from '../../../src/base/protocol/limits.ts'
import { Restorer } from '../../../src/layers/backup/restore.ts'
import {
  ALL_KEYS,
  type Cluster,
  call,
  inAllGroups,
  infoOf
} from '../../../src/layers/moments/cluster.ts'
import { promote } from '../../../src/layers/sealed-cluster/promote.ts'
import { follow } from '../../../src/layers/standby/follow.ts'
import { readerOf } from '../../support/backup/fixture.ts'
import { FULL_HISTORY } from '../faults/history.ts'
import { backUp, startPair } from './fixture.ts'
import { Site, World } from './sites.ts'

const HOUR_MS = 3_600_000
/** Late enough for the date to decide the fencing tokens. */
const DATE = Date.UTC(2030, 0)

/** The connection of a machine with a wrong clock. */
function withClockAhead(cluster: Cluster, aheadMs: number): Cluster {
  const { clock } = cluster.context
  const wrong = { monotonic: () => clock.monotonic(), wall: () => clock.wall() + aheadMs }
  const context = Object.create(cluster.context, { clock: { value: wrong } })
  return { ...cluster, context }
}

test.each([HOUR_MS, -HOUR_MS])('tokens rise if the commands are %d ms ahead', async (aheadMs) => {
  const shape = { history: FULL_HISTORY }
  const [east, west, north, south] = ['east', 'west', 'north', 'south'].map(
    (name) => new Site(`wrong clock ${name}`, shape, DATE)
  ) as [Site, Site, Site, Site]
  const world = new World(east, west, north, south)
  await world.until(() => world.isHealthy)
  const [source, standby] = [east.connect(), west.connect()]
  await world.finish(Promise.all([source.kv.put('a', '1'), standby.kv.get('a')]))
  const { header } = await readerOf((await world.finish(backUp(source))).file)
  const tokenIn = async ({ kv } = source) => (await world.finish(kv.lock('lock'))).token
  const restoreIn = async (site: Site, clockAheadMs: number): Promise<number> => {
    await world.run(3_000)
    const target = site.connect()
    await world.finish(target.kv.get('a'))
    const { id: cluster, partitions } = infoOf(target)
    const { context } = withClockAhead(target, clockAheadMs)
    const options = { cluster, partitions, prefix: ALL_KEYS, timeoutMs: target.timeoutMs }
    await world.finish(new Restorer(context, options).begin(header))
    return await tokenIn(target)
  }
  world.spawn(follow(source, withClockAhead(standby, aheadMs)))
  await world.catchUp(east, west)
  const tokens = [await tokenIn()]
  await world.finish(promote(withClockAhead(standby, aheadMs)))
  tokens.push(await tokenIn(standby), await restoreIn(north, aheadMs), await restoreIn(south, 0))
  expect(tokens).toEqual([...new Set(tokens)].sort((a, b) => a - b))
})

test('tokens rise after a source that was ahead of the date, and wrote no keys', async () => {
  const { east, west, world, source, target, copy, run } = await startPair('locks only')
  /** Uses up numbers without a change of a key, as locks do. */
  const skipTo = (counter: number) => {
    const { id } = infoOf(source)
    const operation = { type: 'begin-restore', source: id, prefix: ALL_KEYS, counter } as const
    return run(inAllGroups(source, (group) => call(source, { kind: 'mutate', group, operation })))
  }
  await skipTo(3 * NUMBERS_PER_CLUSTER)
  await copy()
  world.follow(east, west)
  await world.run(2_000)
  await skipTo(3.5 * NUMBERS_PER_CLUSTER)
  await world.run(11_000)
  const { token } = await run(source.kv.lock('lock'))
  await run(promote(target))
  expect((await run(target.kv.lock('lock'))).token).toBeGreaterThan(token)
})
