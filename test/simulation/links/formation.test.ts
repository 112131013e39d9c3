import { expect, test } from 'vitest'
import { REMOTE_LISTEN_MS } from '../../../src/core/mesh/membership/formation.ts'
import { clusterOf, FormationFixture } from '../harness/formation-fixture.ts'
import { link } from './shapes.ts'

// Goal: a distant member stops a node that has lost its disk from forming a second cluster.

function withWipedNode() {
  const fixture = new FormationFixture('distant')
  const flags = { bootstrap: true, expect: 1, keepsFlags: true, listenMs: REMOTE_LISTEN_MS }
  const wiped = fixture.node('node1', flags)
  const member = fixture.node('node2')
  for (const node of fixture.nodes) node.boot()
  fixture.run(5_000)
  const oldName = wiped.name
  wiped.kill()
  wiped.replace()
  fixture.network.shape([oldName, wiped.name], [member.name], link(900, 10))
  const expectOneCluster = (): void => {
    fixture.run(5_000)
    expect([fixture.ended, wiped.server?.membership.map?.clusterId]).toEqual([
      [],
      clusterOf(member)
    ])
  }
  return { fixture, wiped, member, expectOneCluster }
}

test.each([0, 400, 800])('the member dials again in time, at an offset of %i ms', (ms) => {
  const { fixture, wiped, expectOneCluster } = withWipedNode()
  fixture.run(4_000 + ms)
  wiped.boot()
  expectOneCluster()
})

test('a handshake that begins just in time is awaited', () => {
  const { fixture, wiped, member, expectOneCluster } = withWipedNode()
  member.kill()
  wiped.boot()
  fixture.run(REMOTE_LISTEN_MS - 1_050)
  member.boot()
  expectOneCluster()
})
