import { PassThrough, Readable } from 'node:stream'
import { expect, test } from 'vitest'
import type { KeyMesh } from '../../../src/client/api/api.ts'
import type { Files } from '../../../src/layers/files/api.ts'
import { setTags } from '../../../src/layers/files/changes.ts'
import { checkStore } from '../../../src/layers/files/check.ts'
import { openFiles } from '../../../src/layers/files/files.ts'
import { CHUNK_BYTES } from '../../../src/layers/files/layout.ts'
import { MultipartUpload } from '../../../src/layers/files/multipart.ts'
import { Store, StoreState } from '../../../src/layers/files/store.ts'
import type { Simulation } from '../../../src/testing/api.ts'
import { simulate } from '../../../src/testing/simulate.ts'
import {
  copyRawKeys,
  endUploadLeases,
  entriesOf,
  rawOf,
  restore,
  save
} from '../../support/backup/stores-fixture.ts'
import { contentOf, recount, toArray } from '../../support/files/workload.ts'

const grace = 1_000
const textOf = (name: string): string => contentOf(name, 3_000).toString('hex')
const storeOf = (kv: KeyMesh) => new Store(kv, new StoreState('files/', grace))
const part = (name: string) => () => ({ source: Readable.from([Buffer.from(textOf(name))]) })
const allParts: Parameters<MultipartUpload['complete']>[0] = (all) => ({ parts: [...all.values()] })

async function problemsOf(kv: KeyMesh, repairs = false): Promise<string[]> {
  const problems = await toArray(checkStore(storeOf(kv), { repairs, extentsMax: 2 }))
  return problems.map((one) => `${one.kind} ${one.name}${one.isRepaired ? ' repaired' : ''}`).sort()
}

async function contentsOf(files: Files): Promise<Record<string, string | undefined>> {
  const paths = (await toArray(files.list('', { recursive: true }))).map(({ path }) => path)
  const read = async (path: string) => [path, await (await files.open(path))?.text()]
  return Object.fromEntries(await Promise.all(paths.map(read)))
}

/**
 * `run` returns the expected contents. No mark may name a chunk of a file, so the files are safe
 * even from a collector that trusts its marks.
 */
function scenario(
  name: string,
  run: (kv: KeyMesh, files: Files, s: Simulation) => Promise<Record<string, string>>
) {
  test(name, async () => {
    await simulate({ seed: 1, nodes: 1, partitions: 2 }, async (s) => {
      const [kv] = s.clients
      const files = await openFiles(kv, { grace })
      const expected = await run(kv, files, s)
      expect(await problemsOf(kv)).toEqual([])
      await files.collect({ immediate: true })
      expect(await contentsOf(files)).toEqual(expected)
      await recount(kv)
    })
  })
}

scenario('deleted, replaced and damaged files come back, and others stay', async (kv, files) => {
  for (const name of ['damaged', 'deleted', 'replaced', 'same'])
    await files.write(name, textOf(name))
  await files.write('inline', 'small')
  const expected = await contentsOf(files)
  const backup = await save(kv)
  await files.delete('deleted')
  await files.delete('inline')
  await files.write('replaced', textOf('new'))
  await files.write('later', textOf('later'))
  const [[id] = []] = (await storeOf(kv).file('damaged'))?.extents ?? []
  await kv.delete(`files/c/${id}/0`)
  const same = await kv.getEntry('files/m/same')
  expect(await restore(kv, backup)).toMatchObject({ files: 5, deleted: 0, skipped: [] })
  expect(await kv.getEntry('files/m/same')).toEqual(same)
  const keys = await entriesOf(kv)
  await restore(kv, backup)
  expect((await entriesOf(kv)).map(({ revision }) => revision)).toEqual(keys.map((k) => k.revision))
  return { ...(expected as Record<string, string>), later: textOf('later') }
})

scenario('the mark of an upload in the backup is not restored', async (kv, files, s) => {
  const source = new PassThrough()
  source.write('a'.repeat(CHUNK_BYTES))
  const written = files.write('video', source)
  await s.sleep(200)
  const backup = await save(kv)
  source.end('b')
  await written
  await s.sleep(2 * grace)
  await restore(kv, backup)
  return { video: `${'a'.repeat(CHUNK_BYTES)}b` }
})

scenario('a copy has its own chunks, also from a backup without chunks', async (kv, files) => {
  await files.write('photos/cat', textOf('cat'))
  const [whole, records] = [await save(kv), await save(kv, 'files/m/')]
  await restore(kv, whole, { prefix: 'files/m/photos/', toPrefix: 'files/m/old/' })
  await restore(kv, records, { prefix: 'files/m/photos/', toPrefix: 'files/m/older/' })
  await restore(kv, whole, { prefix: 'files/m/', toPrefix: 'other/m/' })
  await files.delete('photos/cat', { immediate: true })
  const { skipped } = await restore(kv, records, { prefix: 'files/m' })
  expect(skipped).toEqual([expect.stringMatching(/"photos\/cat" was not restored: the chunk/)])
  const other = await openFiles(kv, { prefix: 'other/' })
  expect(await contentsOf(other)).toEqual({ 'photos/cat': textOf('cat') })
  return { 'old/cat': textOf('cat'), 'older/cat': textOf('cat') }
})

scenario('a new store is not created around other keys', async (kv, files) => {
  await files.write('a', textOf('a'))
  const backup = await save(kv)
  await kv.put('old/note', 1)
  const before = await entriesOf(kv)
  for (const toPrefix of ['old/', 'files', '']) {
    const refused = restore(kv, backup, { prefix: 'files/', toPrefix })
    await expect(refused).rejects.toThrow(`"${toPrefix}" could not be opened, because the key`)
  }
  const part = { prefix: 'files/m/', toPrefix: 'old/m/', deletesOthers: true }
  await expect(restore(kv, backup, part)).rejects.toThrow('"old/note"')
  expect(await entriesOf(kv)).toEqual(before)
  await restore(kv, backup, { prefix: 'files/', toPrefix: 'old/', deletesOthers: true })
  return { a: textOf('a') }
})

scenario('a store within another one does not prevent a restore', async (kv, files) => {
  await files.write('a', textOf('a'))
  const single = await save(kv)
  await copyRawKeys(kv, single, 'files/', 'old/')
  await copyRawKeys(kv, single, 'files/', 'old/inner/')
  const nested = await save(kv)
  await restore(kv, nested, { prefix: 'old/inner/m/' })
  // An interrupted restore has created only the outer store.
  for (const key of ['old/inner/.layer', 'files/.layer']) await kv.delete(key)
  expect(await restore(kv, nested)).toMatchObject({ files: 3 })
  await kv.delete('files/.layer')
  await rawOf(kv).put('file.layer', (await rawOf(kv).get('old/.layer')) as Uint8Array)
  await expect(restore(kv, single)).rejects.toThrow('into the file store at "file"')
  expect(await restore(kv, single, { deletesOthers: true })).toMatchObject({ files: 1 })
  await kv.delete('file.layer')
  return { a: textOf('a') }
})

scenario('only the other files of the selection are deleted', async (kv, files) => {
  await files.write('a/1', textOf('1'))
  const backup = await save(kv)
  for (const path of ['a/2', 'b/1']) await files.write(path, textOf(path))
  const result = await restore(kv, backup, { prefix: 'files/m/a/', deletesOthers: true })
  expect(result).toMatchObject({ deleted: 1, planned: { deleted: 1 } })
  for (const prefix of ['files/u/', 'files/c/']) {
    const refused = restore(kv, backup, { prefix, deletesOthers: true })
    await expect(refused).rejects.toThrow('would break the file store at "files/"; use --folder')
  }
  await expect(restore(kv, backup, { toPrefix: 'files/x/' })).rejects.toThrow('into the file store')
  return { 'a/1': textOf('1'), 'b/1': textOf('b/1') }
})

scenario(
  'a restore can be interrupted at any moment, while collectors run',
  async (kv, files, s) => {
    await files.write('a', textOf('old'))
    const backup = await save(kv)
    const other = await openFiles(s.clients[1], { grace })
    let interruptions = 0
    for (let isDone = false; !isDone; interruptions++) {
      await files.write('a', textOf('new'))
      const cancel = new AbortController()
      const afterCheck = () => Promise.resolve(s.after(2 * interruptions, () => cancel.abort()))
      const restored = restore(kv, backup, { signal: cancel.signal, afterCheck })
      const [outcome] = await Promise.allSettled([restored, other.collect({ immediate: true })])
      isDone = outcome.status === 'fulfilled'
      await s.sleep(100)
      await other.collect({ immediate: true })
      expect([textOf('old'), textOf('new')]).toContain((await contentsOf(files)).a)
    }
    expect(interruptions).toBeGreaterThan(3)
    await endUploadLeases(kv)
    return { a: textOf('old') }
  }
)

scenario(
  'an unfinished multipart upload comes back only if it has not ended',
  async (kv, files) => {
    const create = (path: string) => MultipartUpload.create(storeOf(kv), path, { type: 'a/b' })
    const [completed, lost] = [await create('completed'), await create('lost')]
    for (const upload of [completed, lost]) await upload.writePart(1, part('1'))
    await completed.writePart(2, part('2'))
    const backup = await save(kv)
    await completed.complete(allParts)
    await lost.abort()
    await files.collect({ immediate: true })
    await restore(kv, backup)
    await expect(completed.abort()).rejects.toMatchObject({ code: 'not_found' })
    await lost.complete(allParts)
    const finished = await save(kv)
    await files.delete('completed')
    const other = await create('other')
    expect(await restore(kv, finished, { deletesOthers: true })).toMatchObject({ deleted: 1 })
    await expect(other.checkOpen()).rejects.toMatchObject({ code: 'not_found' })
    expect((await storeOf(kv).file('completed'))?.extents).toHaveLength(2)
    return { completed: textOf('1') + textOf('2'), lost: textOf('1') }
  }
)

scenario('the collector spares the files that raw copies have marked', async (kv, files) => {
  const upload = await MultipartUpload.create(storeOf(kv), 'parts', { type: 'a/b' })
  await upload.writePart(1, part('parts'))
  for (const name of ['a', 'b', 'c']) await files.write(name, textOf(name))
  const backup = await save(kv)
  await upload.complete(allParts)
  await files.delete('a')
  await copyRawKeys(kv, backup)
  await copyRawKeys(kv, backup, 'files/m/', 'files/m/copy/')
  await upload.abort()
  await files.delete('copy/a')
  await files.delete('copy/b')
  await files.delete('copy/c', { immediate: true })
  expect(await files.collect({ immediate: true })).toEqual({ chunks: 0 })
  return Object.fromEntries(['a', 'b', 'c', 'parts'].map((name) => [name, textOf(name)]))
})

scenario('the check finds and repairs what raw copies have left', async (kv, files) => {
  const names = ['marked', 'shared', 'replaced', 'damaged']
  for (const name of names) await files.write(name, textOf(name))
  const backup = await save(kv)
  await files.delete('marked')
  await files.write('replaced', textOf('new'))
  const idOf = async (path: string) => (await storeOf(kv).file(path))?.extents[0]?.[0]
  const unused = await idOf('replaced')
  await copyRawKeys(kv, backup)
  await rawOf(kv).put('files/m/twin', (await rawOf(kv).get('files/m/shared')) as Uint8Array)
  await kv.put(`files/c/${await idOf('damaged')}/0`, 'altered')
  await kv.put('files/p/{gone}00001', { number: 1, extents: [] })
  const repairable = ['marked marked', 'marked replaced', 'shared twin']
  repairable.push(`unused files/c/${unused}/`, 'unused files/p/{gone}00001')
  expect(await problemsOf(kv)).toEqual(['damaged damaged', ...repairable])
  const repaired = repairable.map((line) => `${line} repaired`)
  expect(await problemsOf(kv, true)).toEqual(['damaged damaged', ...repaired])
  await restore(kv, backup, { prefix: 'files/m/damaged' })
  return {
    ...Object.fromEntries(names.map((name) => [name, textOf(name)])),
    twin: textOf('shared')
  }
})

scenario('the check reports nothing while files change', async (kv, files, s) => {
  let isRunning = true
  const other = await openFiles(s.clients[1], { grace })
  const change = async (path: string): Promise<void> => {
    while (isRunning) {
      await other.write(path, textOf(path))
      await other.collect({ immediate: true })
    }
  }
  await files.write('a', '')
  const changes = Promise.all(['a', 'b', 'c'].map(change))
  for (let round = 0; round < 15; round++) expect(await problemsOf(kv, true)).toEqual([])
  isRunning = false
  await changes
  return { a: textOf('a'), b: textOf('b'), c: textOf('c') }
})

const TAGS = [['state', 'done']] as const

scenario('tags come back, also if nothing else has changed', async (kv, files) => {
  const store = storeOf(kv)
  await files.write('a', textOf('a'))
  await setTags(store, 'a', TAGS)
  const upload = await MultipartUpload.create(store, 'b', { type: 'a/b', tags: TAGS })
  await upload.writePart(1, part('b'))
  const backup = await save(kv)
  await setTags(store, 'a', undefined)
  await upload.abort()
  await files.collect({ immediate: true })
  await restore(kv, backup)
  await upload.complete(allParts)
  for (const path of ['a', 'b']) expect((await store.file(path))?.tags).toEqual(TAGS)
  return { a: textOf('a'), b: textOf('b') }
})

scenario('a change of tags stops neither a repair nor an immediate delete', repairAndDeleteTagged)

async function repairAndDeleteTagged(kv: KeyMesh, files: Files) {
  const store = storeOf(kv)
  const whileTagging = async <T>(work: Promise<T>): Promise<T> => {
    let isDone = false
    const result = work.finally(() => {
      isDone = true
    })
    while (!isDone) await setTags(store, 'copy/a', TAGS)
    return await result
  }
  await files.write('a', textOf('a'))
  await copyRawKeys(kv, await save(kv), 'files/m/', 'files/m/copy/')
  expect(await whileTagging(problemsOf(kv, true))).toEqual(['shared copy/a repaired'])
  expect(await problemsOf(kv)).toEqual([])
  await whileTagging(files.delete('copy/a', { immediate: true }))
  return { a: textOf('a') }
}
