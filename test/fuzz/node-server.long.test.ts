import * as fc from 'fast-check'
import { beforeAll, expect, test } from 'vitest'
import type { ClusterView } from '../../src/base/protocol/cluster/view.ts'
import { decodeFrame, FRAME } from '../../src/base/protocol/links/frame.ts'
import { decodeHello, type Hello } from '../../src/base/protocol/links/handshake.ts'
import { decodeReply } from '../../src/base/protocol/links/request.ts'
import { scaled } from '../scale.ts'
import { byteCorruption, corruptedFrame, edgeInteger } from './corruption.ts'
import { forgedMap, forgedRequest, forgedStatus, viewsIn } from './forged-frames.ts'
import { forgedRaftMessages, forgedSnapshot, forgedSnapshotChunk } from './forged-replica-frames.ts'
import { fuzz } from './fuzz.ts'
import { clientHello, FuzzTarget, nodeHello, type RawPeer } from './fuzz-target.ts'
import { type RecordedFrame, type Recording, record } from './recorded-traffic.ts'

// Raw peers send corrupted, misdirected and forged frames to one of three simulated nodes. No node
// may crash or leak a request, and every reply must be a valid frame. After any input from a
// client, the cluster must still serve requests.

let recording: Recording
let view: ClusterView

beforeAll(() => {
  recording = record('fuzz')
  ;[view] = viewsIn(recording.peer) as [ClusterView]
})

/** Sends all `frames`, and reconnects whenever the node closes the link. */
function sendFrames(
  target: FuzzTarget,
  frames: readonly RecordedFrame[],
  link: () => RawPeer
): RawPeer {
  let peer = link()
  for (const { bytes, channel } of frames) {
    if (!peer.isLinked) {
      // Give the node time to dial back first.
      target.run(30)
      peer = link()
    }
    peer.transport.send('node1', [bytes], channel)
    target.run(3)
  }
  target.run(100)
  return peer
}

function expectValidFrames({ received }: RawPeer): void {
  for (const { frame } of received) {
    const { kind, head, body } = decodeFrame(frame)
    // Throws on an unknown error code.
    if (kind === FRAME.reply) decodeReply(head, body)
  }
}

test('the cluster keeps serving after corrupted and forged client requests', async () => {
  const frame = fc.oneof(
    corruptedFrame([...recording.client, ...recording.replies]),
    forgedRequest(view.map.clusterId)
  )
  await fuzz(
    scaled(5, 40),
    fc.property(fc.array(frame, { minLength: 1, maxLength: 60, size: 'max' }), (frames) => {
      const target = new FuzzTarget('fuzz')
      const last = sendFrames(target, frames, () => target.connectPeer('client', clientHello))
      expectValidFrames(last)
      target.expectServing()
      expect(target.requestsInFlight()).toEqual([0, 0, 0])
    })
  )
})

test('the cluster keeps serving after a client sends node frames', async () => {
  await fuzz(
    scaled(5, 20),
    fc.property(corruptedFrame(recording.peer), (frame) => {
      const target = new FuzzTarget('fuzz')
      sendFrames(target, [frame], () => target.connectPeer('client', clientHello))
      target.expectServing()
    })
  )
})

test('no node crashes on corrupted frames from a peer', async () => {
  const frame = corruptedFrame([...recording.peer, ...recording.client, ...recording.replies])
  await fuzz(
    scaled(5, 40),
    fc.property(fc.array(frame, { minLength: 1, maxLength: 80, size: 'max' }), (frames) => {
      const target = new FuzzTarget('fuzz')
      expectValidFrames(sendFrames(target, frames, () => target.connectPeer('node', nodeHello)))
      target.run(4_000)
      target.expectRunning()
    })
  )
})

test.each<[subject: string, frames: number, forgery: () => fc.Arbitrary<RecordedFrame>]>([
  ['logs', 60, () => forgedRaftMessages(view, 'node1', 'plausible')],
  ['terms', 8, () => forgedRaftMessages(view, 'node1', 'extreme')],
  ['pages', 20, () => forgedSnapshotChunk(view, 'node1')],
  ['snapshots', 4, () => forgedSnapshot(view, 'node1')],
  ['maps', 8, () => forgedMap([view])],
  ['statuses and digests', 60, () => forgedStatus]
])('no node crashes on forged %s from a peer', async (_subject, maxLength, forgery) => {
  await fuzz(
    scaled(5, 40),
    fc.property(fc.array(forgery(), { minLength: 1, maxLength, size: 'max' }), (frames) => {
      const target = new FuzzTarget('fuzz')
      sendFrames(target, frames, () => target.connectPeer('node', nodeHello))
      target.run(4_000)
      target.expectRunning()
    })
  )
})

const forgedHello: fc.Arbitrary<Partial<Hello>> = fc.record(
  {
    version: edgeInteger,
    client: fc.boolean(),
    clusterId: fc.constantFrom('', 'ab'.repeat(16), 'x', 'F'.repeat(32)),
    nodeId: fc.constantFrom('', 'node1', 'node2', 'x'.repeat(600), '..', '\0'),
    storeId: fc.constantFrom('', '00'.repeat(16), 'y'),
    bootCount: edgeInteger,
    bootNonce: edgeInteger,
    durableSequence: edgeInteger,
    epoch: edgeInteger,
    bootstrap: fc.boolean(),
    expect: edgeInteger,
    addresses: fc.array(fc.constantFrom('', '/sim/node2', 'x'.repeat(513), '/p2p/'), {
      maxLength: 32
    }),
    http: fc.constantFrom('', 'nonsense', 'x'.repeat(600)),
    zone: fc.constantFrom('', 'x'.repeat(300))
  },
  { requiredKeys: [] }
)

test('the cluster keeps serving after forged and corrupted hellos', async () => {
  const roles = fc.constantFrom<'client' | 'node'>('client', 'node')
  const corruptions = fc.array(byteCorruption, { maxLength: 2 })
  await fuzz(
    scaled(8, 60),
    fc.property(roles, forgedHello, corruptions, (role, forgery, changes) => {
      const target = new FuzzTarget('fuzz')
      const own = role === 'client' ? { client: true, nodeId: '' } : {}
      target.connectPeer(role, (name) =>
        changes.reduce((bytes, change) => change(bytes), nodeHello(name, { ...own, ...forgery }))
      )
      target.run(3_000)
      target.expectServing()
    })
  )
})

test('the cluster keeps serving after a peer claims the id of another node', () => {
  const { clusterId } = view.map
  const target = new FuzzTarget('fuzz')
  const hello = (name: string): Uint8Array => nodeHello(name, { nodeId: 'node2', clusterId })
  target.connectPeer('node', hello)
  target.expectServing()
  expect(decodeHello(hello('x')).nodeId).toBe('node2')
})
