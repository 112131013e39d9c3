import { expect, test } from 'vitest'
import { realTimers } from '../../../../src/base/platform/system.ts'
import type { Reply, Request } from '../../../../src/base/protocol/links/request.ts'
import type { Transport } from '../../../../src/base/transport/transport.ts'
import type { LocalNode } from '../../../../src/client/routing/calls/types.ts'
import { LocalTransport } from '../../../../src/core/runtime/local-client.ts'

// Goal: requests of the local client do not delay Raft messages.

function createTransport(
  link: { fill: number; sent: number },
  request: LocalNode['request']
): LocalTransport {
  const outer: Transport = {
    self: 'own',
    addresses: () => [],
    start: () => {},
    dial: () => {},
    fill: () => link.fill,
    queuedBytes: () => 0,
    send: () => ++link.sent > 0,
    close: () => {},
    stop: (done) => done()
  }
  return new LocalTransport(outer, realTimers, {
    handle: request,
    toReply: (_, answer) => answer as Reply,
    cancel: () => {},
    relayFor: () => undefined,
    stamps: { outgoing: 0, observe: () => {} },
    roundTripMs: () => 0
  })
}

test('a congested link rejects large frames, but not small or local ones', async () => {
  const link = { fill: 0, sent: 0 }
  const reply = { outcome: 'ok', body: new Uint8Array(0) } as Reply
  const transport = createTransport(link, (_, respond) => respond(reply))
  const small = [new Uint8Array(1_000)]
  const large = [new Uint8Array(10), new Uint8Array(100_000)]
  expect(transport.send('other', large)).toBe(true)
  link.fill = 0.1
  expect(transport.send('other', large)).toBe(false)
  expect(transport.send('other', small)).toBe(true)
  const request = { kind: 'mutate', body: large[1] } as Request
  expect(await new Promise((resolve) => transport.request(request, resolve))).toEqual(reply)
  expect(link.sent).toBe(2)
})

test('a local read shares neither its key nor its reply with the node', async () => {
  const [key, cached] = [Uint8Array.of(1), Uint8Array.of(2)]
  const keys: Uint8Array[] = []
  const transport = createTransport({ fill: 0, sent: 0 }, ({ body }, respond) => {
    keys.push(body)
    respond({ body: cached as Uint8Array } as Reply)
  })
  const reply = await new Promise<Reply>((resolve) => {
    transport.request({ kind: 'get', body: key as Uint8Array } as Request, resolve)
    expect(keys).toEqual([])
    key.fill(0)
  })
  expect([keys, reply.body]).toEqual([[Uint8Array.of(1)], cached])
  expect(reply.body.buffer).not.toBe(cached.buffer)
})
