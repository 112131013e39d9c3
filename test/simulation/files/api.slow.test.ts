import { hash } from 'node:crypto'
import { PassThrough } from 'node:stream'
import { expect, test } from 'vitest'
import type { KeyMesh } from '../../../src/client/api/api.ts'
import { bytes } from '../../../src/client/codecs/codecs.ts'
import type { Files } from '../../../src/layers/files/api.ts'
import { openFiles } from '../../../src/layers/files/files.ts'
import { CHUNK_BYTES, INLINE_BYTES_MAX } from '../../../src/layers/files/layout.ts'
import { simulate } from '../../../src/testing/simulate.ts'
import { contentOf, toArray } from '../../support/files/workload.ts'

function scenario(name: string, run: (files: Files, kv: KeyMesh) => Promise<void>): void {
  test(name, async () => {
    await simulate({ seed: 1, nodes: 1, partitions: 2 }, async ({ clients: [kv] }) =>
      run(await openFiles(kv), kv)
    )
  })
}

scenario('sizes and ranges at every boundary read back', async (files) => {
  const edges = [0, 1, INLINE_BYTES_MAX, INLINE_BYTES_MAX + 1, CHUNK_BYTES, CHUNK_BYTES + 1]
  for (const size of edges) {
    const content = contentOf('a', size)
    const info = await files.write('/a.png', [content.subarray(0, 7), content.subarray(7)])
    expect(info).toMatchObject({ path: 'a.png', etag: hash('md5', content), type: 'image/png' })
    const file = await files.open('a.png')
    const ranges = [{ start: 0, end: size }, ...edges.map((at) => ({ start: at, end: at + 2 }))]
    for (const { start, end } of ranges) {
      const read = (await file?.bytes({ start, end })) as Uint8Array
      expect(content.subarray(start, end).equals(read), `${start} of ${size}`).toBe(true)
    }
  }
})

scenario('a chunk that is altered, misplaced or missing is never returned', async (files, kv) => {
  await files.write('a', contentOf('a', CHUNK_BYTES + 9))
  const chunks = kv.namespace('files/c/', { codec: bytes })
  const [first, last] = await toArray(chunks.scan())
  if (first === undefined || last === undefined) throw new Error('the file has no two chunks')
  for (const value of [last.value.with(-1, ~(last.value.at(-1) ?? 0)), first.value, undefined]) {
    await (value === undefined ? chunks.delete(last.key) : chunks.put(last.key, value))
    await expect((await files.open('a'))?.bytes()).rejects.toThrow(/"a" is damaged/)
  }
})

scenario('a failed or cancelled source leaves the previous file', async (files) => {
  await files.write('a', 'kept')
  const broken = new PassThrough().destroy(new Error('disk failed'))
  await expect(files.write('a', broken)).rejects.toThrow('disk failed')
  const [waiting, cancel] = [new PassThrough(), new AbortController()]
  const written = files.write('a', waiting, { signal: cancel.signal })
  await files.open('a')
  cancel.abort(new Error('enough'))
  await expect(written).rejects.toThrow('enough')
  expect(waiting.destroyed).toBe(true)
  expect(await (await files.open('a'))?.text()).toBe('kept')
})

scenario('of two conditional writers, one wins', async (files) => {
  const race = async (options: object, ...texts: string[]) => {
    const writes = texts.map((text) => files.write('a', text, options).catch(({ code }) => code))
    return (await Promise.all(writes)).filter((result) => result !== 'conflict')
  }
  const created = await race({ ifNoneMatch: '*' }, '1', '2')
  expect(created).toHaveLength(1)
  const ifMatch = created[0].etag
  expect(await race({ ifMatch }, '3', '4')).toHaveLength(1)
  await expect(files.delete('a', { ifMatch })).rejects.toMatchObject({ name: 'ConflictError' })
  expect([await files.delete('a'), await files.delete('a')]).toEqual([
    { existed: true },
    { existed: false }
  ])
})

scenario('folders are listed in order and in pages, whatever they contain', async (files, kv) => {
  for (const path of ['a', 'a.txt', 'a/b/c', 'a0', '{x}/ü', '😀']) await files.write(path, '')
  const value = await kv.get('files/m/a')
  for (const part of ['a/x', 'a/y']) {
    await kv.batch(Array.from({ length: 520 }, (_, i) => ({ put: `files/m/${part}${i}`, value })))
  }
  const names = async (...args: Parameters<Files['list']>) =>
    (await toArray(files.list(...args))).map(({ name }) => name)
  expect(await names()).toEqual(['a', 'a.txt', 'a/', 'a0', '{x}/', '😀'])
  expect(await names('/', { after: 'a/', limit: 2 })).toEqual(['a0', '{x}/'])
  expect(await names('{x}')).toEqual(['ü'])
  const all = await names('a/', { recursive: true })
  expect([all[0], all.length, new Set(all).size]).toEqual(['b/c', 1_041, 1_041])
})

scenario('an open store can be used after all its keys were deleted', async (files, kv) => {
  await files.write('a', '')
  for await (const { key } of kv.scan()) await kv.delete(key)
  await files.write('b', '')
  expect(await toArray((await openFiles(kv)).list())).toMatchObject([{ path: 'b' }])
})

scenario('wrong arguments and foreign keys are refused', async (files, kv) => {
  const write = files.write as (...args: unknown[]) => Promise<unknown>
  for (const [message, ...args] of [
    ['the path is empty', '/', ''],
    ['is a folder', 'a/', ''],
    ['has a segment', 'a/../b', ''],
    ['3000 bytes; the maximum is 2048', 'a'.repeat(3_000), ''],
    ['not undefined', 'a', undefined],
    ['not an Object', 'a', {}],
    ['ifMatch must be', 'a', '', { ifMatch: undefined }],
    ['printable ASCII', 'a', '', { type: 'a\r\nb: c' }],
    ['must be a string, not 1', 'a', '', { metadata: { n: 1 } }],
    ['unknown option ttl', 'a', '', { ttl: 1 }]
  ]) {
    await expect(write(...args)).rejects.toThrow(message as string)
  }
  expect(await toArray(files.list())).toEqual([])
  await kv.put('photos/1', 'mine')
  await expect(openFiles(kv, { prefix: 'photos/' })).rejects.toThrow('"photos/1"')
  await files.write('a', '')
  await expect(openFiles(kv, { prefix: 'files' })).rejects.toThrow('the store at "files/"')
  await expect(openFiles(kv, { prefix: 'files/m/' })).rejects.toThrow('lies within "files/"')
})
