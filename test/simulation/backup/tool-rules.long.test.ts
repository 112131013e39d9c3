import { mkdtempSync, readFileSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { setImmediate as nextTurn } from 'node:timers/promises'
import { afterAll, expect, test } from 'vitest'
import { z } from 'zod'
import { utf8 } from '../../../src/base/protocol/bytes.ts'
import { KeyMeshError } from '../../../src/base/protocol/errors.ts'
import { groupOfPartition } from '../../../src/base/protocol/ids.ts'
import { partitionOf } from '../../../src/base/protocol/keys/partitioning.ts'
import { TTL_MS_MAX } from '../../../src/base/protocol/limits.ts'
import { withProgress } from '../../../src/cli/progress.ts'
import type { Invocation } from '../../../src/cli/result.ts'
import { copyTables } from '../../../src/cli/tables/sql.ts'
import { exportFrom } from '../../../src/cli/transfer/export.ts'
import { importFile } from '../../../src/cli/transfer/import.ts'
import type { KeyMesh } from '../../../src/client/api/api.ts'
import { json } from '../../../src/client/codecs/codecs.ts'
import { createCallContext } from '../../../src/client/operations/call-context.ts'
import type { At } from '../../../src/client/operations/moments/moment-cursor.ts'
import type { RequestRouter } from '../../../src/client/routing/request-router.ts'
import { dataKey } from '../../../src/core/state/rows/row-keys.ts'
import { runRestore } from '../../../src/layers/archive/restore.ts'
import { Restorer } from '../../../src/layers/backup/restore.ts'
import { noTotals, RestorePlan } from '../../../src/layers/backup/restore-plan.ts'
import { copy } from '../../../src/layers/copy/index.ts'
import { openFiles } from '../../../src/layers/files/files.ts'
import { IndexedBackup } from '../../../src/layers/loading/indexed-backup.ts'
import { selectionOf } from '../../../src/layers/loading/selection.ts'
import { bytesClient } from '../../../src/layers/moments/bytes-client.ts'
import {
  ALL_KEYS,
  type Cluster,
  infoOf,
  partitionsOf
} from '../../../src/layers/moments/cluster.ts'
import { readRole } from '../../../src/layers/moments/seals.ts'
import { beginStandby } from '../../../src/layers/sealed-cluster/begin.ts'
import { type FollowEvent, follow } from '../../../src/layers/standby/follow.ts'
import { defineTable, openTables } from '../../../src/layers/tables/index.ts'
import type { SimulatedClient } from '../../../src/testing/simulation/client.ts'
import { readerOf, sourceOf } from '../../support/backup/fixture.ts'
import { HOUR_MS } from '../../support/backup/snapshot-fixture.ts'
import { entriesOf, rawOf } from '../../support/backup/stores-fixture.ts'
import {
  BY_KIND,
  BY_STATE,
  type Cell,
  type Kind,
  READERS,
  type State,
  WRITERS
} from '../../support/backup/tool-rules.ts'
import { requestChange } from '../../support/simulation/cluster.ts'
import { archiveIn, planOf, startWriter } from '../archive/fixture.ts'
import { setFreeBytes } from '../faults/disk-space.ts'
import { FULL_HISTORY } from '../faults/history.ts'
import { PARTITIONS, RecoveryFixture } from '../harness/recovery-fixture.ts'
import { Connection } from '../redis/connection.ts'
import { backUp, ELEMENTS, putsOf } from '../standby/fixture.ts'
import { CURSOR_NAME, Site } from '../standby/sites.ts'
import { damageRow, storeKeyOf } from '../storage/row-damage.ts'
import { momentOf, restoreToMoment } from './moment-fixture.ts'
import { undoWindow } from './undo-fixture.ts'

// Goal: each tool treats each kind of record and each state of a cluster as the manual says.

interface Link extends Cluster {
  readonly router: RequestRouter
  readonly kv: KeyMesh
}

/** Runs simulated clusters that may join at any time. */
class Clusters {
  readonly running = new Set<{ run(ms: number): void }>()
  #started = 0

  /** Calls `onLate` after a simulated time in which every tool ends, unless it waits. */
  async finish<T>(work: Promise<T>, onLate?: () => void): Promise<T> {
    const settled = Promise.allSettled([work])
    for (let ms = 0; !(await Promise.race([settled, nextTurn()])); ms += 5) {
      if (ms === 200_000) onLate?.()
      for (const cluster of this.running) cluster.run(5)
    }
    return await work
  }

  async link({ router }: SimulatedClient): Promise<Link> {
    const cluster = { context: createCallContext(router), timeoutMs: 5_000 }
    await readRole(cluster)
    const kv = bytesClient(cluster.context, 5_000).namespace<unknown>('', { codec: json() })
    return { ...cluster, router, kv }
  }

  async start() {
    const { cluster } = new Site(`tools ${++this.#started}`, {
      history: FULL_HISTORY,
      partitions: PARTITIONS
    })
    cluster.boot()
    cluster.runTo(60_000, () => cluster.isHealthy)
    this.running.add(cluster)
    const link = await this.link(cluster.clients[0] as SimulatedClient)
    return { ...link, cluster, [Symbol.dispose]: () => void this.running.delete(cluster) }
  }
}

/** A tool is to read or write the record at `key`. */
interface Task extends Link {
  readonly clusters: Clusters
  readonly signal: AbortSignal
  readonly key: string
  /** A file for exports. */
  readonly path: string
}

/** The record before it was deleted. Its export is at `path`. */
interface Saved {
  readonly file: Uint8Array
  readonly at: At
}

const copiesIf = (isThere: boolean, hasSaid = false): Cell =>
  isThere ? 'copies' : hasSaid ? 'omits and says so' : 'omits'

const invocationOf = ({ path, timeoutMs }: Task): Invocation => ({
  args: [path],
  values: new Map(),
  // Much simulated time can pass while the real disk is slow.
  signal: new AbortController().signal,
  connection: {
    seeds: [],
    clusterKey: undefined,
    timeoutMs,
    waitMsMax: 0,
    waits: false,
    isQuiet: true
  }
})

/** Compares the values, because a standby has a cursor of its own. */
async function outcomeIn(target: Link, { kv, key }: Task): Promise<Cell> {
  const valueIn = async (client: KeyMesh): Promise<string | undefined> => {
    for await (const { value } of rawOf(client).scan({ prefix: key })) return value.join()
    return undefined
  }
  return copiesIf((await valueIn(target.kv)) === (await valueIn(kv)))
}

async function followOnce(source: Cluster, target: Cluster): Promise<void> {
  const stop = new AbortController()
  const signal = AbortSignal.any([stop.signal, source.signal ?? stop.signal])
  const onEvent = ({ type }: FollowEvent): void => void (type === 'moment' && stop.abort())
  await follow({ ...source, signal }, { ...target, signal }, { onEvent }).catch((error) => {
    if (error !== stop.signal.reason) throw error
  })
}

const READ: Record<(typeof READERS)[number], (task: Task) => Promise<Cell>> = {
  async backup(task) {
    const backup = await IndexedBackup.open([sourceOf((await backUp(task)).file)])
    return copiesIf(!(await backup.puts(utf8(task.key)).next()).done)
  },
  async 'backup --follow'(task) {
    const files = new Map()
    const writer = startWriter(task.kv, archiveIn(files))
    while (!task.signal.aborted && !writer.events.some(({ type }) => type === 'full'))
      await Promise.race([writer.ended, task.kv.runtime.sleep(100)])
    await writer.stop()
    task.signal.throwIfAborted()
    using target = await task.clusters.start()
    const plan = await planOf(files)
    await runRestore(plan, await beginStandby(target, plan.source))
    return await outcomeIn(target, task)
  },
  async standby(task) {
    using target = await task.clusters.start()
    await followOnce(task, target)
    return await outcomeIn(target, task)
  },
  async copy(task) {
    const { kv, key, signal } = task
    using target = await task.clusters.start()
    const stop = new AbortController()
    await copy(kv, target.kv, {
      prefix: key.slice(0, 3),
      signal: AbortSignal.any([signal, stop.signal]),
      onProgress: ({ type }) => type === 'following' && stop.abort()
    })
    signal.throwIfAborted()
    return await outcomeIn(target, task)
  },
  async export(task) {
    const { leased } = await withProgress({ label: '', isQuiet: true }, (progress) =>
      exportFrom({ ...invocationOf(task), kv: rawOf(task.kv), progress, onOmitted: () => {} })
    )
    const rows = readFileSync(task.path, 'utf8')
      .trim()
      .split('\n')
      .map((line) => JSON.parse(line))
    const keys = rows.map(({ key, keyBase64 }) => key ?? `${Buffer.from(keyBase64, 'base64')}`)
    return copiesIf(
      keys.some((key) => key.startsWith(task.key)),
      leased > 0
    )
  },
  async sql({ kv }) {
    const store = rawOf(kv).namespace('tables/')
    const copied = await copyTables(store, 'select * from users', undefined, {})
    using _copy = copied.copy
    return copiesIf(copied.statement.all().length > 0)
  }
}

/** Each resolves with whether it has reported an omission. */
const WRITE: Record<(typeof WRITERS)[number], (task: Task & Saved) => Promise<boolean>> = {
  async restore(task) {
    const { context, timeoutMs, kv, file } = task
    const { id: cluster, partitions } = infoOf(task)
    const restorer = new Restorer(context, { cluster, partitions, timeoutMs, prefix: ALL_KEYS })
    const skipped: string[] = []
    const request = {
      kv: rawOf(kv),
      call: {},
      now: () => kv.runtime.now(),
      backup: await IndexedBackup.open([sourceOf(file)]),
      selection: selectionOf(ALL_KEYS),
      named: undefined,
      restorer,
      onSkipped: (message: string) => void skipped.push(message),
      deletesOthers: false
    }
    const plan = await RestorePlan.check(request, noTotals())
    await plan.placements.apply(context, timeoutMs)
    await restorer.begin((await readerOf(file)).header)
    await plan.run(noTotals())
    return skipped.length > 0
  },
  import: async (task) =>
    (await importFile(invocationOf(task), (_, __, work) => work(task.router))).exitCode !== 0,
  'restore --at': async ({ kv, at, timeoutMs }) =>
    (await restoreToMoment(kv, { at, timeoutMs })).skipped.length > 0,
  async undo({ kv, at, timeoutMs }) {
    const lines = await undoWindow(kv, { since: at, until: await momentOf(kv), timeoutMs })
    return lines.some((line) => !line.endsWith(' reverted'))
  }
}

type Home = Awaited<ReturnType<Clusters['start']>>
type Subject = Omit<Task, 'signal'>

const directory = mkdtempSync(join(tmpdir(), 'keymesh-tools-'))
afterAll(() => rmSync(directory, { recursive: true }))
const path = join(directory, 'saved.jsonl')
const users = defineTable({ schema: z.object({ id: z.number() }), key: 'id', shards: 1 })
const [KEY, ROWS] = ['key/1', 'tables/r/']

const addRow = async ({ kv }: Link) =>
  await (await openTables(kv, { users })).users.upsert({ id: 1 })
const addList = ({ cluster }: Home) => new Connection(cluster).run(['RPUSH', 'list', ...ELEMENTS])

/** The beginning of the record's key, and how to write it. */
const RECORDS: Record<Kind, readonly [string, (home: Home) => unknown]> = {
  data: [KEY, ({ kv }) => kv.put(KEY, 1)],
  // An import compares the expiry with the real date, which is years after the simulated one.
  ttl: [KEY, ({ kv }) => kv.put(KEY, 1, { ttl: TTL_MS_MAX })],
  counter: [KEY, ({ kv }) => kv.increment(KEY)],
  row: [ROWS, addRow],
  file: ['files/m/', async ({ kv }) => (await openFiles(kv)).write('name', 'text')],
  leased: [KEY, async ({ kv }) => kv.put(KEY, 1, { lease: await kv.lock(KEY) })],
  collection: ['{redis:0}list', addList],
  'redis-settings': ['{redis:catalog}settings', addList],
  'message-counter': ['redis:messages:', ({ kv }) => kv.put('redis:messages:0', 1)],
  cursor: [CURSOR_NAME, ({ kv }) => kv.batch(putsOf([CURSOR_NAME, '.stay'], '1'))],
  quarantined: [KEY, ({ kv }) => kv.put(KEY, 1)]
}

async function quarantine(home: Home): Promise<void> {
  const { kv, cluster } = home
  const [node = expect.unreachable()] = cluster.nodes
  const group = groupOfPartition(partitionOf(utf8(KEY), partitionsOf(home)))
  await kv.put(KEY, 'x'.repeat(70_000))
  await kv.runtime.sleep(30_000)
  damageRow(node, storeKeyOf(node, group, dataKey(utf8(KEY))), 'value')
  await expect(kv.get(KEY)).rejects.toThrow('damaged')
}

async function remove({ kv }: Link, prefix: string): Promise<void> {
  for (const { keyBytes } of await entriesOf(kv, prefix)) await kv.delete(keyBytes)
}

async function save(link: Link, clusters: Clusters, key = KEY): Promise<Subject & Saved> {
  const subject = { ...link, clusters, key, path }
  await READ.export({ ...subject, signal: new AbortController().signal })
  return { ...subject, file: (await backUp(link)).file, at: await momentOf(link.kv) }
}

/** Leaves a row for the readers, and a deleted key for the writers. */
async function withMistake(link: Link, clusters: Clusters) {
  await Promise.all([addRow(link), link.kv.put(KEY, 1)])
  const saved = await save(link, clusters)
  await remove(link, KEY)
  return saved
}

async function changed(clusters: Clusters, change?: (home: Home) => unknown) {
  const home = await clusters.start()
  const saved = await withMistake(home, clusters)
  change?.(home)
  await home.kv.runtime.sleep(5_000)
  return saved
}

async function standby(clusters: Clusters, isWhole: boolean) {
  using source = await clusters.start()
  const target = await clusters.start()
  await Promise.all([addRow(source), source.kv.put(KEY, 1)])
  await followOnce(source, target)
  const saved = await save(target, clusters)
  await remove(source, KEY)
  while (await target.kv.has(KEY)) await followOnce(source, target)
  if (!isWhole) await (await beginStandby(target, infoOf(source))).writePiece([])
  return saved
}

const STATES: Record<State, (clusters: Clusters) => Promise<Subject & Saved>> = {
  ordinary: changed,
  'no-history': (clusters) =>
    changed(clusters, ({ cluster }) =>
      requestChange(cluster, { type: 'set', settings: { historyMs: 0 } })
    ),
  standby: (clusters) => standby(clusters, true),
  incomplete: (clusters) => standby(clusters, false),
  full: (clusters) =>
    changed(clusters, ({ cluster }) => cluster.nodes.map((node) => setFreeBytes(node, 1_000_000))),
  async recovered(clusters) {
    const fixture = new RecoveryFixture('tools', 3, 1, HOUR_MS)
    fixture.boot(1, 2, 3)
    clusters.running.add(fixture)
    const saved = await withMistake(await clusters.link(fixture.client(1)), clusters)
    fixture.run(500)
    for (const node of [1, 2, 3]) fixture.node(node).kill()
    expect(fixture.recover(1)).not.toBeInstanceOf(Error)
    fixture.boot(1)
    return { ...saved, ...(await clusters.link(fixture.client(1))) }
  }
}

async function cellOf(clusters: Clusters, run: (signal: AbortSignal) => Promise<Cell>) {
  const stop = new AbortController()
  try {
    return await clusters.finish(run(stop.signal), () => stop.abort())
  } catch (error) {
    if (error === stop.signal.reason) return 'waits'
    if (error instanceof KeyMeshError) return 'refuses'
    throw error
  }
}

type SetUp = (clusters: Clusters, isForWriter: boolean) => Promise<Subject & Saved>

/** The readers share a cluster, and each writer gets its own. */
async function rowOf(setUp: SetUp): Promise<readonly Cell[][]> {
  const [read, written]: [Cell[], Cell[]] = [[], []]
  const shared = new Clusters()
  const source = await shared.finish(setUp(shared, false))
  for (const tool of READERS)
    read.push(await cellOf(shared, (signal) => READ[tool]({ ...source, signal })))
  for (const tool of WRITERS) {
    const clusters = new Clusters()
    const target = await clusters.finish(setUp(clusters, true))
    const write = async (signal: AbortSignal): Promise<Cell> => {
      const hasSaid = await WRITE[tool]({ ...target, signal })
      const entries = await entriesOf(target.kv, target.key).catch((error) =>
        expect.fail(`${error}`)
      )
      return copiesIf(entries.length > 0, hasSaid)
    }
    written.push(await cellOf(clusters, write))
  }
  return [read, written]
}

test.each(Object.keys(BY_KIND) as Kind[])('a record of the kind %s', async (kind) => {
  const [key, add] = RECORDS[kind]
  const row = await rowOf(async (clusters, isForWriter) => {
    const home = await clusters.start()
    await Promise.all([openTables(home.kv, { users }), home.kv.put('key/other', 1)])
    await add(home)
    const saved = await save(home, clusters, key)
    if (kind === 'quarantined') await quarantine(home)
    else if (isForWriter) await remove(home, key)
    return saved
  })
  expect(row).toEqual(BY_KIND[kind].slice(1))
})

test.each(Object.keys(BY_STATE) as State[])('a cluster in the state %s', async (state) => {
  const row = await rowOf(async (clusters, isForWriter) => ({
    ...(await STATES[state](clusters)),
    key: isForWriter ? KEY : ROWS
  }))
  expect(row).toEqual(BY_STATE[state].slice(1))
})
