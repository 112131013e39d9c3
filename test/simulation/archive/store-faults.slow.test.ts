import { beforeAll, describe, expect, test } from 'vitest'
import { DiskFault } from '../../../src/base/platform/disk.ts'
import { failure } from '../../../src/base/protocol/errors.ts'
import type { KeyMesh } from '../../../src/client/api/api.ts'
import { listArchive } from '../../../src/layers/archive/chain.ts'
import { planRestore } from '../../../src/layers/archive/restore.ts'
import { BATCH_MS } from '../../../src/layers/archive/step-batches.ts'
import { StoreError } from '../../../src/layers/archive/store.ts'
import { verifyArchive } from '../../../src/layers/archive/verify.ts'
import { CHECK_MS } from '../../../src/layers/archive/writer.ts'
import { ONE_NODE, runProgram } from '../../support/simulation/program.ts'
import { FULL_HISTORY } from '../faults/history.ts'
import { archiveIn, type Files, pathsIn, restored, startWriter, verified } from './fixture.ts'

const REFUSAL = new StoreError(failure('forbidden', 'AccessDenied'))
const OFTEN = { fullEveryMs: BATCH_MS }

const failing = (files: Files, fails: (request: string) => boolean, error: Error = REFUSAL) =>
  archiveIn(files, (request, run) =>
    fails(request) ? Promise.reject(error) : Promise.resolve(run())
  )

async function archived(run: (kv: KeyMesh, files: Files) => Promise<unknown>): Promise<Files> {
  const files: Files = new Map()
  const options = { ...ONE_NODE, history: FULL_HISTORY }
  await runProgram('store faults', options, ({ clients: [kv] }) => run(kv, files))
  return files
}

async function count(kv: KeyMesh, seconds: number): Promise<void> {
  for (let i = 0; i < seconds; i++) await Promise.all([kv.increment('n'), kv.runtime.sleep(1_000)])
}

const countIn = (files: Files) => restored(files, undefined, (kv) => kv.get('n'))

test('a writer outlasts refusals, and reports no progress meanwhile', async () => {
  const files = await archived(async (kv, own) => {
    let isRefusing = false
    const writer = startWriter(
      kv,
      failing(own, () => isRefusing)
    )
    await writer.catchUp()
    isRefusing = true
    await kv.runtime.sleep(CHECK_MS)
    writer.events.length = 0
    await kv.runtime.sleep(2 * BATCH_MS)
    await count(kv, 9)
    expect(new Set(writer.events.map(({ type }) => type))).toEqual(new Set(['retrying']))
    isRefusing = false
    await writer.catchUp()
  })
  expect(await countIn(files)).toBe(9)
})

test.each(['create', 'create full'])(
  'a lower retention frees a store that fails to %s',
  async (write) => {
    await archived(async (kv, files) => {
      const isFull = (request: string) =>
        request.startsWith(write) && pathsIn(files, 'full').length > 2
      const archive = failing(files, isFull, new DiskFault('no space'))
      const first = startWriter(kv, archive, OFTEN)
      await count(kv, 40)
      await first.stop()
      expect(pathsIn(files, 'full')).toHaveLength(3)
      await startWriter(kv, archive, { ...OFTEN, keep: 1 }).catchUp()
      expect(pathsIn(files, 'full').length).toBeLessThan(3)
    })
  }
)

test.each<[string, (files: Files) => string[]]>([
  ['all files', (files) => [...files.keys()]],
  ['the full backup', (files) => pathsIn(files, 'full')],
  ['a file of changes', (files) => pathsIn(files, 'changes').slice(2, 3)],
  ['the last file', (files) => pathsIn(files, 'changes').slice(-1)]
])('an idle archive that loses %s is written again', async (_, lost) => {
  const files = await archived(async (kv, own) => {
    const writer = startWriter(kv, archiveIn(own))
    await count(kv, 15)
    await writer.catchUp()
    for (const path of lost(own)) own.delete(path)
    await kv.runtime.sleep(2 * CHECK_MS)
    const types = writer.events.map(({ type }) => type).filter((type) => type !== 'saving')
    expect(types.join()).toMatch(/^full(,archived)+,lost,full(,archived)+$/)
  })
  expect(files.has('changes/0.backup')).toBe(true)
  expect(await countIn(files)).toBe(15)
})

test.each([0, 1, 2, 3, 4, 5])('two writers share one chain after a loss: %i s', async (late) => {
  const files = await archived(async (kv, own) => {
    const slow = archiveIn(own, (request, run) =>
      kv.runtime.sleep(request.startsWith('create full') ? 3 * BATCH_MS : 0).then(run)
    )
    const first = startWriter(kv, slow)
    await count(kv, 2)
    const second = startWriter(kv, slow)
    await count(kv, 23 + late)
    own.clear()
    await count(kv, 55 - late)
    await Promise.all([first.catchUp(), second.catchUp()])
  })
  expect((await verified(files)).problems).toEqual([])
  expect(await countIn(files)).toBe(80)
})

describe('a file that cannot be read', () => {
  let files: Files
  beforeAll(async () => {
    files = await archived(async (kv, own) => {
      const writer = startWriter(kv, archiveIn(own), { fullEveryMs: 2.5 * BATCH_MS })
      await count(kv, 19)
      await writer.catchUp()
    })
    expect(pathsIn(files, 'full')).toHaveLength(2)
  })

  async function listingWithout(path: string | undefined) {
    const [copy, problems] = [new Map(files), [] as string[]]
    const archive = failing(copy, (request) => request.startsWith(`read ${path}`))
    return { ...(await listArchive(archive, (message) => problems.push(message))), copy, problems }
  }

  test('is replaced by the full backup before it, which retention keeps', async () => {
    const listing = await listingWithout(pathsIn(files, 'full')[1])
    expect((await planRestore(listing, undefined)).full.stamp).toBe(listing.fulls[0])
    expect(await verifyArchive(listing)).toHaveLength(1)
    expect(listing.problems).toHaveLength(2)
    expect(await listing.archive.prune(listing.cluster, 1)).toBe(0)
  })

  test('ends the chain at a moment that the message names', async () => {
    const listing = await listingWithout(pathsIn(files, 'changes').at(-1))
    await expect(planRestore(listing, undefined)).rejects.toThrow('the last moment before it is')
  })

  test('does not stop retention', async () => {
    const { archive, cluster, copy } = await listingWithout(pathsIn(files, 'full')[0])
    await archive.prune(cluster, 1)
    expect(pathsIn(copy, 'full')).toHaveLength(1)
  })

  test('is not damaged if no other can be read either', () =>
    expect(listingWithout('')).rejects.toBe(REFUSAL))
})
