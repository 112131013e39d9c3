import { Socket } from 'node:net'
import { crc32 } from 'node:zlib'
import { afterEach, beforeEach, expect, test, vi } from 'vitest'
import { seededRandom } from '../../../../src/base/platform/random.ts'
import { DATA_BYTES_MAX } from '../../../../src/base/transport/libp2p-patches.ts'
import {
  type Libp2pFixture,
  libp2pFixture,
  until
} from '../../../support/transport/libp2p-fixture.ts'
import { Recorder } from '../../../support/transport/transport-harness.ts'

let stage: Libp2pFixture
const random = seededRandom('fast path')
const source = random.bytes(1_000_000)
const summaryOf = (frame: Uint8Array): string => `${frame.length} bytes, CRC ${crc32(frame)}`

beforeEach(async () => {
  stage = await libp2pFixture()
})
afterEach(async () => {
  vi.restoreAllMocks()
  await stage.close()
})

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

/** Makes sockets read some of their buffers only in a later turn, as a full kernel buffer does. */
function delaySomeWrites(): void {
  const write = Socket.prototype._write
  vi.spyOn(Socket.prototype, '_write').mockImplementation(function (this: Socket, ...args) {
    if (random.below(2) === 0) write.apply(this, args)
    else setImmediate(() => write.apply(this, args))
  })
}

test('reusing and freeing buffers changes no frame, in flight or after its arrival', async () => {
  const [a, b] = await linkedPair()
  delaySomeWrites()
  const sizes = [0, 300, 1_000, 4_080, 20_000, DATA_BYTES_MAX - 8, 300_000]
  const sent = new Map<Recorder, string[]>([a, b].map((to) => [to, []]))
  for (let round = 0; round < 40; round++) {
    for (const [to, summaries] of sent) {
      for (let frames = 1 + random.below(3); frames > 0; frames--) {
        const [at, length] = [random.below(500_000), sizes[random.below(sizes.length)] as number]
        const frame = source.subarray(at, at + length + random.below(8))
        send(to === a ? b : a, to, [frame.subarray(0, 5), frame.subarray(5)])
        summaries.push(summaryOf(frame))
      }
    }
    await new Promise(setImmediate)
  }
  for (const [to, summaries] of sent) {
    await until(() => to.frames.length === summaries.length || to.downs.length > 0, 'the frames')
    expect(to.frames.map(({ frame }) => summaryOf(frame))).toEqual(summaries)
  }
})

test('a large frame leaves none of its intermediate buffers to the garbage collector', async () => {
  const [a, b] = await linkedPair()
  const { transfer } = ArrayBuffer.prototype
  let freedBytes = 0
  vi.spyOn(ArrayBuffer.prototype, 'transfer').mockImplementation(function (this: ArrayBuffer) {
    freedBytes += this.byteLength
    return transfer.call(this, 0)
  })
  const frame = source.subarray(0, 60_000)
  send(a, b, [frame])
  await until(() => b.frames.length === 1, 'the frame')
  // The ciphertext alone, with its tag, and with its length; the socket's chunk; the plaintext.
  expect(Math.round(freedBytes / frame.length)).toBeGreaterThanOrEqual(5)
})
