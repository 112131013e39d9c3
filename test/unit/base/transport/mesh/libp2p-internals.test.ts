import { noise } from '@chainsafe/libp2p-noise'
import { tcp } from '@libp2p/tcp'
import { yamux } from '@libp2p/yamux'
import { createLibp2p } from 'libp2p'
import { expect, onTestFinished, test } from 'vitest'
import {
  asYamuxStream,
  DATA_BYTES_MAX,
  ESTABLISHED,
  type Layer,
  muxerOf,
  tcpConnectionOf,
  type YamuxStream
} from '../../../../../src/base/transport/mesh/libp2p-internals.ts'
import { fitWindowToLink } from '../../../../../src/base/transport/mesh/yamux-window.ts'

const PROTOCOL = '/test/1'

async function openPeer() {
  const peer = await createLibp2p({
    addresses: { listen: ['/ip4/127.0.0.1/tcp/0'] },
    transports: [tcp()],
    connectionEncrypters: [noise()],
    streamMuxers: [yamux()]
  })
  onTestFinished(async () => await peer.stop())
  await peer.handle(PROTOCOL, () => {})
  return peer
}

async function openStream() {
  const [dialler, listener] = [await openPeer(), await openPeer()]
  const connection = await dialler.dial(listener.getMultiaddrs())
  return { connection, stream: asYamuxStream(await connection.newStream(PROTOCOL)) }
}

/** `toMatchObject` would walk through the whole of libp2p to print a difference. */
function expectMembers<T>(object: T, types: Partial<Record<keyof T, string>>): void {
  const names = Object.keys(types) as (keyof T)[]
  expect(Object.fromEntries(names.map((name) => [name, typeof object[name]]))).toEqual(types)
}

const LAYER: Record<keyof Layer, string> = {
  readStatus: 'string',
  writeStatus: 'string',
  readBuffer: 'object',
  writeBuffer: 'object',
  writableNeedsDrain: 'boolean',
  onData: 'function'
}

test('the installed libp2p has the private members that KeyMesh uses', async () => {
  const { connection, stream } = await openStream()
  const muxer = muxerOf(connection)
  const noise = muxer.maConn
  expectMembers(stream, {
    ...LAYER,
    streamId: 'number',
    paused: 'boolean',
    maxStreamWindowSize: 'number',
    sendWindowCapacity: 'number',
    recvWindow: 'number',
    recvWindowCapacity: 'number',
    getRTT: 'function',
    sendFrame: 'function',
    sendWindowUpdate: 'function'
  })
  expect(stream.state).toBe(ESTABLISHED)
  expectMembers(muxer, { _newStream: 'function' })
  expectMembers(noise, LAYER)
  expectMembers(noise.handshake, { encrypt: 'function', decrypt: 'function' })
  expectMembers(noise.stream, { ...LAYER, socket: 'object' })
  expect('metrics' in noise && 'maxMessageSize' in stream).toBe(true)
  expect(Object.is(noise.stream, tcpConnectionOf(connection))).toBe(true)
  for (const { decoder } of [muxer, noise]) expectMembers(decoder.buffer, { byteLength: 'number' })
})

/** Receives a full window of the largest frames at once, and returns the sizes of the updates. */
function receiveWindow(stream: YamuxStream): number[] {
  const updates: number[] = []
  stream.sendFrame = ({ length }) => void updates.push(length)
  for (let left = stream.recvWindow; left > 0; left -= DATA_BYTES_MAX) {
    stream.recvWindowCapacity -= Math.min(left, DATA_BYTES_MAX)
    stream.sendWindowUpdate()
  }
  return updates
}

test('a window that arrives within a part of a round trip grows, up to its limit', async () => {
  const { stream } = await openStream()
  stream.getRTT = () => 600_000
  fitWindowToLink(stream, true)
  for (let roundTrips = 0; roundTrips < 6; roundTrips++) receiveWindow(stream)
  expect(stream.recvWindow).toBe(stream.maxStreamWindowSize)
})

test('a full window causes several updates, which measure a long link', async () => {
  const { stream } = await openStream()
  stream.getRTT = () => -1
  fitWindowToLink(stream, true)
  expect(receiveWindow(stream).length).toBeGreaterThan(1)
})

test('a paused stream sends no update', async () => {
  const { stream } = await openStream()
  fitWindowToLink(stream, true)
  ;(stream as YamuxStream & { pause(): void }).pause()
  expect(receiveWindow(stream)).toEqual([])
})
