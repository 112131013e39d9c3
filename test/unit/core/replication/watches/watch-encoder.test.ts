import { expect, test } from 'vitest'
import { utf8 } from '../../../../../src/base/protocol/bytes.ts'
import {
  encodeWatchResponse,
  type WatchPage
} from '../../../../../src/base/protocol/reads/watch.ts'
import { WatchEncoder } from '../../../../../src/core/replication/watches/watch-encoder.ts'

const BYTES = 20_000

function page(more: Partial<WatchPage> = {}, position = 3, ordinal = 0): WatchPage {
  const value = new Uint8Array(BYTES)
  const changes = [{ position, ordinal, key: utf8('k'), revision: 1, value, expired: false }]
  return { group: 1, verdict: 'ok', upTo: 5, applied: 9, changes, ...more }
}

test('an equal response is encoded once, and forgotten when nobody uses it', () => {
  const encoder = new WatchEncoder()
  const body = encoder.encode([page()], BYTES)
  encoder.tick()
  expect(encoder.encode([page()], BYTES) === body).toBe(true)
  encoder.tick()
  encoder.tick()
  expect(encoder.encode([page()], BYTES) === body).toBe(false)
})

test('a response that differs in anything is encoded again', () => {
  const stamped = { changes: page().changes.map((change) => ({ ...change, stamp: 1 })) }
  const history = { closed: 1, latest: 1, nextBlock: 0, leader: '' }
  const others = [
    stamped,
    { history },
    { group: 2 },
    { upTo: 6 },
    { applied: 10 },
    { changes: [] }
  ].map((it) => [page(it)])
  for (const pages of [...others, [page({}, 4)], [page({}, 3, 1)], [page(), page({ group: 2 })]]) {
    const encoder = new WatchEncoder()
    encoder.encode([page()], BYTES)
    expect(Buffer.compare(encoder.encode(pages, BYTES), encodeWatchResponse(pages))).toBe(0)
  }
})
