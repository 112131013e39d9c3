import { crc32 } from 'node:zlib'
import { afterEach, beforeEach, describe, expect, test } from 'vitest'
import { freeBufferOf, OWN_BUFFER_BYTES_MIN } from '../../src/base/platform/large-buffers.ts'
import { utf8 } from '../../src/base/protocol/bytes.ts'
import { DRAINED_BYTES, QUEUE_FULL } from '../../src/base/transport/transport.ts'
import { Recorder, type TransportFixture } from '../support/transport/transport-harness.ts'

const MIB = 1024 * 1024

/** The tests that every Transport must pass, on real sockets and on the simulated network. */
export function transportContract(
  name: string,
  openFixture: () => Promise<TransportFixture>
): void {
  describe(name, () => {
    let fixture: TransportFixture
    const recorders: Recorder[] = []

    const open = async (hello: string, role: 'node' | 'client' = 'node'): Promise<Recorder> => {
      const recorder = new Recorder(await fixture.open(role), hello)
      recorders.push(recorder)
      return recorder
    }
    const connect = async (a: Recorder, b: Recorder): Promise<void> => {
      a.transport.dial(b.address())
      await fixture.until(
        () => a.links.has(b.transport.self) && b.links.has(a.transport.self),
        'a link on both sides'
      )
    }

    beforeEach(async () => {
      fixture = await openFixture()
      recorders.length = 0
    })
    afterEach(async () => {
      await fixture.close()
      expect(recorders.flatMap((recorder) => recorder.violations)).toEqual([])
    })

    test('both sides learn the hello, role and address of the other', async () => {
      const [a, b] = [await open('I am a'), await open('I am b')]
      await connect(a, b)
      expect(a.helloOf(b.transport.self)).toBe('I am b')
      expect(b.helloOf(a.transport.self)).toBe('I am a')
      expect(a.ups[0]).toMatchObject({ role: 'node', address: b.address() })
      expect(b.ups[0]).toMatchObject({ role: 'node', address: undefined })
    })

    test("the listener's hello can depend on the dialler's hello", async () => {
      const [a, b] = [await open('a'), await open('b')]
      const client = await open('c', 'client')
      b.helloTo = (theirs) => `b to ${theirs}`
      a.helloTo = (theirs) => `a to ${theirs}`
      await connect(a, b)
      await connect(client, b)
      expect([a.helloOf(b.transport.self), client.helloOf(b.transport.self)]).toEqual([
        'b to a to nobody',
        'b to c'
      ])
    })

    test('a client links with the client role and has no listen address', async () => {
      const [client, node] = [await open('c', 'client'), await open('n')]
      expect(client.transport.addresses()).toEqual([])
      await connect(client, node)
      expect(node.ups[0]).toMatchObject({ role: 'client' })
      expect(client.ups[0]).toMatchObject({ role: 'node' })
      expect(node.transport.send(client.transport.self, [utf8('hi')])).toBe(true)
      await fixture.until(() => client.frames.length === 1, 'a frame to the client')
    })

    test('an address needs no peer id', async () => {
      const [a, b] = [await open('a'), await open('b')]
      const bare = b.address().replace(/\/p2p\/.*$/, '')
      a.transport.dial(bare)
      await fixture.until(() => a.links.has(b.transport.self), 'a link')
      expect(a.ups[0]?.address).toBe(bare)
    })

    test('frames arrive complete, once and in order in both directions', async () => {
      const [a, b] = [await open('a'), await open('b')]
      await connect(a, b)
      const sent = Array.from({ length: 500 }, (_, i) => `frame ${i}`)
      for (const text of sent) {
        const parts = [utf8(text.slice(0, 3)), new Uint8Array(0), utf8(text.slice(3))]
        expect(a.transport.send(b.transport.self, parts)).toBe(true)
        expect(b.transport.send(a.transport.self, [utf8(text)])).toBe(true)
      }
      await fixture.until(() => a.frames.length + b.frames.length >= 1_000, 'all frames')
      expect(a.texts()).toEqual(sent)
      expect(b.texts()).toEqual(sent)
    })

    test('an empty frame is delivered', async () => {
      const [a, b] = [await open('a'), await open('b')]
      await connect(a, b)
      a.transport.send(b.transport.self, [])
      await fixture.until(() => b.frames.length === 1, 'the frame')
      expect(b.frames[0]?.frame.length).toBe(0)
    })

    test('frames of several MiB arrive intact on both channels', async () => {
      const [a, b] = [await open('a'), await open('b')]
      await connect(a, b)
      const big = new Uint8Array(13 * MIB)
      for (let i = 0; i < big.length; i += 997) big[i] = i % 251
      expect(a.transport.send(b.transport.self, [big], 'bulk')).toBe(true)
      expect(a.transport.send(b.transport.self, [utf8('small')], 'main')).toBe(true)
      expect(b.transport.send(a.transport.self, [big.subarray(0, 5 * MIB)])).toBe(true)
      await fixture.until(() => b.frames.length === 2 && a.frames.length === 1, 'the big frames')
      const arrived = b.frames.find(({ channel }) => channel === 'bulk')?.frame
      expect(Buffer.compare(arrived ?? new Uint8Array(0), big)).toBe(0)
      expect(a.frames[0]?.frame.length).toBe(5 * MIB)
    })

    test('a sender may free a frame once it is copied, and a receiver a large frame', async () => {
      const [a, b] = [await open('a'), await open('b')]
      await connect(a, b)
      const sizes = [OWN_BUFFER_BYTES_MIN, 40_000, 64_000, 300_000]
      const sent = Array.from({ length: 24 }, (_, i) => new Uint8Array(sizes[i % 4] ?? 0).fill(i))
      const expected = sent.map((frame) => crc32(frame))
      for (const frame of sent)
        a.transport.send(b.transport.self, [frame], 'main', () => freeBufferOf(frame))
      await fixture.until(() => b.frames.length === sent.length, 'all frames')
      expect(sent.filter(({ length }) => length > 0).length).toBe(0)
      for (const [i, { frame }] of b.frames.entries()) {
        expect(crc32(frame)).toBe(expected[i])
        freeBufferOf(frame)
      }
    })

    test('a client link has no bulk channel', async () => {
      const [client, node] = [await open('c', 'client'), await open('n')]
      await connect(client, node)
      expect(client.transport.send(node.transport.self, [utf8('x')], 'bulk')).toBe(false)
      expect(node.transport.send(client.transport.self, [utf8('x')], 'bulk')).toBe(false)
    })

    test('send returns false for a peer without a link', async () => {
      const a = await open('a')
      expect(a.transport.send('nobody', [utf8('x')])).toBe(false)
    })

    test.each(['main', 'bulk'] as const)(
      'a node closes a link whose %s queue is full',
      async (channel) => {
        const [a, b] = [await open('a'), await open('b')]
        await connect(a, b)
        const chunk = new Uint8Array(MIB)
        for (let i = 0; i < 64 && a.transport.send(b.transport.self, [chunk], channel); i++);
        await fixture.until(() => a.downs.length + b.downs.length === 2, 'the end of the link')
        expect(a.downs).toEqual([{ peer: b.transport.self, reason: QUEUE_FULL }])
      }
    )

    test.each(['main', 'bulk'] as const)(
      'a sender learns when its %s queue has drained',
      async (channel) => {
        const [a, b] = [await open('a'), await open('b')]
        await connect(a, b)
        const peer = b.transport.self
        for (let round = 1; round <= 3; round++) {
          a.transport.send(peer, [new Uint8Array(round * MIB)], channel)
          expect(a.transport.queuedBytes(peer, channel)).toBeGreaterThanOrEqual(round * MIB)
          await fixture.until(() => a.drains.length === round, 'the drained queue')
          expect(a.transport.queuedBytes(peer, channel)).toBeLessThan(DRAINED_BYTES)
        }
      }
    )

    test('the full send queue of a client refuses frames until it has drained', async () => {
      const [a, b] = [await open('a', 'client'), await open('b')]
      await connect(a, b)
      const chunk = new Uint8Array(MIB)
      let acceptedCount = 0
      while (acceptedCount < 64 && a.transport.send(b.transport.self, [chunk])) acceptedCount++
      expect(acceptedCount).toBeGreaterThanOrEqual(8)
      expect(acceptedCount).toBeLessThanOrEqual(17)
      expect(a.transport.fill(b.transport.self)).toBeGreaterThan(0.5)
      expect(b.transport.fill(a.transport.self)).toBeLessThan(0.1)
      expect(a.transport.fill('nobody')).toBe(0)
      await fixture.until(() => b.frames.length === acceptedCount, 'the accepted frames')
      expect(a.transport.send(b.transport.self, [chunk])).toBe(true)
      await fixture.until(() => b.frames.length === acceptedCount + 1, 'the next frame')
    })

    test('a stopped transport closes its links and refuses dials', async () => {
      const [a, b] = [await open('a'), await open('b')]
      await connect(a, b)
      const address = b.address()
      let stopped = false
      b.transport.stop(() => {
        stopped = true
      })
      await fixture.until(() => a.downs.length === 1 && stopped, 'the stop and the end of the link')
      expect(a.transport.send(b.transport.self, [utf8('x')])).toBe(false)
      a.transport.dial(address)
      await fixture.until(() => a.failures.length === 1, 'the refusal')
      expect(a.failures).toEqual([{ address, failure: 'refused' }])
    })

    test('a restarted peer links again and gets no frames of the old link', async () => {
      const [a, b] = [await open('a'), await open('b')]
      await connect(a, b)
      for (let i = 0; i < 50; i++) a.transport.send(b.transport.self, [utf8('old')])
      let stopped = false
      b.transport.stop(() => {
        stopped = true
      })
      await fixture.until(() => stopped && a.downs.length === 1, 'the first incarnation to stop')
      const again = new Recorder(await fixture.open('node', b.transport.self), 'b again')
      recorders.push(again)
      again.transport.dial(a.address())
      await fixture.until(() => a.links.has(b.transport.self), 'the second link')
      expect(a.helloOf(b.transport.self)).toBe('b again')
      a.transport.send(b.transport.self, [utf8('new')])
      await fixture.until(() => again.frames.length > 0, 'a frame on the second link')
      expect(again.texts()).toEqual(['new'])
    })

    test('a dial to an address without a listener is refused', async () => {
      const a = await open('a')
      a.transport.dial(fixture.deadAddress)
      await fixture.until(() => a.failures.length === 1, 'the refusal')
      expect(a.failures).toEqual([{ address: fixture.deadAddress, failure: 'refused' }])
    })

    test('a dial to the own address fails as self, with or without a peer id', async () => {
      const a = await open('a')
      const bare = a.address().replace(/\/p2p\/.*$/, '')
      a.transport.dial(a.address())
      a.transport.dial(bare)
      await fixture.until(() => a.failures.length === 2, 'both dials to fail')
      expect(a.failures.map(({ failure }) => failure)).toEqual(['self', 'self'])
    })

    test('a dial to an already linked peer reports its peer id', async () => {
      const [a, b] = [await open('a'), await open('b')]
      const bare = a.address().replace(/\/p2p\/.*$/, '')
      a.transport.dial(b.address())
      await fixture.until(() => b.links.has(a.transport.self), 'a link')
      b.transport.dial(bare)
      await fixture.until(() => b.answers.length === 1, 'the answered callback')
      expect(b.answers).toEqual([{ address: bare, peer: a.transport.self }])
      expect([a.ups.length, b.ups.length]).toEqual([1, 1])
    })

    test('simultaneous dials create one link that works in both directions', async () => {
      for (let round = 0; round < 8; round++) {
        const [a, b] = [await open(`a${round}`), await open(`b${round}`)]
        a.transport.dial(b.address())
        b.transport.dial(a.address())
        await fixture.until(
          () => a.links.has(b.transport.self) && b.links.has(a.transport.self),
          'a link on both sides'
        )
        await fixture.settle()
        expect([a.links.size, b.links.size]).toEqual([1, 1])
        a.transport.send(b.transport.self, [utf8('from a')])
        b.transport.send(a.transport.self, [utf8('from b')])
        await fixture.until(() => a.frames.length > 0 && b.frames.length > 0, 'frames both ways')
        expect([a.ups.length, b.ups.length, a.downs.length, b.downs.length]).toEqual([1, 1, 0, 0])
      }
    })

    test('a dial does not disturb an existing link', async () => {
      const [a, b] = [await open('a'), await open('b')]
      await connect(a, b)
      a.transport.dial(b.address())
      b.transport.dial(a.address())
      a.transport.dial(b.address().replace(/\/p2p\/.*$/, ''))
      await fixture.settle()
      expect([a.ups.length, b.ups.length, a.downs.length, b.downs.length]).toEqual([1, 1, 0, 0])
      a.transport.send(b.transport.self, [utf8('still')])
      await fixture.until(() => b.frames.length === 1, 'a frame')
    })

    test('close ends the link and reports the reason asynchronously', async () => {
      const [a, b] = [await open('a'), await open('b')]
      await connect(a, b)
      a.transport.close(b.transport.self, 'enough')
      expect(a.downs).toEqual([])
      expect(a.transport.send(b.transport.self, [utf8('x')])).toBe(false)
      await fixture.until(
        () => a.downs.length === 1 && b.downs.length === 1,
        'the link to close on both sides'
      )
      expect(a.downs).toEqual([{ peer: b.transport.self, reason: 'enough' }])
      await connect(a, b)
    })

    test('no frame is delivered after a handler closes the link', async () => {
      const [a, b] = [await open('a'), await open('b')]
      await connect(a, b)
      b.onFrame = () => b.transport.close(a.transport.self, 'one is enough')
      for (let i = 0; i < 20; i++) a.transport.send(b.transport.self, [utf8(`${i}`)])
      await fixture.until(
        () => b.downs.length === 1 && a.downs.length === 1,
        'the link to close on both sides'
      )
      expect(b.texts()).toEqual(['0'])
    })

    test('a stopped transport calls no handlers', async () => {
      const [a, b] = [await open('a'), await open('b')]
      await connect(a, b)
      a.transport.dial(fixture.deadAddress)
      a.transport.stop(() => {})
      await fixture.until(() => b.downs.length === 1, 'the link to close at the peer')
      await fixture.settle()
      expect(a.downs).toEqual([])
      expect(a.failures).toEqual([])
    })
  })
}
