import { expect, test } from 'vitest'
import type { WatchedChange } from '../../../src/base/protocol/reads/watch.ts'
import type { KeyMesh } from '../../../src/client/api/api.ts'
import { internalsOf } from '../../../src/client/calls/internals.ts'
import {
  type ChangeFeed,
  type FeedSpec,
  openFeed
} from '../../../src/client/operations/changes/change-feed.ts'
import type { PollSender } from '../../../src/client/operations/watches/watch-polls.ts'
import { resolveTarget } from '../../../src/client/watches/watch.ts'
import { keyIn } from '../../support/simulation/program.ts'
import { nextOf, withHistory } from './fixture.ts'

const BUFFER_BYTES = 32 * 1024
const VALUE = 'x'.repeat(2_000)

/** Starts a feed that is read only by `read`, and records the size of its buffer. */
async function startFeed(kv: KeyMesh, options: Partial<FeedSpec> = {}) {
  const { context, namespace, timeoutMs } = internalsOf(kv, 'the test')
  const spec = { ...resolveTarget(namespace, {}), timeoutMs, bufferBytes: BUFFER_BYTES, ...options }
  const sizes: number[] = []
  const feed: ChangeFeed = openFeed(context, spec, () => sizes.push(feed.bufferedBytes))
  feed.start()
  await kv.runtime.sleep(200)
  const read = async (count: number): Promise<WatchedChange[]> => {
    const changes: WatchedChange[] = []
    for (; changes.length < count; await kv.runtime.sleep(5))
      changes.push(...(feed.take()?.changes ?? []))
    expect(changes).toHaveLength(count)
    expect(new Set(changes.map(({ key }) => key.join())).size).toBe(count)
    const stamps = changes.map(({ stamp }) => stamp)
    expect(stamps).toEqual(stamps.toSorted())
    return changes
  }
  return { feed, sizes, read }
}

/** Makes partition 0 answer as if it held a prepared part whose anchor is lost. */
function blockedWhile({ runtime }: KeyMesh, isBlocked: () => boolean): PollSender {
  return (poll, send, done) =>
    send(poll, (outcome) => {
      if (!outcome.ok || !isBlocked()) return done(outcome)
      const pages = outcome.pages.map((page) =>
        page.group === 1 && page.history
          ? { ...page, history: { ...page.history, closed: 0 } }
          : page
      )
      runtime.after(50, () => done({ ...outcome, pages }))
    })
}

test('a load begins only when no change can commit below its start', () =>
  withHistory('start', async ({ clients: [kv], runtime }) => {
    let isBlocked = true
    const { feed } = await startFeed(kv, {
      initial: true,
      sendPoll: blockedWhile(kv, () => isBlocked)
    })
    await runtime.sleep(5_000)
    expect(feed.take()).toMatchObject({ type: 'progress', cursor: '', waitingFor: [0] })
    isBlocked = false
    await runtime.sleep(200)
    expect(feed.take()).toMatchObject({ type: 'reset' })
  }))

test('a feed stops polling for a consumer that does not read', () =>
  withHistory('slow', async ({ clients: [kv] }) => {
    const { sizes, read } = await startFeed(kv)
    for (let i = 0; i < 200; i++) await kv.put(`k${i}`, VALUE)
    await read(200)
    expect(Math.max(...sizes)).toBeLessThan(4 * BUFFER_BYTES)
  }))

test('a feed that is behind does not pause between its polls', () =>
  withHistory('behind', async ({ clients: [kv] }) => {
    const { cursor: from } = await nextOf(kv.changes({ key: 'none' }))
    for (let i = 0; i < 60; i++) await kv.put(`k${i}`, VALUE.repeat(10))
    const { context, namespace, timeoutMs } = internalsOf(kv, 'the test')
    let pauses = 0
    let count = 0
    const after: typeof context.timers.after = (ms, callback) => {
      if (ms > 0 && ms < 10) pauses++
      return context.timers.after(ms, callback)
    }
    const counting = { ...context, timers: { ...context.timers, after } }
    const spec = { ...resolveTarget(namespace, {}), timeoutMs, from, bufferBytes: BUFFER_BYTES }
    const feed: ChangeFeed = openFeed(counting, spec, () => {
      for (let item = feed.take(); item; item = feed.take()) count += item.changes.length
    })
    feed.start()
    while (count < 60) await kv.runtime.sleep(10)
    expect(pauses).toBeLessThan(15)
  }))

test('a busy partition that does not close overflows no buffer, and loses nothing', () =>
  withHistory('overflow', async ({ clients: [kv], runtime }) => {
    let isBlocked = false
    const sendPoll = blockedWhile(kv, () => isBlocked)
    const { feed, sizes, read } = await startFeed(kv, { sendPoll })
    feed.take()
    isBlocked = true
    for (let i = 0; i < 280; i++) await kv.put(keyIn(i % 10 === 0 ? 1 : 0, `k${i}-`), VALUE)
    await runtime.sleep(5_000)
    expect(feed.take()).toMatchObject({ type: 'progress', waitingFor: [0] })
    isBlocked = false
    await read(280)
    expect(Math.max(...sizes)).toBeLessThanOrEqual(8 * BUFFER_BYTES)
  }))

test('a transaction above all limits is one batch, and small ones share a batch', () =>
  withHistory('sizes', async ({ clients: [kv], runtime }) => {
    const feed = kv.changes()
    await feed.next()
    const { read } = await startFeed(kv)
    for (const [n, length] of [300, 100, 100, 100].entries())
      await kv.batch(Array.from({ length }, (_, i) => ({ put: `${n}/${i}`, value: n || VALUE })))
    await runtime.sleep(200)
    for (const length of [300, 200, 100]) expect((await nextOf(feed)).events).toHaveLength(length)
    await read(600)
  }))
