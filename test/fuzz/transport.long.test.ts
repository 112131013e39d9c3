import { connect, type Socket } from 'node:net'
import { noise } from '@chainsafe/libp2p-noise'
import type { Connection, Stream } from '@libp2p/interface'
import { tcp } from '@libp2p/tcp'
import { yamux } from '@libp2p/yamux'
import { multiaddr } from '@multiformats/multiaddr'
import * as fc from 'fast-check'
import { createLibp2p, type Libp2p, type Libp2pOptions } from 'libp2p'
import { afterAll, afterEach, beforeAll, beforeEach, expect, test } from 'vitest'
import { utf8 } from '../../src/base/protocol/bytes.ts'
import { FRAME_BYTES_MAX } from '../../src/base/protocol/limits.ts'
import {
  containedMuxer,
  containedNoise,
  containSocket
} from '../../src/base/transport/mesh/libp2p-exceptions.ts'
import { prologueOf } from '../../src/base/transport/mesh/libp2p-host.ts'
import { observedTcp } from '../../src/base/transport/mesh/libp2p-tcp.ts'
import { encodeHello } from '../../src/base/transport/mesh/link-handshake.ts'
import { RENEWAL_PROTOCOL } from '../../src/base/transport/mesh/link-renewal.ts'
import { PROTOCOL } from '../../src/base/transport/mesh/links.ts'
import { scaled } from '../scale.ts'
import { type Libp2pFixture, libp2pFixture, until } from '../support/transport/libp2p-fixture.ts'
import { Recorder } from '../support/transport/transport-harness.ts'

/**
 * A raw libp2p peer completes the libp2p handshake and then violates the KeyMesh protocol. Only its
 * own connection may be affected: the node must keep serving a healthy peer.
 */
let fixture: Libp2pFixture
let node: Recorder
let healthyPeer: Recorder
let rawPeer: Libp2p
const unexpected: unknown[] = []
const onUnexpected = (error: unknown): void => void unexpected.push(error)

/** The raw peer needs the libp2p patches too, or its own errors would crash the test process. */
async function plainLibp2p(): Promise<Libp2pOptions> {
  const observer = { connection: containSocket, listener: () => undefined }
  return {
    transports: [observedTcp(tcp(), observer)],
    connectionEncrypters: [containedNoise(noise({ prologueBytes: await prologueOf(undefined) }))],
    streamMuxers: [containedMuxer(yamux())],
    connectionMonitor: { enabled: false }
  }
}

const LOOPBACK = '/ip4/127.0.0.1/tcp/0'
const INSTANCE = new Uint8Array(8)
const HELLO_TIMEOUT_MS = 400

beforeAll(() => {
  process.on('uncaughtException', onUnexpected)
  process.on('unhandledRejection', onUnexpected)
})
afterAll(() => {
  process.off('uncaughtException', onUnexpected)
  process.off('unhandledRejection', onUnexpected)
})

beforeEach(async () => {
  fixture = await libp2pFixture()
  const bounds = { helloTimeoutMs: HELLO_TIMEOUT_MS, acceptTimeoutMs: HELLO_TIMEOUT_MS }
  node = new Recorder(await fixture.openWith({ bounds }), 'node')
  healthyPeer = new Recorder(await fixture.open('node'), 'friend')
  healthyPeer.transport.dial(node.address())
  await until(
    () => healthyPeer.links.size === 1 && node.links.size === 1,
    'the link to the healthy peer'
  )
  rawPeer = await createLibp2p(await plainLibp2p())
})

afterEach(async () => {
  const before = healthyPeer.frames.length
  node.transport.send(healthyPeer.transport.self, [utf8('still serving')])
  await until(() => healthyPeer.frames.length > before, 'a frame to the healthy peer')
  expect(node.downs.map(({ peer }) => peer)).not.toContain(healthyPeer.transport.self)
  expect(node.violations).toEqual([])
  expect(unexpected).toEqual([])
  await rawPeer.stop()
  await fixture.close()
})

async function open(...protocols: string[]): Promise<[Stream, Stream | undefined]> {
  const connection = await rawPeer.dial(multiaddr(node.address()))
  const [first, second] = await Promise.all(protocols.map((it) => connection.newStream(it)))
  if (first === undefined) throw new Error('no stream was opened')
  return [first, second]
}

function framed(bytes: Uint8Array, length = bytes.length): Uint8Array {
  const out = Buffer.alloc(4 + bytes.length)
  out.writeUInt32BE(length)
  out.set(bytes, 4)
  return out
}

async function waitForDisconnect(): Promise<void> {
  await until(() => rawPeer.getConnections().length === 0, 'the end of the connection')
}

async function linkAs(protocol: 'client' | 'node'): Promise<Stream> {
  const names = protocol === 'client' ? [PROTOCOL.client] : [PROTOCOL.main, PROTOCOL.bulk]
  const [main] = await open(...names)
  main.send(framed(encodeHello(INSTANCE, 1, utf8('stranger'))))
  await until(() => node.links.has(rawPeer.peerId.toString()), 'the link to the raw peer')
  return main
}

test('random bytes instead of a hello close the connection', async () => {
  await fc.assert(
    fc.property(fc.uint8Array({ minLength: 5, maxLength: 200 }), async (bytes) => {
      const [stream] = await open(PROTOCOL.client)
      stream.send(bytes)
      await waitForDisconnect()
    }),
    { numRuns: 15 }
  )
  expect(node.ups.length).toBe(1)
})

test('an invalid hello closes the connection', async () => {
  const bad = [
    framed(Uint8Array.of(9, 9, 9)),
    framed(new Uint8Array(0)),
    framed(encodeHello(INSTANCE, 1, new Uint8Array(64 * 1024 + 1))),
    framed(Uint8Array.of(2)),
    framed(new Uint8Array(0), 0xffff_ffff),
    framed(new Uint8Array(0), 70_000)
  ]
  for (const bytes of bad) {
    const [stream] = await open(PROTOCOL.client)
    stream.send(bytes)
    await waitForDisconnect()
  }
  expect(node.ups.length).toBe(1)
})

test('an incomplete or missing hello times out', async () => {
  for (const bytes of [new Uint8Array(0), framed(new Uint8Array(10), 100), Uint8Array.of(0, 0)]) {
    const [stream] = await open(PROTOCOL.client)
    if (bytes.length > 0) stream.send(bytes)
    await waitForDisconnect()
  }
  expect(node.ups.length).toBe(1)
})

test('a connection without its required streams times out', async () => {
  await rawPeer.dial(multiaddr(node.address()))
  await waitForDisconnect()
  const [main] = await open(PROTOCOL.main)
  main.send(framed(encodeHello(INSTANCE, 1, utf8('half'))))
  await waitForDisconnect()
  expect(node.ups.length).toBe(1)
})

test('a second hello or a hello on the bulk stream closes the connection', async () => {
  const hello = framed(encodeHello(INSTANCE, 1, utf8('x')))
  const [twice] = await open(PROTOCOL.main)
  twice.send(Buffer.concat([hello, hello]))
  await waitForDisconnect()
  const [, bulk] = await open(PROTOCOL.main, PROTOCOL.bulk)
  bulk?.send(hello)
  await waitForDisconnect()
  expect(node.ups.length).toBe(1)
})

test('extra streams on a link are closed', async () => {
  await linkAs('client')
  const [connection] = rawPeer.getConnections()
  for (const protocol of [PROTOCOL.main, PROTOCOL.bulk, PROTOCOL.client]) {
    const stream = await connection?.newStream(protocol, { maxOutboundStreams: 9 })
    await until(() => stream?.status !== 'open', `the extra ${protocol} stream to close`)
  }
})

test('an older hello is refused and a newer hello replaces the link', async () => {
  await linkAs('client')
  const again = async (number: number): Promise<Stream> => {
    const connection = await rawPeer.dial(multiaddr(node.address()), { force: true })
    const stream = await connection.newStream(PROTOCOL.client)
    stream.send(framed(encodeHello(INSTANCE, number, utf8(`hello ${number}`))))
    return stream
  }
  const refused = await again(0)
  await until(() => refused.status !== 'open', 'the refusal')
  expect([node.ups.length, node.downs.length]).toEqual([2, 0])
  await again(7)
  await until(() => node.ups.length === 3, 'the newer link')
  expect(node.downs.map(({ reason }) => reason)).toEqual(['replaced by a newer link'])
  expect(node.helloOf(rawPeer.peerId.toString())).toBe('hello 7')
})

test('streams opened by the dialled peer are refused', async () => {
  const listener = await createLibp2p({
    ...(await plainLibp2p()),
    addresses: { listen: [LOOPBACK] }
  })
  const refused: Stream[] = []
  let connection: Connection | undefined
  await listener.handle(PROTOCOL.bulk, () => undefined)
  await listener.handle(PROTOCOL.main, (main, dialled) => {
    connection = dialled
    main.addEventListener('message', () => undefined)
    main.send(framed(encodeHello(INSTANCE, 1, utf8('listener'))))
  })
  node.transport.dial(listener.getMultiaddrs()[0]?.toString() ?? '')
  await until(() => node.links.has(listener.peerId.toString()), 'the link')
  for (const protocol of [PROTOCOL.main, PROTOCOL.bulk, PROTOCOL.client]) {
    const stream = await connection?.newStream(protocol)
    if (stream !== undefined) refused.push(stream)
  }
  await until(() => refused.every(({ status }) => status !== 'open'), 'the refusals')
  expect(refused.length).toBe(3)
  expect(node.links.size).toBe(2)
  await listener.stop()
})

test('a frame length above the maximum closes the link', async () => {
  for (const length of [0xffff_ffff, 0x7fff_ffff, FRAME_BYTES_MAX + 1]) {
    const stream = await linkAs('client')
    stream.send(framed(new Uint8Array(10), length))
    await waitForDisconnect()
    await until(() => node.links.size === 1, 'the link to close')
  }
  expect(node.downs.at(-1)?.reason).toMatch(/the frame has \d+ bytes/)
  expect(node.frames).toEqual([])
})

test('a frame truncated by the end of the connection is not delivered', async () => {
  for (const leave of ['abort', 'close'] as const) {
    const stream = await linkAs('node')
    stream.send(framed(new Uint8Array(1_000), 5_000))
    if (leave === 'abort') stream.abort(new Error('gone'))
    else await stream.close()
    await waitForDisconnect()
    await until(() => node.links.size === 1, 'the link to close')
  }
  expect(node.frames).toEqual([])
})

test('random bytes after the hello affect only their own link', async () => {
  await fc.assert(
    fc.property(fc.uint8Array({ minLength: 1, maxLength: 300 }), async (bytes) => {
      const stream = await linkAs('client')
      stream.send(bytes)
      await stream.close()
      await waitForDisconnect()
      await until(() => node.links.size === 1, 'the link to close')
    }),
    { numRuns: 15 }
  )
})

test('TCP connections that do not speak libp2p are harmless', async () => {
  const [, port = ''] = /\/tcp\/(\d+)/.exec(node.address()) ?? []
  const sockets = await Promise.all(
    Array.from({ length: 30 }, (_, i) => raw(Number(port), i % 3 === 0 ? '' : `garbage ${i}\r\n`))
  )
  for (const socket of sockets) socket.resetAndDestroy()
})

async function raw(port: number, text: string): Promise<Socket> {
  const socket = connect(port, '127.0.0.1')
  socket.on('error', () => undefined)
  await new Promise((resolve) => socket.once('connect', resolve))
  if (text !== '') socket.write(text)
  return socket
}

/** The internals of a libp2p connection that these tests access. */
interface Layers {
  readonly maConn: { readonly socket: Socket }
  readonly muxer: {
    readonly maConn: {
      send(bytes: Uint8Array): boolean
      readonly handshake: { encrypt: () => Uint8Array; decrypt: () => Uint8Array }
    }
  }
}

const layersOf = (): Layers => rawPeer.getConnections()[0] as unknown as Layers

test('an invalid Noise record closes the connection', async () => {
  const records = [Uint8Array.of(0, 20, ...new Uint8Array(20)), Uint8Array.of(0, 3, 1, 2, 3)]
  for (const protocol of ['node', 'client'] as const) {
    for (const record of records) {
      await linkAs(protocol)
      layersOf().maConn.socket.write(record)
      await waitForDisconnect()
      await until(() => node.links.size === 1, 'the link to close')
    }
  }
})

test('a cipher failure, such as nonce exhaustion, closes the connection', async () => {
  const fail = (): never => {
    throw new Error('Cipherstate has reached maximum n')
  }
  for (const direction of ['encrypt', 'decrypt'] as const) {
    for (const protocol of ['node', 'client'] as const) {
      await linkAs(protocol)
      const { handshake } = layersOf().muxer.maConn
      // The frame exceeds half a window, so the peer sends a window update from an event handler.
      handshake[direction] = fail
      node.transport.send(rawPeer.peerId.toString(), [new Uint8Array(200_000)])
      await waitForDisconnect()
      await until(() => node.links.size === 1, 'the link to close')
    }
  }
})

test('invalid or unexpected yamux frames affect only their own link', async () => {
  const frame = fc.record({
    version: fc.constantFrom(0, 0, 0, 0, 1, 255),
    type: fc.constantFrom(0, 1, 2, 3, 4, 255),
    flags: fc.integer({ min: 0, max: 31 }),
    stream: fc.constantFrom(0, 1, 2, 3, 5, 1_001, 0xffff_ffff),
    length: fc.constantFrom(0, 1, 3, 300_000, 0xffff_ffff),
    data: fc.uint8Array({ maxLength: 40 })
  })
  await fc.assert(
    fc.property(fc.array(frame, { minLength: 1, maxLength: 6 }), async (frames) => {
      await linkAs('client')
      const { muxer } = layersOf()
      for (const { version, type, flags, stream, length, data } of frames) {
        const bytes = Buffer.alloc(12)
        bytes.set([version, type, 0, flags])
        bytes.writeUInt32BE(stream, 4)
        bytes.writeUInt32BE(length, 8)
        muxer.maConn.send(Buffer.concat([bytes, data]))
      }
      // Some sequences are valid and leave the link open, so abort it here.
      await fixture.settle()
      for (const connection of rawPeer.getConnections()) connection.abort(new Error('enough'))
      await until(() => node.links.size === 1, 'the link to close')
    }),
    { numRuns: scaled(6, 25), seed: 14 }
  )
})

test('an oversized yamux frame closes the link instead of being buffered', async () => {
  await linkAs('client')
  const { muxer } = layersOf()
  const header = Buffer.alloc(12)
  header.writeUInt32BE(1, 4)
  header.writeUInt32BE(0xffff_ffff, 8)
  muxer.maConn.send(header)
  await until(() => node.links.size === 1, 'the link to close')
  expect(node.downs.at(-1)?.reason).toMatch(/exceeds max stream window/)
})

test('an invalid renewal is refused; a valid one waits for the old stream', async () => {
  const stream = await linkAs('client')
  const renew = async (instance: Uint8Array, number: number): Promise<Stream> => {
    const connection = await rawPeer.dial(multiaddr(node.address()), { force: true })
    const next = await connection.newStream(RENEWAL_PROTOCOL.client)
    next.send(framed(encodeHello(instance, number, new Uint8Array(0))))
    return next
  }
  for (const refused of [await renew(INSTANCE, 0), await renew(new Uint8Array(8).fill(7), 9)]) {
    await until(() => refused.status !== 'open', 'the refusal')
  }
  const next = await renew(INSTANCE, 2)
  const held = Buffer.concat(Array.from({ length: 1_000 }, () => framed(new Uint8Array(1_000))))
  for (let i = 0; i < 4; i++) next.send(held)
  stream.send(framed(utf8('on the old connection')))
  await until(() => node.frames.length === 1, 'the frame on the old connection')
  await fixture.settle()
  expect(node.frames.length).toBe(1)
  await stream.close()
  await until(() => node.frames.length === 4_001, 'the buffered frames')
  expect([node.ups.length, node.downs.length]).toEqual([2, 0])
  next.abort(new Error('gone'))
  await until(() => node.links.size === 1, 'the link to close')
})
