import { expect, test } from 'vitest'
import { concatBytes } from '../../../../src/base/protocol/bytes.ts'
import { encodeFrame, FRAME } from '../../../../src/base/protocol/links/frame.ts'
import { encodeRequest } from '../../../../src/base/protocol/links/request.ts'
import { NetworkFixture, numbers, send } from './network-fixture.ts'

test('a reset midway delivers a prefix of the frames in flight', () => {
  const counts = new Set<number>()
  for (let seed = 0; seed < 40; seed++) {
    const net = new NetworkFixture(`midway ${seed}`)
    const [a, b] = [net.peer('a'), net.peer('b')]
    net.link(a, b)
    for (let i = 0; i < 4; i++) send(a, b, i)
    net.network.reset('a', 'b', true)
    net.run(1_000)
    counts.add(b.recorder.frames.length)
    expect(numbers(b)).toEqual([0, 1, 2, 3].slice(0, b.recorder.frames.length))
    expect([a.recorder.downs.length, b.recorder.downs.length]).toEqual([1, 1])
  }
  expect([...counts].sort()).toEqual([0, 1, 2, 3, 4])
})

test('the last frames of a process may arrive after its restart', () => {
  let late = 0
  for (let seed = 0; seed < 60; seed++) {
    const net = new NetworkFixture(`late ${seed}`)
    const [a, b] = [net.peer('a'), net.peer('b')]
    net.link(a, b)
    send(a, b, 1)
    net.kill(a)
    net.restart(a)
    net.run(20)
    const isUnaware = b.recorder.frames.length + b.recorder.downs.length === 0
    net.run(4_000)
    if (isUnaware) late += b.recorder.frames.length
    expect(b.recorder.links.size).toBe(0)
  }
  expect(late).toBeGreaterThan(5)
})

test('a slow link delays one direction until it is restored', () => {
  const net = new NetworkFixture('slow link')
  const [a, b] = [net.peer('a'), net.peer('b')]
  net.link(a, b)
  const restore = net.network.slow('a', 'b', 1_000)
  send(a, b, 1)
  send(b, a, 2)
  net.run(20)
  expect([b.recorder.frames.length, a.recorder.frames.length]).toEqual([0, 1])
  net.run(1_000)
  restore()
  send(a, b, 3)
  net.run(20)
  expect(numbers(b)).toEqual([1, 3])
})

test('Raft frames are replayed across restarts, but reads are not', () => {
  const net = new NetworkFixture('ghosts')
  net.network.knobs.replay = 1
  const [a, b] = [net.peer('a'), net.peer('b')]
  net.link(a, b)
  const raft = concatBytes(encodeFrame([FRAME.raft, 1]))
  const read = {
    id: 1,
    kind: 'get',
    clusterId: 'a'.repeat(32),
    group: 1,
    epoch: 1,
    timeoutMs: 1_000,
    consistency: 'strong',
    minApplied: 0,
    principal: '',
    trace: '',
    body: Uint8Array.of(1)
  } as const
  a.recorder.transport.send('b', [raft])
  a.recorder.transport.send('b', encodeRequest(read))
  net.run(100)
  expect(b.recorder.frames).toHaveLength(2)
  for (const peer of [a, b]) {
    net.kill(peer)
    net.restart(peer)
  }
  net.run(10)
  net.link(a, b)
  net.run(30_000)
  expect(b.recorder.frames.map((received) => received.frame)).toEqual([raft])
})

test('Raft frames are not replayed after the faults end', () => {
  const net = new NetworkFixture('laid ghosts')
  net.network.knobs.replay = 1
  const [a, b] = [net.peer('a'), net.peer('b')]
  net.link(a, b)
  a.recorder.transport.send('b', [concatBytes(encodeFrame([FRAME.raft, 1]))])
  net.run(100)
  net.network.knobs.replay = 0
  net.run(30_000)
  expect(b.recorder.frames).toHaveLength(1)
})
