import { expect, test } from 'vitest'
import { infoOf } from '../../../src/layers/moments/cluster.ts'
import { readRole, sealAll } from '../../../src/layers/moments/seals.ts'
import { promote } from '../../../src/layers/sealed-cluster/promote.ts'
import { newCursor } from '../../../src/layers/sealed-cluster/standby.ts'
import { switchRoles } from '../../../src/layers/standby/switch-roles.ts'
import { statusAt } from '../health/fixture.ts'
import { backUp, startPair } from './fixture.ts'
import { CURSOR_NAME } from './sites.ts'

// Goal: the cursor says whether a standby is whole, and what a user writes there has no effect.

test('a repeated switch ignores a cursor from before the seal', async () => {
  const { east, world, source, target, copy, run } = await startPair('early cursor')
  await copy()
  const cursor = { ...newCursor(source, 1, infoOf(target)), pieces: 0, phase: 'handed-over' }
  await run(source.kv.put(CURSOR_NAME, JSON.stringify(cursor)))
  await run(source.kv.put('a', '1'))
  await run(sealAll(source, 1))
  await world.run(1_500)
  const { standby } = statusAt(east.cluster, 1)
  await run(switchRoles(source, target))
  expect(await run(target.kv.get('a'))).toBe('1')
  expect(standby?.phase).toBe('sealed')
})

test("a user's incomplete cursor stops neither a backup nor a copier", async () => {
  const { source, target, copy, run } = await startPair('incomplete cursor')
  const write = () =>
    source.kv.put(CURSOR_NAME, JSON.stringify(newCursor(source, 1, infoOf(target))))
  await run(write())
  expect(await run(backUp(source))).toMatchObject({ keys: 0 })
  await copy()
  await run(write())
  expect((await copy()).map(({ type }) => type)).not.toContain('aligning')
})

test('a cursor that is written back after a promotion is ignored', async () => {
  const { target, copy, run } = await startPair('late cursor')
  await copy()
  const { cursor } = await run(readRole(target))
  await run(promote(target))
  await run(target.kv.put(CURSOR_NAME, JSON.stringify({ ...cursor, phase: 'promoting' })))
  expect((await run(readRole(target))).cursor).toBeUndefined()
})
