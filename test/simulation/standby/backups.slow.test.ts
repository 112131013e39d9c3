import { expect, test } from 'vitest'
import { utf8, utf8Text } from '../../../src/base/protocol/bytes.ts'
import type { KeyMesh } from '../../../src/client/api/api.ts'
import { MomentRestore } from '../../../src/layers/backup/moments/moment-restore.ts'
import { Undo } from '../../../src/layers/backup/undo/undo.ts'
import { readChain } from '../../../src/layers/backup-files/file-reader.ts'
import {
  type Cluster,
  infoOf,
  mapOf,
  partitionsOf,
  presentOf
} from '../../../src/layers/moments/cluster.ts'
import { withData } from '../../../src/layers/moments/moment-data.ts'
import { type OpenCut, withCuts } from '../../../src/layers/moments/open-cuts.ts'
import { sealAll, unsealAll } from '../../../src/layers/moments/seals.ts'
import { openWholeMoment } from '../../../src/layers/moments/whole-moment.ts'
import { align } from '../../../src/layers/sealed-cluster/align.ts'
import { beginStandby } from '../../../src/layers/sealed-cluster/begin.ts'
import { wholeMomentOf } from '../../../src/layers/sealed-cluster/held-moment.ts'
import { promote } from '../../../src/layers/sealed-cluster/promote.ts'
import { newCursor, Standby } from '../../../src/layers/sealed-cluster/standby.ts'
import { collect, readerOf } from '../../support/backup/fixture.ts'
import { requestChange } from '../../support/simulation/cluster.ts'
import { archiveIn, startWriter } from '../archive/fixture.ts'
import { momentOf } from '../backup/moment-fixture.ts'
import { undoWindow } from '../backup/undo-fixture.ts'
import { backUp, putsOf, startPair } from './fixture.ts'

// Goal: a backup of a standby has a whole moment of the source, or fails.

const prefix = utf8('a')
const INCOMPLETE = 'the standby is incomplete'
const WAS_INCOMPLETE = 'the cluster was an incomplete standby'

async function startStandby(seed: string) {
  const pair = await startPair(seed)
  const { source, target, copy, run } = pair
  await run(source.kv.put('a', '1'))
  await copy()
  return { ...pair, standby: await run(beginStandby(target, infoOf(source))) }
}

/** Opens the present for a backup, and runs `before` and `after` around its cut. */
function openBetween(cluster: Cluster, before: () => unknown, after?: () => unknown) {
  const options = { partitions: partitionsOf(cluster), prefix, timeoutMs: cluster.timeoutMs }
  return withCuts(cluster.context, undefined, (open) => {
    const disturbed: OpenCut = async () => {
      await before()
      return await open(options).finally(after)
    }
    return openWholeMoment(cluster, disturbed, options)
  })
}

test.each(['', 'a'])('the prefix "%s" is saved only at a whole moment', async (text) => {
  const { target, standby, run } = await startStandby('whole moment')
  const save = (stamp?: number) => run(backUp(target, { prefix: utf8(text), stamp }))
  const whole = await run(wholeMomentOf(target))
  await run(standby.writePiece([]))
  const partial = await run(presentOf(target))
  await expect(save()).rejects.toThrow(INCOMPLETE)
  await expect(save(partial)).rejects.toThrow(WAS_INCOMPLETE)
  const copy = withData(target, partial, (data) => collect(data.keys()))
  await expect(run(copy)).rejects.toThrow(WAS_INCOMPLETE)
  expect(await save(whole)).toMatchObject({ keys: 1 })
  await run(promote(target))
  await expect(save(partial)).rejects.toThrow(WAS_INCOMPLETE)
  expect(await save()).toMatchObject({ keys: 1 })
})

test('without history, a backup notices pieces around its cut, and allows steps', async () => {
  const { west, world, target, standby, run } = await startStandby('no history')
  const stamp = await run(presentOf(target))
  expect(requestChange(west.cluster, { type: 'set', settings: { historyMs: 0 } })).toBe('')
  await world.run(2_000)
  // An archive retries after this code.
  await expect(run(backUp(target, { stamp }))).rejects.toMatchObject({ code: 'compacted' })
  const [piece, step] = [() => standby.writePiece([]), () => standby.complete(standby.cursor)]
  await expect(run(openBetween(target, piece, step))).rejects.toThrow(INCOMPLETE)
  expect(await run(openBetween(target, step, step))).toMatchObject({ prefix })
})

test('the cursor that an interrupted promotion has left hides no new first copy', async () => {
  const { source, target, standby, run } = await startStandby('old cursor')
  const { epoch, incompletePeriods } = standby.cursor
  await run(unsealAll(target, { epoch, promotion: undefined }))
  await run(sealAll(target, epoch + 2))
  const cursor = { ...newCursor(target, epoch + 2, infoOf(source)), incompletePeriods }
  const beginCopy = () => new Standby(target, cursor, standby.revision).update({})
  await expect(run(openBetween(target, beginCopy))).rejects.toThrow(INCOMPLETE)
})

test('a backup fails if the cluster becomes a standby before its cut', async () => {
  const { source, target, run } = await startPair('sealed meanwhile')
  const seal = () => beginStandby(target, infoOf(source))
  await expect(run(openBetween(target, seal))).rejects.toThrow('was sealed or promoted')
})

test.each(['during', 'after'])('an increment builds on a backup %s an alignment', async (when) => {
  const { source, target, standby, run } = await startStandby('increment')
  const stamp = await run(wholeMomentOf(target))
  await run(source.kv.put('a', '2'))
  const files: Uint8Array[] = []
  const saveBase = async () => files.push((await backUp(target, { stamp })).file)
  const raiseCounters = standby.raiseCounters.bind(standby)
  standby.raiseCounters = async (counter) => {
    await raiseCounters(counter)
    if (when === 'during') await saveBase()
  }
  await run(withData(source, undefined, (data) => align(standby, standby.cursor, data)))
  if (when === 'after') await run(saveBase())
  const chain = () => Promise.all(files.map(readerOf))
  files.push((await run(backUp(target, { base: { chain: await chain(), path: '' } }))).file)
  const records = await collect(readChain(await chain()))
  expect(records.map((record) => 'value' in record && utf8Text(record.value))).toEqual(['2'])
})

test('an archive has one gap for the time in which the standby was incomplete', async () => {
  const { world, target, standby, run } = await startStandby('archive')
  const writer = startWriter(target.kv, archiveIn(new Map()))
  await run(writer.catchUp())
  for (let i = 0; i < 3; i++) {
    await run(standby.writePiece([]))
    await world.run(3_000)
  }
  await run(standby.complete(standby.cursor))
  await run(writer.catchUp())
  await run(writer.stop())
  expect(writer.events.filter(({ type }) => type === 'gap')).toMatchObject([
    { cause: 'incomplete' }
  ])
})

test('neither a restore nor an undo returns to an incomplete moment', async () => {
  const { target, standby, run } = await startStandby('return')
  const whole = await run(wholeMomentOf(target))
  await run(standby.writePiece([]))
  const partial = await run(presentOf(target))
  await run(promote(target))
  const now = await run(presentOf(target))
  const request = { ...target, map: mapOf(target), prefix, isDryRun: true }
  const undo = (since: number, until: number) => run(new Undo({ ...request, since, until }).open())
  await expect(undo(partial, now)).rejects.toThrow(WAS_INCOMPLETE)
  await expect(undo(whole, partial)).rejects.toThrow(WAS_INCOMPLETE)
  expect(await undo(whole, now)).toMatchObject({ writes: 0 })
  const restore = new MomentRestore({
    ...request,
    stamp: partial,
    choices: [],
    deletesOthers: true,
    splitsTransactions: true,
    openCut: () => expect.unreachable(),
    onSkipped: expect.unreachable
  })
  await expect(run(restore.open())).rejects.toThrow(WAS_INCOMPLETE)
})

test.each([
  ['reverts a whole step', 'a', {}, '1'],
  ['skips pieces in a prefix', 'a', { writesMax: 1 }, '2'],
  ['skips pieces among all keys', '', { writesMax: 1 }, '2']
])('after a promotion, an undo %s', async (_, selected, options, expected) => {
  const { source, target, copy, run } = await startStandby('undo')
  const kv = target.kv as KeyMesh
  const since = await run(momentOf(kv))
  await run(source.kv.batch(putsOf(['a', 'ab'], '2')))
  await copy(options)
  await run(promote(target))
  await run(undoWindow(kv, { since, until: await run(momentOf(kv)), prefix: selected }))
  expect(await run(target.kv.get('a'))).toBe(expected)
})
