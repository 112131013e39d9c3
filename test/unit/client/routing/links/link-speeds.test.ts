import { expect, test } from 'vitest'
import { LinkSpeeds } from '../../../../../src/client/routing/links/link-speeds.ts'

test('a link may be silent for as long as its handshake took', () => {
  const speeds = new LinkSpeeds()
  speeds.onDial('a', 0)
  speeds.onDial('b', 0)
  speeds.onLinkUp('near', 'a', 20)
  speeds.onLinkUp('far', 'b', 9_000)
  expect(['near', 'far'].map((node) => speeds.silenceMsMax(node, 9_000))).toEqual([3_000, 9_000])
  expect(speeds.roundTripMs).toBe(20)
  speeds.onLinkDown('near')
  expect(speeds.roundTripMs).toBe(9_000)
})

test('a dial that the transport ignored does not count towards a later handshake', () => {
  const speeds = new LinkSpeeds()
  speeds.onDial('a/p2p/node', 0)
  speeds.onLinkDown('node')
  speeds.onDial('a/p2p/node', 100_000)
  speeds.onLinkUp('node', 'a/p2p/node', 100_020)
  expect(speeds.roundTripMs).toBe(20)
})

test('the limit doubles with each closure, and returns after a quiet minute', () => {
  const speeds = new LinkSpeeds()
  speeds.onSilent('node', 3_000)
  expect(speeds.silenceMsMax('node', 4_000)).toBe(6_000)
  speeds.onSilent('node', 10_000)
  expect(speeds.silenceMsMax('node', 81_000)).toBe(12_000)
  expect(speeds.silenceMsMax('node', 82_000)).toBe(3_000)
})
