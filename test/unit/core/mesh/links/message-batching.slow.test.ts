import { expect, test } from 'vitest'
import { concatBytes } from '../../../../../src/base/protocol/bytes.ts'
import { COMMAND_BYTES_MAX } from '../../../../../src/base/protocol/limits.ts'
import { decodeFrame } from '../../../../../src/base/protocol/links/frame.ts'
import {
  INDEX_QUERIES,
  INDEX_QUERIES_MAX,
  INDEX_REPLIES
} from '../../../../../src/base/protocol/links/node-messages.ts'
import type { Transport } from '../../../../../src/base/transport/transport.ts'
import { MessageBatcher } from '../../../../../src/core/mesh/links/message-batching.ts'
import { decodeGroupMessages, type GroupMessage } from '../../../../../src/core/raft/codec.ts'
import type { Entry } from '../../../../../src/core/raft/types.ts'

// Goal: the Raft messages of one turn are sent in frames that the receiver accepts.

/** A link whose queue level the test controls. */
class Link {
  readonly frames: Uint8Array[] = []
  fill = 0
  readonly batcher: MessageBatcher

  constructor() {
    const transport: Transport = {
      self: 'a',
      addresses: () => [],
      start: () => {},
      dial: () => {},
      fill: () => this.fill,
      queuedBytes: () => 0,
      send: (_, parts) => this.frames.push(concatBytes(parts)) > 0,
      close: () => {},
      stop: (done) => done()
    }
    this.batcher = new MessageBatcher(transport, 1)
  }

  takeMessages(): GroupMessage[] {
    return this.frames.splice(0).flatMap((frame) => messagesIn(frame))
  }
}

function messagesIn(frame: Uint8Array): GroupMessage[] {
  const { head, body } = decodeFrame(frame)
  return decodeGroupMessages(head[1] as Uint8Array, body)
}

function sentBy(fill: (batcher: MessageBatcher) => void): Uint8Array[] {
  const link = new Link()
  fill(link.batcher)
  link.batcher.flush()
  return link.frames
}

const append = (entries: readonly Entry[]) =>
  ({
    type: 'append',
    from: 1,
    to: 2,
    term: 2,
    previousIndex: (entries[0]?.index ?? 1) - 1,
    previousTerm: 2,
    commit: 1,
    entries
  }) as const

const entriesOf = (count: number, bytes: number): Entry[] =>
  Array.from({ length: count }, (_, i) => ({
    index: i + 2,
    term: 2,
    kind: 'command',
    data: new Uint8Array(bytes)
  }))

test.each([
  ['many tiny entries', 4_096, 8, 64],
  ['large entries', 1, 1_000_000, 40],
  ['nothing but heartbeats', 0, 0, 20_000]
])('%s', (_, count, bytes, messages) => {
  const frames = sentBy((batcher) => {
    for (let group = 0; group < messages; group++) {
      batcher.raft('b', group, append(entriesOf(count, bytes)))
    }
  })
  const groups = frames.map((frame) => messagesIn(frame).length)
  expect(groups.reduce((sum, count) => sum + count, 0)).toBe(messages)
})

test('the largest transaction fits into a frame with messages of other groups', () => {
  const frames = sentBy((batcher) => {
    // One byte below the size at which a frame is sent.
    batcher.raft('b', 1, append(entriesOf(1, 2 * 1024 * 1024 - 1)))
    batcher.raft('b', 2, append(entriesOf(1, COMMAND_BYTES_MAX + 512 * 1024)))
  })
  expect(frames.flatMap(messagesIn).map(({ group }) => group)).toEqual([1, 2])
})

test('the small messages of one turn share a frame', () => {
  const frames = sentBy((batcher) => {
    for (let group = 0; group < 64; group++) batcher.raft('b', group, append(entriesOf(1, 100)))
  })
  expect(frames).toHaveLength(1)
})

const heartbeat = { type: 'heartbeat', from: 1, to: 2, term: 2, commit: 1 } as const

test('a congested link sends heartbeats and defers appends in order', () => {
  const link = new Link()
  link.fill = 0.5
  for (let group = 1; group <= 3; group++) {
    link.batcher.raft('b', group, append(entriesOf(1, 100)))
    link.batcher.raft('b', group, heartbeat)
  }
  link.batcher.flush()
  expect(link.takeMessages().map(({ message }) => message.type)).toEqual(Array(3).fill('heartbeat'))
  link.batcher.raft('b', 4, append(entriesOf(2, 100)))
  link.batcher.flush()
  expect(link.takeMessages()).toEqual([])
  link.fill = 0.1
  link.batcher.raft('b', 5, append(entriesOf(1, 100)))
  link.batcher.flush()
  const received = link.takeMessages()
  expect(received.map(({ group }) => group)).toEqual([1, 2, 3, 4, 5])
  expect(received.every(({ message }) => message.type === 'append')).toBe(true)
})

test('deferred appends are sent even in a turn without new messages', () => {
  const link = new Link()
  link.fill = 0.5
  link.batcher.raft('b', 1, append(entriesOf(1, 100)))
  link.batcher.flush()
  link.fill = 0
  link.batcher.flush()
  expect(link.takeMessages().map(({ group }) => group)).toEqual([1])
  link.batcher.flush()
  expect(link.takeMessages()).toEqual([])
})

test('drops deferred appends beyond 32 MiB', () => {
  const link = new Link()
  link.fill = 1
  for (let i = 0; i < 60; i++) {
    link.batcher.raft('b', 1, append(entriesOf(1, 1024 * 1024)))
    link.batcher.flush()
  }
  link.fill = 0
  link.batcher.flush()
  const count = link.takeMessages().length
  expect(count).toBeGreaterThanOrEqual(30)
  expect(count).toBeLessThanOrEqual(32)
  link.batcher.raft('b', 1, append(entriesOf(1, 100)))
  link.batcher.flush()
  expect(link.takeMessages()).toHaveLength(1)
})

test('index queries and replies fill their frames', () => {
  const link = new Link()
  const large = Number.MAX_SAFE_INTEGER
  const ids = Array.from({ length: INDEX_QUERIES_MAX + 1 }, (_, i) => large - i)
  const queries = ids.map((id) => ({ nonce: 1, id, group: 2, from: 3, to: 4, term: large }))
  const replies = ids.map((id) => ({ nonce: large, id, index: 5 }))
  for (const query of queries) link.batcher.queryIndex('b', query)
  for (const reply of replies) link.batcher.replyIndex('b', reply)
  link.batcher.flush()
  const heads = link.frames.map((frame) => decodeFrame(frame).head)
  expect(heads.slice(0, 2).flatMap(INDEX_QUERIES.decode)).toEqual(queries)
  expect(heads.slice(2).flatMap(INDEX_REPLIES.decode)).toEqual(replies)
})
