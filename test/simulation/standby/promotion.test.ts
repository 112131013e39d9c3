import { expect, test } from 'vitest'
import type { Progress } from '../../../src/layers/standby/align.ts'
import { promote } from '../../../src/layers/standby/promote.ts'
import { numbered } from '../redis/connection.ts'
import { ELEMENTS, putsOf, startPair } from './fixture.ts'
import { checkMoments, ORDERED } from './moments.ts'
import { cursorOf } from './sites.ts'

const UNCHANGED = 400

test.each([
  ['the changed keys', 'plain', 10],
  ['the partition of a changed hash tag', `${ORDERED}first`, UNCHANGED / 2]
])('the promotion of an incomplete standby compares only %s', async (_, changed, keysMax) => {
  const shape = [{ partitions: 4 }, { partitions: 1 }] as const
  const { east, west, world, source, target, copy, run, redis } = await startPair(
    'return',
    ...shape
  )
  const { kv } = source
  await run(kv.batch(putsOf([changed, 'deleted', ...numbered('key', UNCHANGED)], 'old')))
  await run(kv.put(`${ORDERED}second`, 'old'))
  redis(east).run(['rpush', 'list', ...ELEMENTS])
  await copy()
  redis(east).pipeline(['lset list 5 new', 'rename list renamed'])
  await run(kv.batch([{ put: changed, value: 'new' }, { delete: 'deleted' }]))
  await run(kv.batch(putsOf(numbered('{added}', 100), 'new')))
  const copier = world.follow(east, west, { writesMax: 4 })
  await world.until(() => (cursorOf(west)?.pieces ?? 0) > 2)
  copier.kill()
  expect(await run(target.kv.get(changed))).toBe('new')
  const reports: Progress[] = []
  await run(promote(target, { onProgress: (progress) => reports.push(progress) }))
  expect(await run(target.kv.get(changed))).toBe('old')
  expect(reports.at(-1)?.keys).toBeLessThan(keysMax)
  await world.run(200)
  expect(checkMoments(east, west)).toBeGreaterThan(1)
})
