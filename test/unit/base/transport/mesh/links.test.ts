import { setImmediate as nextTurn } from 'node:timers/promises'
import { expect, test } from 'vitest'
import type { Host } from '../../../../../src/base/transport/mesh/libp2p-host.ts'
import { type LinkBounds, Links } from '../../../../../src/base/transport/mesh/links.ts'

test('the clients of a process dial an address eight at a time, and delay no node', async () => {
  const failDial: ((error: Error) => void)[] = []
  const connect = () => new Promise((_, reject) => failDial.push(reject))
  const host = { self: 'self', connect, stop: async () => {} } as unknown as Host
  const bounds = { dialTimeoutMs: 60_000, stopTimeoutMs: 1 } as LinkBounds
  const clients = Array.from({ length: 100 }, () => new Links(host, 'client', bounds))
  for (const client of clients) client.dial('address')
  await nextTurn()
  expect(failDial).toHaveLength(8)
  failDial[0]?.(new Error('refused'))
  await nextTurn()
  expect(failDial).toHaveLength(9)
  new Links(host, 'node', bounds).dial('address')
  expect(failDial).toHaveLength(10)
  // Clients that have stopped give up their place.
  for (const client of clients) client.stop(() => {})
  for (const fail of failDial) fail(new Error('refused'))
  await nextTurn()
  expect(failDial).toHaveLength(10)
})
