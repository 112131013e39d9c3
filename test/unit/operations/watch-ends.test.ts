import { setTimeout as wait } from 'node:timers/promises'
import { expect, test } from 'vitest'
import { WatchIterator } from '../../../src/client/watch.ts'
import type { WatchContext, WatchItem, WatchSpec } from '../../../src/operations/watcher.ts'
import { utf8Text } from '../../../src/protocol/bytes.ts'
import { cursorAt, EVERYTHING, pageOf, putAt, watchContext } from './watch-shell.ts'

const format = (item: WatchItem): string =>
  item.type === 'change' ? (utf8Text(item.change.key) ?? '') : item.type

const read = (context: WatchContext, request: WatchSpec): WatchIterator<string> =>
  new WatchIterator(context, request, { decode: format, signal: undefined, onEnd: () => {} })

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
