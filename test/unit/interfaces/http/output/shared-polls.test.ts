import { expect, test } from 'vitest'
import { realTimers } from '../../../../../src/base/platform/system.ts'
import { utf8 } from '../../../../../src/base/protocol/bytes.ts'
import type { WatchPage } from '../../../../../src/base/protocol/reads/watch.ts'
import type { PollSender } from '../../../../../src/client/operations/watches/watch-polls.ts'
import { pagesOf, SharedPolls } from '../../../../../src/interfaces/http/output/shared-polls.ts'

type Poll = Parameters<PollSender>[0]

function setUp() {
  const polls = new SharedPolls(realTimers)
  const sent: { poll: Poll; done: Parameters<PollSender>[2]; isCancelled: boolean }[] = []
  const watch = (after: number, more: Partial<Poll> = {}) => {
    const seen = { pages: [] as WatchPage[], heartbeats: 0 }
    const poll: Poll = {
      node: 'a',
      group: 1,
      graceMs: 1,
      holdMs: 1,
      mayHoldLong: true,
      bytesMax: 1,
      span: { start: utf8('k'), end: undefined },
      positions: [{ group: 1, after }],
      onHeld: () => seen.heartbeats++,
      ...more
    }
    const send: Parameters<PollSender>[1] = (each, done) => {
      const entry = { poll: each, done, isCancelled: false }
      sent.push(entry)
      return () => {
        entry.isCancelled = true
      }
    }
    const cancel = polls.send(poll, send, (outcome) => seen.pages.push(...pagesOf(outcome)))
    return { seen, cancel, positions: () => seen.pages[0]?.changes.map((it) => it.position) }
  }
  const answer = (
    upTo: number,
    positions: number[],
    verdict: WatchPage['verdict'] = 'ok'
  ): void => {
    const changes = positions.map((position) => {
      return { position, ordinal: 0, key: utf8('k'), revision: 1, value: undefined, expired: false }
    })
    const pages = [{ group: 1, verdict, upTo, applied: 1, changes }]
    sent[0]?.done({ ok: true, kind: 'watch', pages })
  }
  return { sent, watch, answer }
}

test('watches at or after the position of a poll share it, and get only their own changes', () => {
  const { sent, watch, answer } = setUp()
  const watches = [watch(5), watch(5), watch(7), watch(9)]
  expect(sent).toHaveLength(1)
  sent[0]?.poll.onHeld()
  answer(9, [6, 7, 8])
  expect(watches.map((it) => it.positions())).toEqual([[6, 7, 8], [6, 7, 8], [8], []])
  expect(watches.map(({ seen }) => seen.heartbeats)).toEqual([1, 1, 1, 1])
  expect(watches[2]?.seen.pages[0]?.changes[0]).toBe(watches[0]?.seen.pages[0]?.changes[2])
})

test.each<[string, number, Partial<Poll>]>([
  ['an earlier position', 4, {}],
  ['another range', 5, { span: { start: utf8('k'), end: utf8('l') } }],
  ['another node', 5, { node: 'b' }],
  ['other groups', 5, { positions: [{ group: 2, after: 5 }] }],
  ['a cursor to validate', 5, { bytesMax: 0 }]
])('a watch with %s polls by itself', (_, after, more) => {
  const { sent, watch } = setUp()
  watch(5)
  watch(after, more)
  expect(sent).toHaveLength(2)
})

test.each([
  ['ends before its position', 6, 'ok'],
  ['is compacted', 5, 'compacted']
] as const)('a watch polls again if the shared page %s', (_, upTo, verdict) => {
  const { sent, watch, answer } = setUp()
  const [first, later] = [watch(5), watch(7)]
  answer(upTo, [], verdict)
  expect([first.seen.pages.length, later.seen.pages.length]).toEqual([1, 0])
  expect(sent[1]?.poll.positions).toEqual([{ group: 1, after: 7 }])
  later.cancel()
  expect(sent[1]?.isCancelled).toBe(true)
})

test('a poll is cancelled only with the last of its watches', () => {
  const { sent, watch } = setUp()
  for (const { cancel } of [watch(5), watch(5)]) {
    expect(sent[0]?.isCancelled).toBe(false)
    cancel()
  }
  expect(sent[0]?.isCancelled).toBe(true)
})
