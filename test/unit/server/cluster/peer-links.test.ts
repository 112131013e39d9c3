import { expect, test } from 'vitest'
import { Mesh } from '../../../../src/server/cluster/peer-links.ts'
import { World } from '../../../../src/simulation/world.ts'
import type { DialFailure, Transport } from '../../../../src/transport/transport.ts'

// Goal: a node knows who answers at each seed, and dials a member that it lost often enough.

const OWN = '/ip4/203.0.113.1/tcp/7101'
const OTHER = '/ip4/203.0.113.2/tcp/7101'
const TICK_MS = 100

/** A mesh whose dials end at once as `failure` says. */
function meshOf(seeds: readonly string[], failure: DialFailure) {
  const dialled: { readonly address: string; readonly at: number }[] = []
  let now = 0
  const transport: Transport = {
    self: 'b',
    addresses: () => [`${OWN}/p2p/b`],
    start: () => {},
    dial: (address) => void dialled.push({ address, at: now }),
    send: () => false,
    fill: () => 0,
    close: () => {},
    stop: (done) => done()
  }
  const mesh = new Mesh(transport, {
    seeds,
    random: new World('mesh').random,
    onGone: () => {},
    isFit: () => true,
    provesSeeds: () => true
  })
  const run = (ms: number): void => {
    for (const end = now + ms; now < end; now += TICK_MS) {
      const before = dialled.length
      mesh.tick(now)
      for (const { address } of dialled.slice(before)) mesh.dialFailed(address, failure, now)
    }
  }
  return { mesh, dialled, run }
}

test('a seed that is an own address is this node, though a dial does not reach it', () => {
  const { mesh, run } = meshOf([OWN, OTHER], 'unreachable')
  run(1_000)
  expect(mesh.seeds).toEqual([
    { address: OWN, node: 'b' },
    { address: OTHER, node: undefined }
  ])
})

test.each(['a', 'c'])('the lost member %s is dialled at least once a second, for ever', (node) => {
  const { mesh, dialled, run } = meshOf([], 'refused')
  mesh.want({ node, addresses: [OTHER] })
  run(60_000)
  const gaps = dialled.map(({ at }, i) => at - (dialled[i - 1]?.at ?? 0))
  expect(Math.max(...gaps)).toBeLessThan(1_000)
  expect(dialled.length).toBeGreaterThan(60)
})
