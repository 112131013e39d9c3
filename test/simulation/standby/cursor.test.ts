import { expect, test } from 'vitest'
import { backupStampOf } from '../../../src/layers/standby/backup-stamp.ts'
import { beginStandby } from '../../../src/layers/standby/begin.ts'
import { infoOf, recordedPresentOf } from '../../../src/layers/standby/cluster.ts'
import { promote } from '../../../src/layers/standby/promote.ts'
import { readRole, sealAll } from '../../../src/layers/standby/seals.ts'
import { newCursor } from '../../../src/layers/standby/standby.ts'
import { switchRoles } from '../../../src/layers/standby/switch-roles.ts'
import { requestChange } from '../../support/simulation/cluster.ts'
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

test('a prefix of a standby is backed up only at a whole moment', async () => {
  const { world, source, target, copy, run } = await startPair('whole moment')
  const begin = () => run(beginStandby(target, infoOf(source)))
  const expectRefusal = (at?: number) =>
    expect(run(backupStampOf(target, at))).rejects.toThrow('the standby is incomplete')
  await begin()
  await expectRefusal()
  await copy()
  await world.run(1_000)
  const whole = await run(backupStampOf(target))
  expect(whole).toBeGreaterThan(0)
  await run((await begin()).writePiece([]))
  const partial = await run(recordedPresentOf(target))
  await expectRefusal()
  expect(await run(backupStampOf(target, whole))).toBe(whole)
  await run(promote(target))
  await expectRefusal(partial)
  expect(await run(backupStampOf(target))).toBeUndefined()
})

test('a standby without history is backed up only as a whole', async () => {
  const { west, world, source, target, copy, run } = await startPair('no history')
  await run(source.kv.put('a', '1'))
  await copy()
  expect(requestChange(west.cluster, { type: 'set', settings: { historyMs: 0 } })).toBe('')
  await world.run(2_000)
  await expect(run(backupStampOf(target))).rejects.toThrow('needs the history')
  expect(await run(backUp(target))).toMatchObject({ keys: 1 })
})
