import { expect, test } from 'vitest'
import { realTimers } from '../../../src/platform/system.ts'
import { LocalTransport } from '../../../src/server/local-client.ts'
import type { Transport } from '../../../src/transport/transport.ts'

// Goal: requests of the local client do not delay Raft messages.

function createTransport(link: { fill: number; sent: number }): LocalTransport {
  const outer: Transport = {
    self: 'own',
    addresses: () => [],
    start: () => {},
    dial: () => {},
    fill: () => link.fill,
    send: () => ++link.sent > 0,
    close: () => {},
    stop: (done) => done()
  }
  return new LocalTransport(outer, realTimers, () => {})
}

test('a congested link rejects large frames, but not small or local ones', () => {
  const link = { fill: 0, sent: 0 }
  const transport = createTransport(link)
  const small = [new Uint8Array(1_000)]
  const large = [new Uint8Array(10), new Uint8Array(100_000)]
  expect(transport.send('other', large)).toBe(true)
  link.fill = 0.1
  expect(transport.send('other', large)).toBe(false)
  expect(transport.send('other', small)).toBe(true)
  expect(transport.send('own', large)).toBe(true)
  expect(link.sent).toBe(2)
  expect([transport.fill('other'), transport.fill('own')]).toEqual([0.1, 0])
})
