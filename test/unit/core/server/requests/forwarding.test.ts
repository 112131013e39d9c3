import { expect, test } from 'vitest'
import { LARGE_WRITE_BYTES } from '../../../../../src/base/protocol/limits.ts'
import { PROTOCOL_VERSION } from '../../../../../src/base/protocol/links/handshake.ts'
import type { Request } from '../../../../../src/base/protocol/links/request.ts'
import { Forwarder } from '../../../../../src/core/server/requests/forwarding.ts'

const WRITE: Omit<Request, 'id' | 'body'> = {
  kind: 'mutate',
  clusterId: '',
  group: 1,
  epoch: 1,
  timeoutMs: 60_000,
  consistency: 'strong',
  minApplied: 0,
  principal: '',
  trace: ''
}

test.each([0, 20])('after %i ticks, large writes at their limit let a small one pass', (ticks) => {
  let [id, now] = [0, 0]
  const forwarder = new Forwarder({
    admittedBytesMax: 64 * 1024 * 1024,
    transport: { send: () => true, queuedBytes: () => 0, fill: () => 0 },
    now: () => now,
    versionOf: () => PROTOCOL_VERSION,
    newRequestId: () => ++id
  })
  const forwards = (bytes: number): boolean => {
    const { sent } = forwarder
    const request = { ...WRITE, id, body: new Uint8Array(bytes) }
    forwarder.send({ from: 'client', node: 'leader', request, respond: () => {} })
    return forwarder.sent > sent
  }
  while (forwards(LARGE_WRITE_BYTES)) expect(forwarder.size).toBeLessThan(1_000)
  for (let i = 0; i < ticks; i++) {
    now += 100
    forwarder.tick(now)
  }
  expect([forwards(LARGE_WRITE_BYTES), forwards(100)]).toEqual([false, true])
  forwarder.onLinkDown('client')
  expect(forwards(LARGE_WRITE_BYTES)).toBe(true)
})
