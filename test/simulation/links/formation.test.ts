import { expect, test } from 'vitest'
import { REMOTE_LISTEN_MS } from '../../../src/core/server/cluster/formation.ts'
import { clusterOf, FormationFixture } from '../harness/formation-fixture.ts'
import { link } from './shapes.ts'

test.each([0, 400, 800])('distant members stop a wiped node from bootstrapping, +%i ms', (ms) => {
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
  fixture.run(4_000 + ms)
  wiped.boot()
  fixture.run(5_000)
  expect([fixture.ended, wiped.server?.membership.map?.clusterId]).toEqual([[], clusterOf(member)])
})
