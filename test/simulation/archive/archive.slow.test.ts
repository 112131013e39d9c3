import { beforeAll, describe, expect, test } from 'vitest'
import { DiskFault } from '../../../src/base/platform/disk.ts'
import { COUNTER_MS } from '../../../src/base/protocol/backup/successor-counter.ts'
import { timeOfStamp } from '../../../src/base/protocol/history/stamp.ts'
import { NUMBERS_PER_CLUSTER } from '../../../src/base/protocol/limits.ts'
import type { KeyMesh } from '../../../src/client/api/api.ts'
import { partitionOf } from '../../../src/client/keys/placement.ts'
import { BATCH_MS } from '../../../src/layers/archive/step-batches.ts'
import { stepsOf } from '../../../src/layers/archive/step-blocks.ts'
import {
  ALL_KEYS,
  call,
  inAllGroups,
  infoOf,
  presentOf
} from '../../../src/layers/moments/cluster.ts'
import { longTest } from '../../long-test.ts'
import { readerOf } from '../../support/backup/fixture.ts'
import { toArray } from '../../support/files/workload.ts'
import {
  keyIn,
  ONE_NODE,
  PARTITIONS,
  type Program,
  runProgram
} from '../../support/simulation/program.ts'
import { FULL_HISTORY } from '../faults/history.ts'
import {
  archiveIn,
  clusterOf,
  contentsOf,
  type Files,
  type Link,
  pathsIn,
  planOf,
  restored,
  startWriter,
  verified
} from './fixture.ts'

async function archived(
  run: (kv: KeyMesh, files: Files, program: Program) => Promise<unknown>,
  { seed = 'source', historyMs = FULL_HISTORY.historyMs } = {}
): Promise<Files> {
  const files: Files = new Map()
  const options = { ...ONE_NODE, history: { ...FULL_HISTORY, historyMs } }
  await runProgram(seed, options, (program) => run(program.clients[0], files, program))
  return files
}

/** Returns a time after the write, and before any later one. */
async function put(kv: KeyMesh, value: number): Promise<Date> {
  await kv.put('n', value)
  const time = timeOfStamp(await presentOf(clusterOf(kv))) + 1
  await kv.runtime.sleep(5)
  return new Date(time)
}

const valueAt = (files: Files, at?: Date) => restored(files, at, (kv) => kv.get('n'))

describe('an archive with two full backups', () => {
  const times: Date[] = []
  const ORDER = ['{q}c', '{q}a', '{q}b']
  let [files, foreign]: [Files, Files] = [new Map(), new Map()]
  beforeAll(async () => {
    files = await archived(async (kv, own) => {
      for (const key of ORDER) await kv.put(key, 0)
      const writer = startWriter(kv, archiveIn(own), { fullEveryMs: 3.5 * BATCH_MS })
      for (let i = 0; i < 10; i += 2) {
        await writer.catchUp()
        times.push(await put(kv, i), await put(kv, i + 1))
      }
      await writer.catchUp()
      await writer.stop()
    })
    foreign = await archived((kv, own) => startWriter(kv, archiveIn(own)).catchUp(), {
      seed: 'other'
    })
    expect(pathsIn(files, 'full')).toHaveLength(2)
  })

  test('is restored to a time within a file, and to its end', async () => {
    expect([await valueAt(files, times[2]), await valueAt(files)]).toEqual([2, 9])
    expect(await verified(files)).toEqual({ periods: [expect.anything()], problems: [] })
    await expect(planOf(files, new Date(1_000))).rejects.toThrow('is too old; the archive begins')
  })

  test('refuses a time after its end, and names that end', async () => {
    const { stamp } = await planOf(files)
    const beyond = (ms: number) => planOf(files, new Date(timeOfStamp(stamp) + ms))
    const message = await beyond(2).then(() => '', String)
    expect(message).toContain('the archive ends at')
    expect(await planOf(files, /--at (.*)\)/.exec(message)?.[1])).toMatchObject({ stamp })
    expect(await beyond(1)).toMatchObject({ stamp })
  })

  test('keeps the order of revisions', async () => {
    const entries = await restored(files, undefined, (kv) => toArray(kv.scan({ prefix: '{q}' })))
    expect(entries.sort((a, b) => a.revision - b.revision).map(({ key }) => key)).toEqual(ORDER)
  })

  test.each<[string, (bytes: Uint8Array) => Uint8Array | undefined]>([
    ['is missing', () => undefined],
    ['is truncated', (bytes) => bytes.subarray(0, -1)],
    ['is damaged', (bytes) => bytes.with(-25, (bytes.at(-25) ?? 0) ^ 1)],
    ['is from the cluster', () => foreign.get('changes/0.backup')],
    ['has the contents of', () => files.get(pathsIn(files, 'changes')[1] ?? '')]
  ])('names a file that %s, and the last moment before it', async (problem, change) => {
    const [copy, path] = [new Map(files), pathsIn(files, 'changes')[2] ?? '']
    const bytes = change(files.get(path) as Uint8Array)
    if (bytes === undefined) copy.delete(path)
    else copy.set(path, bytes)
    const message = await planOf(copy, times[3]).then(() => '', String)
    expect(message).toContain(`${path} ${problem}`)
    expect(await planOf(copy, /--at (.*)\)/.exec(message)?.[1])).toMatchObject({ changes: 2 })
    expect(await verified(copy)).toMatchObject({
      periods: { length: 2 },
      problems: [expect.stringContaining(problem)]
    })
    expect((await planOf(copy)).stamp).toBe((await planOf(files)).stamp)
  })

  test('uses the full backup before a damaged one', async () => {
    const copy = new Map(files).set(pathsIn(files, 'full')[1] ?? '', new Uint8Array(9))
    expect(await planOf(copy)).toMatchObject({ changes: 10, problems: { length: 1 } })
  })

  test('does not count a foreign file as a backup to keep', async () => {
    const copy = new Map(files).set(
      pathsIn(files, 'full')[1] ?? '',
      foreign.get('changes/0.backup') as Uint8Array
    )
    expect(await archiveIn(copy).prune((await planOf(files)).source.id, 1)).toBe(0)
  })

  test('keeps the full backup before a damaged one, and its changes', async () => {
    const [{ source }, path] = [await planOf(files), pathsIn(files, 'full')[1] ?? '']
    const copy = new Map(files).set(path, (files.get(path) as Uint8Array).subarray(0, -1))
    expect(await archiveIn(copy).prune(source.id, 1)).toBe(0)
    expect(await archiveIn(new Map(files)).prune(source.id, 1)).toBeGreaterThan(1)
  })

  test('does not delete the files of another cluster', async () => {
    const paths = [pathsIn(files, 'full')[0] ?? '', pathsIn(files, 'changes')[1] ?? '']
    const copy = new Map(files)
    for (const path of paths) copy.set(path, foreign.get('changes/0.backup') as Uint8Array)
    const deleted = await archiveIn(copy).prune((await planOf(files)).source.id, 1)
    expect([deleted > 0, copy.size]).toEqual([true, files.size - deleted])
    expect(paths.filter((path) => copy.has(path))).toEqual(paths)
    expect((await planOf(copy)).stamp).toBe((await planOf(files)).stamp)
  })

  test('refuses the writer of another cluster', async () => {
    const copy = new Map(files)
    const writing = archived((kv) => startWriter(kv, archiveIn(copy), { keep: 1 }).ended, {
      seed: 'other'
    })
    await expect(writing).rejects.toThrow('ARCHIVE is the archive of cluster')
    expect(copy).toEqual(files)
  })

  test('has no file of changes that passes for an empty backup', async () => {
    const reader = await readerOf(files.get('changes/0.backup') as Uint8Array)
    expect(() => reader.records()).toThrow('is only a part of an archive')
  })
})

test('an idle cluster adds no files, also beyond its history', () =>
  archived(
    async (kv, files) => {
      const writer = startWriter(kv, archiveIn(files), { fullEveryMs: BATCH_MS, withUsers: true })
      await writer.catchUp()
      const paths = [...files.keys()]
      await kv.runtime.sleep(4 * BATCH_MS)
      await writer.stop()
      expect([...files.keys()]).toEqual(paths)
    },
    { historyMs: BATCH_MS }
  ))

test('fencing tokens rise after a jump that no change and no full backup shows', async () => {
  let [before, token] = [new Date(), 0]
  const files = await archived(async (kv, own) => {
    const writer = startWriter(kv, archiveIn(own))
    await writer.catchUp()
    before = await put(kv, 1)
    const source = clusterOf(kv)
    const jump = { source: infoOf(source).id, prefix: ALL_KEYS, counter: 500 * NUMBERS_PER_CLUSTER }
    const operation = { type: 'begin-restore', ...jump } as const
    await inAllGroups(source, (group) => call(source, { kind: 'mutate', group, operation }))
    await kv.runtime.sleep(COUNTER_MS + 2 * BATCH_MS)
    token = (await kv.lock('lock')).token
    await writer.stop()
  })
  for (const at of [undefined, before])
    expect((await restored(files, at, (kv) => kv.lock('lock'))).token).toBeGreaterThan(token)
})

test('the changes that have arrived are saved after the cluster is lost', async () => {
  const files = await archived(async (kv, own, { cluster }) => {
    await startWriter(kv, archiveIn(own)).catchUp()
    await put(kv, 1)
    await kv.runtime.sleep(1_000)
    for (const node of cluster.nodes) node.kill()
    await kv.runtime.sleep(BATCH_MS)
  })
  expect(await valueAt(files)).toBe(1)
})

test('a gap begins a new full backup, also if the first attempt fails', async () => {
  let inGap: Date | undefined
  let failures = 1
  const link: Link = (request, run) =>
    request.startsWith('create full') && failures-- > 0
      ? Promise.reject(new DiskFault('no space'))
      : Promise.resolve(run())
  const files = await archived(
    async (kv, own) => {
      const first = startWriter(kv, archiveIn(own))
      await first.catchUp()
      await first.stop()
      inGap = await put(kv, 1)
      await kv.runtime.sleep(60_000)
      const second = startWriter(kv, archiveIn(own, link))
      await second.catchUp()
      expect(second.events.filter(({ type }) => type === 'gap')).toHaveLength(1)
    },
    { historyMs: 15_000 }
  )
  await expect(planOf(files, inGap)).rejects.toThrow('the archive has a gap from')
  expect(await verified(files)).toMatchObject({ periods: { length: 2 }, problems: [] })
  expect(await valueAt(files)).toBe(1)
})

test('the full backups of gaps do not shorten the retention', () =>
  archived(
    async (kv, files) => {
      const counts: number[] = []
      for (let i = 0; i < 4; i++) {
        const writer = startWriter(kv, archiveIn(files), { fullEveryMs: 100_000, keep: 2 })
        await writer.catchUp()
        await writer.stop()
        counts.push(pathsIn(files, 'full').length)
        await put(kv, i)
        await kv.runtime.sleep(60_000)
      }
      expect(counts).toEqual([1, 2, 3, 3])
    },
    { historyMs: 15_000 }
  ))

test('a writer that was paused beyond the retention does not fork the chain', async () => {
  const files = await archived(async (kv, own, { clients }) => {
    let pause = Promise.resolve()
    const paused = startWriter(
      clients[1],
      archiveIn(own, (_, run) => pause.then(run))
    )
    await paused.catchUp()
    await kv.runtime.sleep(1_500)
    const writer = startWriter(kv, archiveIn(own), { fullEveryMs: BATCH_MS, keep: 1 })
    pause = kv.runtime.sleep(4 * BATCH_MS)
    for (let i = 0; i < 30; i++) {
      if (i === 19) await writer.stop()
      await Promise.all([put(kv, i), kv.runtime.sleep(1_000)])
    }
    await paused.catchUp()
  })
  expect(pathsIn(files, 'full')).toHaveLength(1)
  expect((await verified(files)).problems).toEqual([])
  expect(await valueAt(files)).toBe(29)
})

longTest('a step that exceeds a transaction stays in one file', async () => {
  let expected: string[] = []
  const files = await archived(async (kv, own, { cluster }) => {
    const redis = (...argv: string[]) =>
      new Promise((done) =>
        cluster.nodes[0]?.features?.redis.use((service) => service.openSession().run(0, argv, done))
      )
    const writer = startWriter(kv, archiveIn(own))
    await writer.catchUp()
    await redis('set', 'flushed', '1')
    await redis('flushdb')
    for (let i = 0; i < 20; i++) await redis('rpush', '{a}list', String(i).padEnd(500_000))
    expect(await redis('rename', '{a}list', `{${tagBeside('a')}}list`)).toMatchObject({
      text: 'OK'
    })
    await writer.catchUp()
    expected = await contentsOf(kv)
  })
  const archive = archiveIn(files)
  const read = async (stamp: number) => toArray(stepsOf(await archive.open('changes', stamp)))
  const steps = await Promise.all((await archive.list('changes')).map(read))
  expect(steps.flat().some(({ isPartial }) => isPartial)).toBe(true)
  expect(await restored(files, undefined, contentsOf)).toEqual(expected)
})

/** A tag in the same partition of the source, so that a rename moves no pages there. */
const tagBeside = (tag: string): string => keyIn(partitionOf(tag, PARTITIONS), 'tag')
