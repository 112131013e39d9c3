import { expect, test } from 'vitest'
import type { DialFailure, Link, Transport } from '../../../../../src/base/transport/transport.ts'
import { PeerLinks } from '../../../../../src/core/mesh/links/seed-and-member-links.ts'
import { Simulator } from '../../../../../src/testing/simulation/simulator.ts'

// Goal: a node identifies its seeds and dials a missing member often enough.

const OWN = '/ip4/203.0.113.1/tcp/7101'
const OTHER = '/ip4/203.0.113.2/tcp/7101'
/** Dials to this address never complete. */
const SILENT = '/ip4/203.0.113.3/tcp/7101'
const TICK_MS = 100

/** Other dials fail immediately with `failure`. */
function createPeerLinks(seeds: readonly string[], failure: DialFailure) {
  const dials: { readonly address: string; readonly at: number }[] = []
  const exited: string[] = []
  let now = 0
  const transport: Transport = {
    self: 'b',
    addresses: () => [`${OWN}/p2p/b`],
    start: () => {},
    dial: (address) => void dials.push({ address, at: now }),
    send: () => false,
    fill: () => 0,
    queuedBytes: () => 0,
    close: () => {},
    stop: (done) => done()
  }
  const peerLinks = new PeerLinks(transport, {
    seeds,
    random: new Simulator('mesh').random,
    onProcessExit: (peer) => void exited.push(peer),
    isEligible: () => true,
    verifiesSeeds: () => true
  })
  const run = (ms: number): void => {
    for (const end = now + ms; now < end; now += TICK_MS) {
      const before = dials.length
      peerLinks.tick(now)
      for (const { address } of dials.slice(before)) {
        if (address !== SILENT) peerLinks.onDialFailed(address, failure, now)
      }
    }
  }
  return { peerLinks, dials, exited, run }
}

test('recognizes its own address as a seed even if the dial fails', () => {
  const { peerLinks, run } = createPeerLinks([OWN, OTHER], 'unreachable')
  run(1_000)
  expect(peerLinks.seeds).toEqual([
    { address: OWN, node: 'b' },
    { address: OTHER, node: undefined }
  ])
})

test.each(['a', 'c'])('dials missing member %s at least once a second', (node) => {
  const { peerLinks, dials, run } = createPeerLinks([], 'refused')
  peerLinks.addTarget({ node, addresses: [OTHER] })
  run(60_000)
  const gaps = dials.map(({ at }, i) => at - (dials[i - 1]?.at ?? 0))
  expect(Math.max(...gaps)).toBeLessThan(1_000)
  expect(dials.length).toBeGreaterThan(60)
})

test('a silent address does not delay dials to the other addresses', () => {
  const { peerLinks, dials, run } = createPeerLinks([], 'refused')
  peerLinks.addTarget({ node: 'a', addresses: [SILENT, OTHER] })
  run(60_000)
  const times = dials.filter(({ address }) => address === OTHER).map(({ at }) => at)
  const gaps = [...times, 60_000].map((at, i) => at - (times[i - 1] ?? 0))
  expect(Math.max(...gaps)).toBeLessThan(1_000)
})

/** The link to member `a` has just closed, and the redial is in progress. */
function afterLinkClosed() {
  const created = createPeerLinks([], 'refused')
  const { peerLinks } = created
  peerLinks.addTarget({ node: 'a', addresses: [OTHER] })
  peerLinks.onLinkUp({ peer: 'a', role: 'node', address: OTHER } as Link)
  peerLinks.markAccepted('a')
  peerLinks.onLinkDown('a', 0)
  return created
}

test('notices an exit without a back-off if the exiting process resets the redial', () => {
  const { peerLinks, dials, exited } = afterLinkClosed()
  peerLinks.onDialFailed(OTHER, 'unreachable', 0)
  expect(dials).toHaveLength(2)
  expect(exited).toEqual([])
  peerLinks.onDialFailed(OTHER, 'refused', 0)
  expect(exited).toEqual(['a'])
})

test('backs off if the repeated redial breaks too', () => {
  const { peerLinks, dials, exited } = afterLinkClosed()
  peerLinks.onDialFailed(OTHER, 'unreachable', 0)
  peerLinks.onDialFailed(OTHER, 'unreachable', 0)
  expect(dials).toHaveLength(2)
  expect(exited).toEqual([])
})
