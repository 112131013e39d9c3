import { expect, test } from 'vitest'
import { withData } from '../../../src/layers/moments/moment-data.ts'
import { compare } from '../../../src/layers/sealed-cluster/comparison.ts'
import { type FollowEvent, follow } from '../../../src/layers/standby/follow.ts'
import { verify } from '../../../src/layers/standby/verify.ts'
import { numbered } from '../redis/connection.ts'
import { dropHistory, putsOf, startPair } from './fixture.ts'

test('many partitions are compared a few at a time, and each key once', async () => {
  const pair = await startPair('ranges', { partitions: 128 }, { partitions: 64 })
  const { east, source, target, copy, run } = pair
  const keys = numbered('key', 400)
  await run(source.kv.batch(putsOf(keys, 'old')))
  await copy()
  await run(source.kv.batch(putsOf(keys.slice(0, 20), 'new')))
  await run(source.kv.batch(keys.slice(-20).map((key) => ({ delete: key }))))
  dropHistory(east)
  await pair.world.run(1_000)
  expect(await copy()).toContainEqual({ type: 'aligning', why: 'compacted' })
  expect(await run(verify(source, target))).toMatchObject({ keys: 380, differences: 0 })
  await run(
    withData(target, undefined, async (data) => {
      for await (const { length } of compare(data, data)) expect(length).toBeLessThan(150)
    })
  )
})

test('values of 1 MB are copied over a link of 1 Mbit/s', async () => {
  const pair = await startPair('thin', { partitions: 4 }, { partitions: 4 })
  const { east, west, world, source, target, run } = pair
  const { kv } = east.connect()
  const write = () => run(kv.batch(putsOf(numbered('key', 6), 'x'.repeat(1_000_000))))
  await write()
  const link = { delayMs: 40, bytesPerMs: 125, bufferBytes: 65_536 }
  east.cluster.network.shape(['operator1'], ['node1'], link)
  const events: string[] = []
  world.spawn(follow(source, target, { onEvent: ({ type }) => events.push(type) }))
  await world.catchUp(east, west)
  await write()
  await world.catchUp(east, west)
  expect(events.filter((type) => type === 'aligning')).toHaveLength(1)
  expect(await run(verify(source, target))).toMatchObject({ keys: 6, differences: 0 })
})

test('an empty standby saves no old rows during the first copy', async () => {
  const { west, source, world, run, target } = await startPair('release')
  await run(source.kv.batch(putsOf(numbered('key', 20), '')))
  const leases: number[][] = []
  const onEvent = ({ type }: FollowEvent): void => {
    if (type !== 'progress') return
    const replicas = [...(west.cluster.nodes[0]?.server?.nodeReplicas.replicas() ?? [])]
    leases.push(replicas.flatMap(({ state }) => state.backups.all.map((one) => one.expiresAt)))
  }
  world.spawn(follow(source, target, { onEvent }))
  await world.until(() => leases.length > 0)
  expect(leases.flat().filter((expiresAt) => expiresAt > 0)).toEqual([])
})
