import { PassThrough, Readable } from 'node:stream'
import { expect, test } from 'vitest'
import type { KeyMesh } from '../../../src/client/api/api.ts'
import type { Files } from '../../../src/layers/files/api.ts'
import { openFiles } from '../../../src/layers/files/files.ts'
import {
  CHUNK_BYTES,
  fileKey,
  leaseKey,
  type PartRecord
} from '../../../src/layers/files/layout.ts'
import { MultipartUpload } from '../../../src/layers/files/multipart.ts'
import { Store, StoreState } from '../../../src/layers/files/store.ts'
import type { Simulation } from '../../../src/testing/api.ts'
import { simulate } from '../../../src/testing/simulate.ts'
import { contentOf, recount } from '../../support/files/workload.ts'

const grace = 1_000
const CHUNK = contentOf('chunk', CHUNK_BYTES)

/** `files` belongs to the first client, and `other` to the second. */
function scenario(name: string, run: (s: Simulation, files: Files, other: Files) => Promise<void>) {
  test(name, async () => {
    await simulate({ seed: 1, nodes: 1, partitions: 2, logs: 2 }, async (simulation) => {
      const open = (kv: KeyMesh) => openFiles(kv, { grace, timeout: 1_000 })
      const [first, second] = simulation.clients
      const other = await open(second)
      await run(simulation, await open(first), other)
      await other.collect({ immediate: true })
      await recount(second)
    })
  })
}

/** Starts an upload that waits for more data after its first chunk. */
function startUpload(files: Files) {
  const source = new PassThrough()
  source.write(CHUNK)
  return { source, written: files.write('a', source) }
}

test('an immediate delete removes the file before any chunk', () =>
  simulate({ seed: 1, nodes: 1, partitions: 1 }, async ({ clients: [kv] }) => {
    const files = await openFiles(kv)
    await files.write('a', contentOf('a', 10_000))
    const keysBefore = await kv.count()
    const watch = kv.watch({ prefix: 'files/' })
    await watch.next()
    expect(await files.delete('a', { immediate: true })).toEqual({ existed: true })
    expect(await kv.count()).toBe(keysBefore - 2)
    for await (const change of watch)
      if (change.type === 'delete') return expect(change.key).toBe(`files/${fileKey('a')}`)
    expect.unreachable()
  }))

scenario('the chunks of a killed writer are collected after the grace', async (s, files, other) => {
  startUpload(files)
  await s.sleep(200)
  s.cluster.killClient(s.clients[0])
  expect(await other.collect({ immediate: true })).toEqual({ chunks: 0 })
  await s.sleep(2 * grace)
  expect(await other.collect()).toEqual({ chunks: 1 })
  expect(await other.open('a')).toBeUndefined()
})

scenario('a source may pause for longer than the grace', async (s, files, other) => {
  const { source, written } = startUpload(files)
  await s.sleep(3 * grace)
  expect(await other.collect()).toEqual({ chunks: 0 })
  source.end('!')
  expect(await written).toMatchObject({ size: CHUNK_BYTES + 1 })
})

scenario('a collected upload fails, and its later chunks do not leak', async (s, files, other) => {
  const { source, written } = startUpload(files)
  await s.sleep(200)
  s.cluster.pauseClient(s.clients[0], 3 * grace)
  await s.sleep(2 * grace)
  expect(await other.collect()).toEqual({ chunks: 1 })
  await s.sleep(2 * grace)
  source.end('!')
  await expect(written).rejects.toThrow('the upload has expired')
  expect(await other.open('a')).toBeUndefined()
})

scenario('an expired lease is not renewed, even if no collector has run', async (s, files) => {
  const { source, written } = startUpload(files)
  await s.sleep(200)
  s.cluster.pauseClient(s.clients[0], 2 * grace)
  await s.sleep(3 * grace)
  source.end()
  await expect(written).rejects.toThrow('the upload has expired')
})

scenario('an upload cannot commit after a collector died halfway', async (s, files) => {
  const { source, written } = startUpload(files)
  await s.sleep(200)
  s.cluster.pauseClient(s.clients[0], 3 * grace)
  await s.sleep(2.5 * grace)
  const collector = await s.cluster.connect()
  const changes = s.clients[1].watch({ prefix: 'files/u/' })
  await changes.next()
  void (await openFiles(collector)).collect()
  for await (const { type } of changes) if (type === 'put') break
  s.cluster.killClient(collector)
  source.end()
  await expect(written).rejects.toThrow('the upload has expired')
})

scenario('a write that is cancelled at any moment leaves a whole file', async (s, files, other) => {
  await files.write('a', 'first')
  const outcomes = new Set<string>()
  for (let ms = 0; !outcomes.has('written'); ms++) {
    const cancel = new AbortController()
    s.after(ms, () => cancel.abort({ outcome: 'cancelled' }))
    const text = String(ms).repeat(5_000)
    const outcome: string = await files.write('a', text, { signal: cancel.signal }).then(
      () => 'written',
      (error) => error.outcome
    )
    outcomes.add(outcome)
    await s.sleep(100)
    await other.collect({ immediate: true })
    const stored = await (await other.open('a'))?.text()
    if (outcome !== 'unknown') expect(stored === text).toBe(outcome === 'written')
  }
  expect([...outcomes].sort()).toEqual(['cancelled', 'unknown', 'written'])
  await s.sleep(2 * grace)
})

scenario('a slow reader keeps its version, and an idle one is told', async (s, files, other) => {
  const content = contentOf('long', 10 * CHUNK_BYTES)
  await files.write('a', content)
  const file = await files.open('a')
  await other.write('a', 'new')
  const pieces: Buffer[] = []
  for await (const piece of file?.stream() ?? []) {
    pieces.push(piece)
    await s.sleep(grace / 2)
    await other.collect()
  }
  expect(Buffer.concat(pieces).equals(content)).toBe(true)
  await expect(file?.bytes()).rejects.toMatchObject({ code: 'not_found' })
})

scenario('a reader of many short ranges keeps its version', async (s, files, other) => {
  await files.write('a', 'x'.repeat(5_000))
  const file = await files.open('a')
  await other.delete('a')
  for (let start = 0; start < 5; start++) {
    await s.sleep(grace / 2)
    await other.collect()
    expect(await file?.text({ start, end: start + 1 })).toBe('x')
  }
})

const part = (text: string) => () => ({ source: Readable.from([Buffer.from(text)]) })
const storeOf = (kv: KeyMesh) => new Store(kv, new StoreState('files/'))

scenario('a part may be replaced while its upload completes', async (s, files) => {
  const upload = await MultipartUpload.create(storeOf(s.clients[1]), 'a', { type: 'text/plain' })
  await upload.writePart(1, part('old'))
  // Replace the part after `complete` has read it, and before it commits.
  const store = storeOf(s.clients[0])
  const transaction = store.records.transaction.bind(store.records)
  store.records.transaction = (callback) =>
    transaction(async (tx) => {
      const result = await callback(tx)
      if (tx.attempt === 1) await upload.writePart(1, part('new'))
      return result
    })
  await new MultipartUpload(store, 'a', upload.id).complete((all) => ({ parts: [...all.values()] }))
  await files.collect({ immediate: true })
  expect(await (await files.open('a'))?.text()).toBe('new')
})

scenario('a part renews the lease of its upload only when that is due', async ({ clients }) => {
  const store = storeOf(clients[0])
  const upload = await MultipartUpload.create(store, 'a', { type: 'text/plain' })
  const key = leaseKey(upload.id)
  await store.records.touch(key, 60_000)
  await upload.writePart(1, part('a'))
  const renewed = await store.records.getEntry(key)
  expect(renewed?.expiresIn).toBeGreaterThan(7 * 86_400_000)
  await upload.writePart(2, part('b'))
  expect((await store.records.getEntry(key))?.revision).toBe(renewed?.revision)
  await upload.abort()
})

scenario('only the parts that a file uses survive its upload', async ({ clients }, files) => {
  const store = storeOf(clients[0])
  const create = () => MultipartUpload.create(store, 'a', { type: 'text/plain' })
  const [upload, aborted] = [await create(), await create()]
  await Promise.all(['old', 'unused', '', 'def'].map((t, i) => upload.writePart(i + 1, part(t))))
  await upload.writePart(1, part('abc'))
  await aborted.writePart(1, part('x'))
  await aborted.abort()
  const complete = () =>
    upload.complete((all) => ({ parts: [1, 3, 4].map((n) => all.get(n) as PartRecord) }))
  expect(await complete()).toEqual(await complete())
  await expect(upload.writePart(1, part('late'))).rejects.toMatchObject({ code: 'not_found' })
  await expect(upload.abort()).rejects.toMatchObject({ code: 'not_found' })
  expect(await files.collect({ immediate: true })).toEqual({ chunks: 3 })
  expect(await (await files.open('a'))?.text({ start: 1, end: 5 })).toBe('bcde')
})

scenario('a writer collects by itself', async (s, files) => {
  await files.write('a', CHUNK)
  await files.delete('a')
  await s.sleep(2 * grace)
  await files.write('b', '')
  await s.sleep(grace)
  await recount(s.clients[0])
})
