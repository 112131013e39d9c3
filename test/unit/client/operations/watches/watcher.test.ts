import { setTimeout as wait } from 'node:timers/promises'
import { expect, test } from 'vitest'
import { utf8Text } from '../../../../../src/base/protocol/bytes.ts'
import {
  openWatch,
  type WatchItem
} from '../../../../../src/client/operations/watches/open-watch.ts'
import type { WatchContext } from '../../../../../src/client/operations/watches/watch-context.ts'
import { WatchedPartition } from '../../../../../src/client/operations/watches/watched-partition.ts'
import type { WatchSpec } from '../../../../../src/client/operations/watches/watcher.ts'
import { WatchIterator } from '../../../../../src/client/watches/watch.ts'
import { cursorAt, EVERYTHING, pageOf, putAt, watchContext } from './watch-context.ts'

const format = (item: WatchItem): string =>
  item.type === 'change' ? (utf8Text(item.change.key) ?? '') : item.type

const read = (context: WatchContext, request: WatchSpec): WatchIterator<WatchItem, string> =>
  new WatchIterator((onReadable) => openWatch(context, request, onReadable), {
    decode: format,
    signal: undefined,
    watches: new Set()
  })

test('changes that arrive with a failure are delivered before it', async () => {
  const changes = [putAt(11, 'a'), putAt(12, 'b'), putAt(13, 'c')]
  const compacted = { group: 2, verdict: 'compacted', upTo: 0, applied: 0, changes: [] } as const
  const context = watchContext((_, number) => {
    return number > 0 ? undefined : [pageOf(1, 13, ...changes), compacted]
  })
  const items: string[] = []
  const reading = (async () => {
    for await (const item of read(context, EVERYTHING)) items.push(item)
  })()
  await expect(reading).rejects.toMatchObject({ code: 'compacted' })
  expect(items).toEqual(['progress', 'a', 'b', 'c'])
})

test('a cursor with an impossible position is rejected', async () => {
  const context = watchContext(({ positions }) =>
    positions.map(({ group, after }) => pageOf(group, after))
  )
  const watch = read(context, { ...EVERYTHING, from: cursorAt('0~1') })
  await expect(watch.next()).rejects.toMatchObject({ code: 'invalid_argument' })
})

test('the start timeout does not expire before the watch is first read', async () => {
  const context = watchContext(({ positions }) =>
    positions.map(({ group, after }) => pageOf(group, after))
  )
  const watch = read(context, { ...EVERYTHING, timeoutMs: 100, from: cursorAt('a') })
  await wait(150)
  expect(await watch.next()).toEqual({ done: false, value: 'progress' })
  await watch.return()
})

const MEMBERS = ['a', 'b', 'c']

/** Evaluates `isCompacted` at `times`; two replicas have compacted, the third reports `verdict`. */
function compactedAt(
  verdict: Parameters<WatchedPartition['onMiss']>[1],
  times: readonly number[]
): boolean[] {
  const feed = new WatchedPartition(1, { position: 7 })
  feed.onMiss('a', 'compacted', 0)
  feed.onMiss('b', 'compacted', 0)
  feed.onMiss('c', verdict, 0)
  return times.map((now) => feed.isCompacted(MEMBERS, now))
}

test('an unavailable replica gets 3 s once all others have compacted', () => {
  expect(compactedAt('compacted', [0])).toEqual([true])
  for (const verdict of ['silent', 'elsewhere', 'stale'] as const) {
    expect(compactedAt(verdict, [0, 2_999, 3_000])).toEqual([false, false, true])
  }
})

test('after an outage of all replicas, the 3 s start at the first compacted', () => {
  const feed = new WatchedPartition(1, { position: 7 })
  for (const member of MEMBERS) feed.onMiss(member, 'silent', 0)
  for (const member of ['a', 'b']) feed.onMiss(member, 'compacted', 60_000)
  const times = [60_000, 62_999, 63_000]
  expect(times.map((now) => feed.isCompacted(MEMBERS, now))).toEqual([false, false, true])
})

test('a watch keeps waiting if no replica has compacted', () => {
  const feed = new WatchedPartition(1, { position: 7 })
  for (const member of MEMBERS) feed.onMiss(member, 'elsewhere', 0)
  expect(feed.isCompacted(MEMBERS, 60_000)).toBe(false)
})
