import fc from 'fast-check'
import { beforeAll, expect, test } from 'vitest'
import type { ClusterView } from '../../src/protocol/cluster-map.ts'
import { decodeFrame, FRAME } from '../../src/protocol/frame.ts'
import { decodeHello, type Hello } from '../../src/protocol/handshake.ts'
import { decodeReply } from '../../src/protocol/request.ts'
import { scaled } from '../scale.ts'
import { fuzz } from './fuzz.ts'
import { forgedMap, forgedRequest, forgedStatus, viewsIn } from './lies.ts'
import { type RecordedFrame, type Recording, record } from './recorded.ts'
import { forgedRaftMessages, forgedSnapshotChunk, forgedSnapshot } from './replica-lies.ts'
import { clientHello, nodeHello, FuzzTarget, type RawPeer } from './siege.ts'
import { byteCorruption, corruptedFrame, edgeInteger } from './spoil.ts'

// Goal: whatever a client or another node says, in frames that are garbled, true ones in the wrong
// place, or well-made lies, no process ends, nothing is kept for ever, and every answer is one of
// the protocol. After a client, whoever it was, the cluster serves as before. Method: the machines
// of three nodes in simulated time, and strangers linked with one of them, who say things made of
// recorded traffic.

let recording: Recording
let view: ClusterView

beforeAll(() => {
  recording = record('siege')
  ;[view] = viewsIn(recording.peer) as [ClusterView]
})

/** Says all of `frames`, by as many links as it takes. */
function sendFrames(target: FuzzTarget, frames: readonly RecordedFrame[], link: () => RawPeer): RawPeer {
  let peer = link()
  for (const { bytes, channel } of frames) {
    if (!peer.isLinked) {
      // A mesh that dials back must have had its time.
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
    // Refuses codes that are none.
    if (kind === FRAME.reply) decodeReply(head, body)
  }
}

test('the client door: spoiled frames and impossible requests', async () => {
  const frame = fc.oneof(
    corruptedFrame([...recording.client, ...recording.replies]),
    forgedRequest(view.map.clusterId)
  )
  await fuzz(
    scaled(8, 40),
    fc.property(fc.array(frame, { minLength: 1, maxLength: 60, size: 'max' }), (frames) => {
      const target = new FuzzTarget('siege')
      const last = sendFrames(target, frames, () => target.connectPeer('client', clientHello))
      expectValidFrames(last)
      target.expectServing()
      expect(target.requestsInFlight()).toEqual([0, 0, 0])
    })
  )
})

test('the client door: what belongs to nodes is not for clients', async () => {
  await fuzz(
    scaled(8, 20),
    fc.property(corruptedFrame(recording.peer), (frame) => {
      const target = new FuzzTarget('siege')
      sendFrames(target, [frame], () => target.connectPeer('client', clientHello))
      target.expectServing()
    })
  )
})

test('the peer door: spoiled frames', async () => {
  const frame = corruptedFrame([...recording.peer, ...recording.client, ...recording.replies])
  await fuzz(
    scaled(8, 40),
    fc.property(fc.array(frame, { minLength: 1, maxLength: 80, size: 'max' }), (frames) => {
      const target = new FuzzTarget('siege')
      expectValidFrames(sendFrames(target, frames, () => target.connectPeer('node', nodeHello)))
      target.run(4_000)
      target.expectRunning()
    })
  )
})

test.each<[of: string, frames: number, lie: () => fc.Arbitrary<RecordedFrame>]>([
  ['logs', 60, () => forgedRaftMessages(view, 'node1', 'calm')],
  ['terms', 8, () => forgedRaftMessages(view, 'node1', 'bold')],
  ['pages', 20, () => forgedSnapshotChunk(view, 'node1')],
  ['whole states', 4, () => forgedSnapshot(view, 'node1')],
  ['maps', 8, () => forgedMap([view])],
  ['times and digests', 60, () => forgedStatus]
])('the peer door: lies about %s', async (_of, maxLength, forgery) => {
  await fuzz(
    scaled(8, 40),
    fc.property(fc.array(forgery(), { minLength: 1, maxLength, size: 'max' }), (frames) => {
      const target = new FuzzTarget('siege')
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

test('both doors: hellos', async () => {
  const roles = fc.constantFrom<'client' | 'node'>('client', 'node')
  const corruptions = fc.array(byteCorruption, { maxLength: 2 })
  await fuzz(
    scaled(12, 60),
    fc.property(roles, forgedHello, corruptions, (role, forgery, changes) => {
      const target = new FuzzTarget('siege')
      const own = role === 'client' ? { client: true, nodeId: '' } : {}
      target.connectPeer(role, (name) =>
        changes.reduce((bytes, change) => change(bytes), nodeHello(name, { ...own, ...forgery }))
      )
      target.run(3_000)
      target.expectServing()
    })
  )
})

test('a node names itself as its link does', () => {
  const { clusterId } = view.map
  const target = new FuzzTarget('siege')
  const hello = (name: string): Uint8Array => nodeHello(name, { nodeId: 'node2', clusterId })
  target.connectPeer('node', hello)
  target.expectServing()
  expect(decodeHello(hello('x')).nodeId).toBe('node2')
})
