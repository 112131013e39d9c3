import { beforeAll, describe, expect, test } from 'vitest'
import type { KeyMesh } from '../../../src/client/api/api.ts'
import { type ArchivePlan, runRestore } from '../../../src/layers/archive/restore.ts'
import { beginStandby } from '../../../src/layers/sealed-cluster/begin.ts'
import { withSites } from '../copy/sites.ts'
import {
  archiveIn,
  clusterOf,
  contentsOf,
  type Files,
  planOf,
  restored,
  startWriter
} from './fixture.ts'

const FAST = { checksInvariants: false }

test.each(['has stopped', 'runs'])('a writer that %s notices old disks', async (state) => {
  const files: Files = new Map()
  let expected: string[] = []
  await withSites('old disks', async (start) => {
    const { kv, imageDisks } = await start(FAST)
    let writer = startWriter(kv, archiveIn(files))
    await writer.catchUp()
    const rollBack = imageDisks()
    await kv.put('lost', 'x'.repeat(1_000))
    await writer.catchUp()
    expect(writer.events.filter(({ type }) => type === 'gap')).toEqual([])
    if (state !== 'runs') await writer.stop()
    await rollBack()
    for (let i = 0; i < 9; i++) await kv.put(`new/${i}`, i)
    if (state !== 'runs') writer = startWriter(kv, archiveIn(files))
    await writer.catchUp()
    await writer.stop()
    expect(writer.events.filter(({ type }) => type === 'gap')).toMatchObject([
      { cause: 'rollback' }
    ])
    expected = await contentsOf(kv)
  })
  expect(await restored(files, undefined, contentsOf)).toEqual(expected)
})

describe('an interrupted restore', () => {
  const files: Files = new Map()
  let [early, late]: [string[], string[]] = [[], []]
  let at: Date
  beforeAll(() =>
    withSites('source', async (start, runtime) => {
      const { kv } = await start(FAST)
      for (const key of 'abcde') await kv.put(key, 0)
      const writer = startWriter(kv, archiveIn(files))
      await writer.catchUp()
      at = new Date(runtime.now() - 1_000)
      early = await contentsOf(kv)
      await kv.batch([{ delete: 'a' }, { put: 'f', value: 1 }])
      await writer.catchUp()
      await writer.stop()
      late = await contentsOf(kv)
    })
  )

  /** Stops after the first transaction that writes keys. Returns whether there was none. */
  async function restoreOnePiece(kv: KeyMesh, plan: ArchivePlan): Promise<boolean> {
    const standby = await beginStandby(clusterOf(kv), plan.source, { writesMax: 2 })
    const [update, killed] = [standby.update.bind(standby), new Error('killed')]
    standby.update = async (change, operations = []) => {
      await update(change, operations)
      if (operations.length > 0) throw killed
    }
    return await runRestore(plan, standby).then(
      () => true,
      (error) => (error === killed ? false : Promise.reject(error))
    )
  }

  test.each(['continues', 'starts over for an earlier time'])('%s', (kind) =>
    withSites('target', async (start) => {
      const [{ kv }, plan] = [await start(FAST), await planOf(files)]
      for (let i = 0; i < 4; i++) expect(await restoreOnePiece(kv, plan)).toBe(false)
      if (kind === 'continues') expect(await restoreOnePiece(kv, plan)).toBe(true)
      else await runRestore(await planOf(files, at), await beginStandby(clusterOf(kv), plan.source))
      expect(await contentsOf(kv)).toEqual(kind === 'continues' ? late : early)
    })
  )
})
