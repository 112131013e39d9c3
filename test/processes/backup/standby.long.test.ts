import { join } from 'node:path'
import { expect, test } from 'vitest'
import { CURSOR_KEY, type StandbyCursor } from '../../../src/base/protocol/backup/standby.ts'
import { internalsOf } from '../../../src/client/calls/internals.ts'
import { fullMapOf } from '../../../src/layers/moments/cluster.ts'
import { catchUp, startSite } from '../standby/site.ts'

test('an archive of a stale standby is recorded with the time of its data', async () => {
  const [east, west] = await Promise.all([startSite(), startSite()])
  for (const { start } of [east, west]) await start('cluster set history 1h --timeout 30s').exits()
  const copier = west.start(`standby follow --from ${east.seed}`)
  await catchUp(copier, east, west)
  await copier.stop('SIGINT')
  const writer = west.start(`backup --follow ${join(west.sandbox.directory, 'archive')}`)
  const recorded = async () => (await fullMapOf(internalsOf(west.kv, 'the test'))).lastBackupAt
  await writer.until(async () => (await recorded()) !== undefined)
  expect(await recorded()).toBe((await west.kv.get<StandbyCursor>(CURSOR_KEY))?.time)
})
