import { expect, test } from 'vitest'
import { z } from 'zod'
import {
  hold,
  type KeyMesh,
  liveKey,
  livePrefix,
  lockAll,
  mirror,
  type Tx
} from '../../../src/client/index.ts'
import { emitter, persistence } from '../../../src/layers/aedes/index.ts'
import { copy } from '../../../src/layers/copy/index.ts'
import { openFiles } from '../../../src/layers/files/index.ts'
import { queue, schedule } from '../../../src/layers/queue/index.ts'
import { defineTable, openTables } from '../../../src/layers/tables/index.ts'
import { checkOptions } from '../../../src/node/options.ts'
import { simulate } from '../../../src/testing/index.ts'
import { optionalInputs } from '../../tidy/optional-inputs.ts'

const unset = <const Name extends string>(...names: Name[]) =>
  Object.fromEntries(names.map((name) => [name, undefined])) as Record<Name, undefined>

const CALL = unset('signal', 'timeout')
const READ = { ...CALL, ...unset('consistency') }
const WRITE = { ...CALL, ...unset('retryOverloaded') }
const BOUNDS = unset('prefix', 'start', 'end')
const SCAN = { ...BOUNDS, ...unset('prefixes', 'limit', 'reverse', 'keysOnly') }
const COUNTER = unset('ttl')
const LOCK = { ...CALL, ...unset('ttl', 'wait', 'shared', 'owner') }

function withClient(run: (kv: KeyMesh) => Promise<void>): Promise<unknown> {
  const rest = unset(
    'nodes',
    'replicas',
    'partitions',
    'logs',
    'clients',
    'faults',
    'faultDuration',
    'faultOverlap',
    'timeout',
    'timeLimit'
  )
  return simulate({ seed: 1, history: 600_000, ...rest }, ({ clients: [kv] }) => run(kv))
}

test('reads, writes and transactions treat an undefined option as omitted', () =>
  withClient(async (root) => {
    const kv = root.namespace('n/', unset('codec'))
    await kv.put('a', 1, { ...WRITE, ...unset('ttl') })
    await kv.increment('a', 1, { ...WRITE, ...COUNTER })
    await kv.batch([{ increment: 'a', ...COUNTER }], {
      ...CALL,
      allowLowDisk: undefined
    })
    await kv.txn({ ops: [{ put: 'b', value: 1, ttl: undefined }], ...unset('else') })
    await kv.transaction(async (tx) => {
      expect((await tx.scan(SCAN).next()).value.key).toBe('a')
      tx.put('c', 1, unset('ttl'))
      tx.increment('a', 1, COUNTER)
    }, CALL)
    expect(await kv.get('a', { ...READ, ...WRITE })).toBe(4)
    expect(await kv.count({ ...BOUNDS, ...READ })).toBe(3)
    expect((await kv.scan({ ...SCAN, ...READ }).next()).value.key).toBe('a')
    await using snapshot = await kv.snapshot({ ...CALL, ...unset('prefix', 'onProgress') })
    expect(await snapshot.count({ ...BOUNDS, ...CALL })).toBe(3)
    expect((await snapshot.scan({ ...SCAN, ...CALL }).next()).value.key).toBe('a')
  }))

test('watches, mirrors and locks treat an undefined option as omitted', () =>
  withClient(async (kv) => {
    await kv.put('a', 1)
    for (const feed of [
      kv.watch({ ...BOUNDS, ...unset('since', 'previous', 'initial', 'signal') }),
      kv.changes({ ...BOUNDS, ...unset('initial', 'signal') })
    ]) {
      expect((await feed.next()).done).toBe(false)
      await feed.return?.()
    }
    const limits = unset('maxBytes', 'consistent', 'timeout')
    await using all = await mirror(kv, { ...BOUNDS, ...limits, signal: undefined })
    expect(all.get('a')).toBe(1)
    livePrefix(kv, 'a', limits)
    liveKey(kv, 'a')
    await (await lockAll(kv, ['x', 'y'], LOCK)).release()
    await using outer = await kv.lock('l', LOCK)
    await using inner = await kv.lock('l', { ...LOCK, within: outer })
    expect(inner.token).toBe(outer.token)
    await hold(kv, 'h', unset('value', 'signal', 'ttl', 'owner'), async () => {
      expect(await kv.has('h')).toBe(false)
    })
  }))

test('the layers treat an undefined option as omitted', () =>
  withClient(async (kv) => {
    const layout = unset('shardBy', 'shards', 'indexes', 'upgrade')
    const rows = defineTable({ schema: z.object({ id: z.number() }), key: 'id', ...layout })
    const db = await openTables(kv, { rows }, { ...CALL, ...unset('prefix', 'migrate', 'lazy') })
    await db.rows.insert({ id: 1 }, CALL)
    expect(await db.rows.count(undefined, CALL)).toBe(1)

    const jobs = queue(kv, 'jobs', unset('codec', 'telemetry'))
    await jobs.add('job', { ...CALL, ...unset('delay', 'rerun') })
    const stop = new AbortController()
    const retries = unset('concurrency', 'attempts', 'backoff', 'grace', 'onError', 'ttl', 'owner')
    await jobs.work({ ...retries, timeout: undefined, signal: stop.signal }, () => stop.abort())

    const files = await openFiles(kv, { ...CALL, ...unset('prefix', 'grace') })
    await files.write('f', 'text', unset('type', 'metadata', 'signal'))
    const listing = files.list('', unset('recursive', 'after', 'limit', 'signal'))
    expect((await listing.next()).done).toBe(false)
    await files.delete('f', unset('immediate', 'signal'))

    const store = unset('prefix', 'timeout')
    const topics = unset('separator', 'wildcardOne', 'wildcardSome', 'matchEmptyLevels')
    const messages = emitter(kv, { ...store, ...topics, retention: undefined })
    await new Promise<void>((resolve) => messages.close(resolve))
    await persistence(kv, { ...store, queueTtl: undefined }).destroy()

    await kv.put('from/a', 1)
    const copying = {
      prefix: 'from/',
      once: true,
      ...unset('toPrefix', 'keep', 'signal', 'onProgress')
    }
    await copy(kv, kv.namespace('to/'), copying)
    expect(await kv.get('to/from/a')).toBe(1)
  }))

test('a node treats each undefined option as omitted', () => {
  const names = optionalInputs().flatMap(
    ({ name }) => /^node\/options\.ts (.*)/.exec(name)?.[1] ?? []
  )
  expect(names).toContain('listen')
  expect(checkOptions({ ...unset(...names), data: 'data' })).toEqual(checkOptions({ data: 'data' }))
}, 60_000)

test('an undefined amount, bound or condition neither compiles nor runs', () =>
  withClient(async (root) => {
    const kv = root.namespace('n/')
    const [files, jobs] = [await openFiles(kv), queue(kv, 'jobs')]
    const inTx = (use: (tx: Tx) => unknown) => kv.transaction(async (tx) => await use(tx))
    const calls = [
      // @ts-expect-error
      () => kv.increment('a', undefined),
      // @ts-expect-error
      () => kv.increment('a', -1, { min: undefined }),
      // @ts-expect-error
      () => kv.increment('a', 1, { max: undefined }),
      // @ts-expect-error
      () => inTx((tx) => tx.increment('a', undefined)),
      // @ts-expect-error
      () => inTx((tx) => tx.increment('a', 1, { max: undefined })),
      // @ts-expect-error
      () => kv.batch([{ increment: 'a', by: undefined }]),
      // @ts-expect-error
      () => kv.batch([{ increment: 'a', min: undefined }]),
      // @ts-expect-error
      () => kv.txn({ if: undefined, ops: [{ delete: 'a' }] }),
      // @ts-expect-error
      () => kv.lock('a', { shared: true, limit: undefined }),
      // @ts-expect-error
      () => hold(kv, 'a', { limit: undefined }, () => {}),
      // @ts-expect-error
      () => files.write('a', '', { ifNoneMatch: undefined }),
      // @ts-expect-error
      () => jobs.add(1, { key: undefined }),
      // @ts-expect-error
      () => inTx((tx) => jobs.add(tx, 1, { key: undefined })),
      // @ts-expect-error
      () => schedule(jobs, { name: 'a', cron: '* * * * *', key: undefined }, () => 1),
      // @ts-expect-error
      () => kv.put('a', 1, { ifRevision: undefined }),
      // @ts-expect-error
      () => kv.put('a', 1, { fence: undefined }),
      // @ts-expect-error
      () => kv.put('a', 1, { lease: undefined }),
      // @ts-expect-error
      () => kv.lock('a', { within: undefined }),
      // @ts-expect-error
      () => kv.clear({ prefix: undefined })
    ]
    for (const call of calls)
      await expect(call(), String(call)).rejects.toMatchObject({ code: 'invalid_argument' })
  }))
