import { subscribe, unsubscribe } from 'node:diagnostics_channel'
import type { Socket } from 'node:net'
import { crc32 } from 'node:zlib'
import { afterEach, beforeEach, expect, onTestFinished, test } from 'vitest'
import { seededRandom } from '../../../../../src/base/platform/random.ts'
import { DATA_BYTES_MAX } from '../../../../../src/base/transport/mesh/libp2p-internals.ts'
import {
  type Libp2pFixture,
  libp2pFixture,
  until
} from '../../../../support/transport/libp2p-fixture.ts'
import { Recorder } from '../../../../support/transport/transport-harness.ts'

let stage: Libp2pFixture
const random = seededRandom('fast path')
const source = random.bytes(1_000_000)
const summaryOf = (frame: Uint8Array): string => `${frame.length} bytes, CRC ${crc32(frame)}`

beforeEach(async () => {
  stage = await libp2pFixture()
})
afterEach(() => stage.close())

async function linkedPair(): Promise<[Recorder, Recorder]> {
  const a = new Recorder(await stage.open('node'), 'a')
  const b = new Recorder(await stage.open('node'), 'b')
  a.transport.dial(b.address())
  await until(() => a.links.size === 1 && b.links.size === 1, 'the link')
  return [a, b]
}

function send(from: Recorder, to: Recorder, parts: readonly Uint8Array[]): void {
  expect(from.transport.send(to.transport.self, parts)).toBe(true)
}

/** Collects the sockets that the rest of the test opens or accepts. */
function collectSockets(): Socket[] {
  const sockets: Socket[] = []
  const add = (message: unknown): void => void sockets.push((message as { socket: Socket }).socket)
  for (const channel of ['net.client.socket', 'net.server.socket']) {
    subscribe(channel, add)
    onTestFinished(() => void unsubscribe(channel, add))
  }
  return sockets
}

test('reusing and freeing buffers changes no frame, in flight or after its arrival', async () => {
  const sockets = collectSockets()
  const [a, b] = await linkedPair()
  expect(sockets.length).toBe(2)
  const sizes = [0, 300, 1_000, 4_080, 20_000, DATA_BYTES_MAX - 8, 300_000]
  const sent = new Map<Recorder, string[]>([a, b].map((to) => [to, []]))
  for (let round = 0; round < 40; round++) {
    // A corked socket keeps its buffers until a later turn, as it does if the kernel has no room.
    const corked = sockets.filter(() => random.below(2) === 0)
    for (const socket of corked) socket.cork()
    for (const [to, summaries] of sent) {
      for (let frames = 1 + random.below(3); frames > 0; frames--) {
        const [at, length] = [random.below(500_000), sizes[random.below(sizes.length)] as number]
        const frame = source.subarray(at, at + length + random.below(8))
        send(to === a ? b : a, to, [frame.subarray(0, 5), frame.subarray(5)])
        summaries.push(summaryOf(frame))
      }
    }
    for (let turn = 0; turn < 3; turn++) await new Promise(setImmediate)
    for (const socket of corked) socket.uncork()
  }
  for (const [to, summaries] of sent) {
    await until(() => to.frames.length === summaries.length || to.downs.length > 0, 'the frames')
    expect(to.frames.map(({ frame }) => summaryOf(frame))).toEqual(summaries)
  }
})

test('the chunks of a frame that spans several records are freed when it has arrived', async () => {
  const sockets = collectSockets()
  const [a, b] = await linkedPair()
  const chunks: Uint8Array[] = []
  for (const socket of sockets) socket.on('data', (chunk: Uint8Array) => chunks.push(chunk))
  const frame = source.subarray(0, 150_000)
  send(a, b, [frame])
  await until(() => b.frames.length === 1, 'the frame')
  expect(b.frames.map((one) => summaryOf(one.frame))).toEqual([summaryOf(frame)])
  expect(chunks.length).toBeGreaterThan(2)
  expect(chunks.map(({ length }) => length).filter((length) => length >= 4_096)).toEqual([])
})
