import { setTimeout as wait } from 'node:timers/promises'
import { expect, test } from 'vitest'
import { WatchIterator } from '../../../src/client/watch.ts'
import type { WatchItem, WatchRequest, WatchShell } from '../../../src/operations/watcher.ts'
import { utf8Text } from '../../../src/protocol/bytes.ts'
import { cursorAt, EVERYTHING, putAt, told, watchShell } from './watch-shell.ts'

// Goal: how a watch begins and ends for its reader, beside what the simulation shows of it.

const show = (item: WatchItem): string =>
  item.type === 'change' ? (utf8Text(item.change.key) ?? '') : item.type

const read = (shell: WatchShell, request: WatchRequest): WatchIterator<string> =>
  new WatchIterator(shell, request, { tell: show, signal: undefined, onEnd: () => {} })

test('changes that came with the end of a watch are all told before it', async () => {
  const changes = [putAt(11, 'a'), putAt(12, 'b'), putAt(13, 'c')]
  const forgotten = { group: 2, verdict: 'compacted', upTo: 0, applied: 0, changes: [] } as const
  const shell = watchShell((_, number) => {
    return number > 0 ? undefined : [told(1, 13, ...changes), forgotten]
  })
  const shown: string[] = []
  const reading = (async () => {
    for await (const item of read(shell, EVERYTHING)) shown.push(item)
  })()
  await expect(reading).rejects.toMatchObject({ code: 'compacted' })
  expect(shown).toEqual(['progress', 'a', 'b', 'c'])
})

test('a cursor of no position is refused', async () => {
  const shell = watchShell(({ places }) => places.map(({ group, after }) => told(group, after)))
  const watch = read(shell, { ...EVERYTHING, from: cursorAt('0~1') })
  await expect(watch.next()).rejects.toMatchObject({ code: 'invalid_argument' })
})

test('a watch from a cursor may be read first whenever its program likes', async () => {
  const shell = watchShell(({ places }) => places.map(({ group, after }) => told(group, after)))
  const watch = read(shell, { ...EVERYTHING, timeoutMs: 100, from: cursorAt('a') })
  await wait(150)
  expect(await watch.next()).toEqual({ done: false, value: 'progress' })
  await watch.return()
})
