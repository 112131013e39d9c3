import { expect, test } from 'vitest'
import { UndecodableError } from '../../../src/base/protocol/errors.ts'
import { json, text } from '../../../src/client/codecs/codecs.ts'
import { errorOf, keyIn, type Program } from '../../support/simulation/program.ts'
import { logsOn } from '../logs/fixture.ts'
import {
  configure,
  contentsOf,
  eraseHistory,
  Ledger,
  nextOf,
  repeat,
  transfer,
  withHistory
} from './fixture.ts'

const entryCounts = ({ cluster }: Program): number[] =>
  cluster.nodes.flatMap(logsOn).map(({ raft }) => raft.status.lastIndex)

const runRedis = ({ cluster }: Program, ...argv: string[]): Promise<unknown> =>
  new Promise((resolve) =>
    cluster.nodes[0]?.features?.redis.use((redis) => redis.openSession().run(0, argv, resolve))
  )

test('a feed yields transactions with previous values, from now, a cursor or a time', () =>
  withHistory('events', async ({ clients: [root], runtime }) => {
    const kv = root.namespace('n/', { codec: json() })
    await kv.put('a', 1)
    const feed = kv.changes()
    const start = await nextOf(feed)
    expect(start).toMatchObject({ type: 'progress', events: [], waitingFor: [] })
    await root.put('outside', 1)
    await kv.batch([{ delete: 'a' }, { put: 'b', value: [2] }])
    const committedAt = runtime.now()
    const batch = await nextOf(feed)
    expect(runtime.now() - committedAt).toBeLessThan(100)
    expect(batch.events.toSorted((a, b) => (a.key < b.key ? -1 : 1))).toMatchObject([
      { type: 'delete', key: 'a', expired: false, previous: { value: 1 }, time: batch.time },
      { type: 'put', key: 'b', value: [2], time: batch.time }
    ])
    for (const from of [start.cursor, new Date(batch.time)]) {
      const again = kv.changes({ from })
      await again.next()
      expect(await nextOf(again)).toEqual(batch)
    }

    await root.namespace('n/', { codec: text }).put('b', 'not JSON', { ttl: 1_000 })
    const single = kv.changes({ key: 'b', from: batch.cursor })
    await single.next()
    const [put] = (await nextOf(single)).events
    expect(() => put?.type === 'put' && put.value).toThrow(UndecodableError)
    expect((await nextOf(single)).events[0]).toMatchObject({ type: 'delete', expired: true })
  }))

test('a quiet feed keeps its cursor fresh, and makes an idle cluster write nothing', () =>
  withHistory('quiet', async (program) => {
    const [kv] = program.clients
    const feed = kv.changes({ prefix: 'quiet/' })
    const start = await nextOf(feed)
    await program.runtime.sleep(1_000)
    await kv.put(keyIn(0, 'busy'), 1)
    await feed.next()
    const fresh = await nextOf(feed)
    expect(fresh.time).toBeGreaterThanOrEqual(start.time + 900)
    const before = entryCounts(program)
    for (let i = 0; i < 3; i++)
      expect(await nextOf(feed)).toMatchObject({ cursor: fresh.cursor, waitingFor: [] })
    expect(entryCounts(program)).toEqual(before)
  }))

test('progress names the partitions that stop a feed, which then goes on', () =>
  withHistory(
    'stalled',
    async ({ clients: [kv], cluster }) => {
      const feed = kv.changes()
      await feed.next()
      const groupsOn = (index: number): number[] =>
        [...(cluster.nodes[index]?.server?.nodeReplicas.replicas() ?? [])].map(({ group }) => group)
      const victim = groupsOn(0).includes(0) ? 1 : 0
      const lost = groupsOn(victim)
        .map((group) => group - 1)
        .sort()
      const key = keyIn(Math.max(...groupsOn(1 - victim)) - 1, 'k')
      cluster.nodes[victim]?.kill()
      await kv.put(key, 1)
      const stalled = await nextOf(feed)
      expect(stalled).toMatchObject({ type: 'progress', waitingFor: lost })
      expect(stalled.type === 'progress' && stalled.staleness).toBeGreaterThan(4_000)
      cluster.nodes[victim]?.boot()
      const { events } = await new Ledger().follow(feed, ({ type }) => type === 'changes')
      expect(events).toMatchObject([{ key }])
    },
    { nodes: 2 }
  ))

test('a load of several chunks counts each key and each change once', () =>
  withHistory('load', async ({ clients: [kv, writer], runtime }) => {
    const value = 'x'.repeat(90_000)
    for (let i = 10; i < 40; i++) await kv.put(`k${i}`, value)
    const stop = repeat(async () => {
      const keys = Array.from({ length: 30 }, (_, i) => `k${10 + i}/small`)
      const changed = keys.filter(() => runtime.random() < 0.3)
      const write = (key: string) =>
        runtime.random() < 0.4 ? writer.delete(key) : writer.increment(key)
      await Promise.all([transfer(writer), ...changed.map(write)])
    })
    const ledger = new Ledger()
    const interrupted = kv.changes({ initial: true })
    await ledger.follow(interrupted, ({ events }) => events.length > 0)
    await interrupted.return?.()
    const feed = kv.changes({ initial: true, from: ledger.cursor })
    await ledger.follow(feed, ({ type }) => type === 'synced')
    await stop()
    const resumed = kv.changes({ initial: true, from: ledger.cursor })
    expect(await nextOf(resumed)).toMatchObject({ type: 'progress' })
    await ledger.follow(resumed, ({ type }) => type === 'progress')
    expect(ledger.values).toEqual(await contentsOf(kv))
  }))

test.each(['expired', 'flushed'])('a load has the %s keys whose deletes follow it', (reason) =>
  withHistory('unswept', async (program) => {
    const [kv] = program.clients
    const keys = Array.from({ length: 600 }, (_, i) => `{redis:0}${i}`)
    const ttl = reason === 'expired' ? 1_000 : 1_000_000
    // FLUSHDB skips a database that no Redis client has written to.
    await runRedis(program, 'set', '0', '1')
    await kv.batch(keys.map((put) => ({ put, value: 1, ttl })))
    const feed = kv.changes({ prefix: '{redis:0}', initial: true })
    expect(await nextOf(feed)).toMatchObject({ type: 'reset' })
    if (reason === 'flushed') await runRedis(program, 'flushdb')
    else while (await kv.has(keys[0] as string)) await program.runtime.sleep(1)
    const ledger = new Ledger()
    await ledger.follow(feed, ({ type }) => type === 'progress')
    expect(ledger.values.size).toBe(0)
  })
)

test('a feed whose history is gone fails, or with initial loads again', () =>
  withHistory('compacted', async (program) => {
    const [kv] = program.clients
    const running = kv.changes({ prefix: 'account/' })
    const { cursor: from } = await nextOf(running)
    await eraseHistory(program, () => transfer(kv))
    const ledger = new Ledger()
    for (const feed of [running, kv.changes({ from })])
      expect(await errorOf(ledger.follow(feed, () => false))).toMatchObject({ code: 'compacted' })
    await ledger.follow(kv.changes({ from, initial: true }), ({ type }) => type === 'synced')
    expect(ledger.values).toEqual(await contentsOf(kv))
    await configure(program, { historyMs: 0 })
    await expect(kv.changes({ initial: true }).next()).rejects.toThrow(/history is off/)
  }))

test('a feed checks its options, and ends with its signal or its client', () =>
  withHistory('end', async ({ clients: [kv] }) => {
    const refused = [
      { from: '' },
      { from: undefined },
      { from: 5 },
      { from: 'x' },
      { initial: 1 },
      { since: 1 },
      null
    ]
    for (const options of refused) {
      expect(() => kv.changes(options as never)).toThrow(
        expect.objectContaining({ code: 'invalid_argument' })
      )
    }
    const controller = new AbortController()
    const [aborted, closed] = [kv.changes({ signal: controller.signal }), kv.changes()]
    await Promise.all([aborted.next(), closed.next()])
    const waiting = [errorOf(aborted.next()), closed.next(), kv.changes().next()]
    controller.abort('enough')
    await kv.close()
    expect(await Promise.all(waiting)).toEqual(['enough', { done: true }, { done: true }])
    expect(() => kv.changes()).toThrow(/closed/)
  }))
