import { assert, expect, test } from 'vitest'
import { compareBytes, utf8 } from '../../../src/base/protocol/bytes.ts'
import type { KeyMesh } from '../../../src/client/api/api.ts'
import { internalsOf } from '../../../src/client/calls/internals.ts'
import type { CallOutcome } from '../../../src/client/routing/calls/types.ts'
import { fileKey } from '../../../src/layers/files/layout.ts'
import { type ListQuery, listEntries } from '../../../src/layers/files/listing.ts'
import { bestEffort, Store, StoreState } from '../../../src/layers/files/store.ts'
import { simulate } from '../../../src/testing/simulate.ts'
import { longTest } from '../../long-test.ts'
import { toArray } from '../../support/files/workload.ts'

const RECORD = { etag: '', extents: [], size: 0 }
/** Too large for the caches of a node. */
const LARGE_RECORD = { ...RECORD, inline: 'a'.repeat(5_000) }

const storeOf = (kv: KeyMesh) => new Store(kv.namespace('ü/'), new StoreState('files/'))
const numbered = (prefix: string, length: number): string[] =>
  Array.from({ length }, (_, i) => prefix + i)

async function create({ records }: Store, paths: readonly string[], value = RECORD): Promise<void> {
  const ops = paths.map((path) => ({ put: fileKey(path), value }))
  while (ops.length > 0) await records.batch(ops.splice(0, 500))
}

async function expectListing(store: Store, paths: readonly string[], query: ListQuery) {
  const { prefix, delimiter, after } = query
  const compare = (a: string, b: string): number => compareBytes(utf8(a), utf8(b))
  const entries = paths
    .filter((path) => path.startsWith(prefix))
    .map((path) => path.slice(prefix.length).split(delimiter))
    .map(([name, rest]) => prefix + name + (rest === undefined ? '' : delimiter))
  const expected = [...new Set(entries)].filter((path) => compare(path, after) > 0).sort(compare)
  expect((await toArray(listEntries(store, query))).map(({ path }) => path)).toEqual(expected)
}

/** Counts the calls of a client from now on, and the records that its scans receive. */
function countWork(kv: KeyMesh) {
  const work = { calls: 0, records: 0 }
  const count = (outcome: CallOutcome): void => {
    work.calls++
    // A scan cancels the pages that it no longer needs.
    if (!outcome.ok) return
    assert(outcome.kind === 'scan' || outcome.kind === 'merged-scan')
    work.records += outcome.page.entries.length
  }
  const { context } = internalsOf(kv, 'countWork')
  const original = context.call
  const call: typeof original = (operation, options, done) =>
    original(operation, options, (outcome) => {
      count(outcome)
      done(outcome)
    })
  for (const target of [context, context.merging ?? {}]) Object.assign(target, { call })
  return work
}

test.each([
  { folders: 20, files: 100, siblings: 0, callsMax: 2, recordsMax: 100 },
  { folders: 20, files: 70, siblings: 1, callsMax: 2, recordsMax: 120 },
  { folders: 200, files: 3, siblings: 0, callsMax: 12, recordsMax: 800 }
])('$folders folders of $files files are listed with little work', async (shape) => {
  await simulate({ seed: 1, nodes: 1, partitions: 4 }, async ({ clients: [kv] }) => {
    const store = storeOf(kv)
    const paths = numbered('a/', shape.folders).flatMap((name) => [
      ...numbered(`${name}.`, shape.siblings),
      ...numbered(`${name}/`, shape.files)
    ])
    await create(store, paths)
    const work = countWork(kv)
    await expectListing(store, paths, { prefix: 'a/', delimiter: '/', after: '' })
    expect(work.calls).toBeLessThanOrEqual(shape.callsMax)
    expect(work.records).toBeLessThanOrEqual(shape.recordsMax)
  })
})

test.each([
  { nodes: 1, partitions: 1, callsMax: 2, recordsMax: 80 },
  { nodes: 3, partitions: 4, callsMax: 8, recordsMax: 180 }
])('a node that leads few of $partitions partitions skips folders too', async (shape) => {
  const { nodes, partitions } = shape
  await simulate({ seed: 1, nodes, partitions, logs: partitions }, async ({ clients: [kv] }) => {
    const store = storeOf(kv)
    const paths = numbered('a/', 12).flatMap((name) => numbered(`${name}/`, 70))
    await create(store, paths)
    const work = countWork(kv)
    await expectListing(store, paths, { prefix: 'a/', delimiter: '/', after: '' })
    expect(work.calls).toBeLessThanOrEqual(shape.callsMax)
    expect(work.records).toBeLessThanOrEqual(shape.recordsMax)
  })
})

/** Creates folders of several sizes, and files whose names sort directly before and after them. */
async function createTree(store: Store, rounds: number): Promise<string[]> {
  const paths = numbered('é/', rounds).flatMap((stem) =>
    [70, 1, 130, 3, 0, 70].flatMap((size, i) => [
      ...numbered(`${stem}-${i}/→→`, size),
      ...(i % 2 === 0 ? [] : ['', '.', '/', '0']).map((end) => `${stem}-${i}${end}`)
    ])
  )
  const large = [...numbered('é/0-2/', 9), ...numbered('é/0-2x', 9), 'é/{tag}/a', 'é0']
  await create(store, paths)
  await create(store, large, LARGE_RECORD)
  return [...paths, ...large]
}

test('skipping large folders omits no other entry', async () => {
  await simulate({ seed: 1, nodes: 1, partitions: 4 }, async ({ clients: [kv] }) => {
    const store = storeOf(kv)
    const paths = await createTree(store, 2)
    for (const delimiter of ['/', '→→', '-']) {
      for (const prefix of ['', 'é/', 'é/1-']) {
        for (const after of ['', 'é/0-10'])
          await expectListing(store, paths, { prefix, delimiter, after })
      }
    }
  })
})

longTest('listings are complete while files change and nodes fail', async () => {
  for (const seed of [1, 2]) {
    await simulate({ seed, nodes: 4, partitions: 16, logs: 4, timeout: 30_000 }, async (s) => {
      const [reader, writer] = [storeOf(s.clients[0]), storeOf(s.clients[1])]
      const paths = await createTree(writer, 8)
      const firstKeys = numbered('é/', 8).map((stem) => fileKey(`${stem}-2/!`))
      const change = async (): Promise<void> => {
        await writer.records.batch(firstKeys.map((put) => ({ put, value: RECORD })))
        await writer.records.batch(firstKeys.map((key) => ({ delete: key })))
      }
      const list = () => expectListing(reader, paths, { prefix: 'é/', delimiter: '/', after: '' })
      for (const [i, node] of s.cluster.nodes.entries()) {
        const kill = s.sleep(3 * i).then(() => node.kill())
        await Promise.all([list(), bestEffort(change()), kill])
        node.restart()
        await Promise.all([list(), bestEffort(change())])
        await s.sleep(5_000)
      }
    })
  }
})
