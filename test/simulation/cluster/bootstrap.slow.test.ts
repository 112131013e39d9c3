import { expect, test } from 'vitest'
import { encodeNodeRecord, type NodeRecord } from '../../../src/base/protocol/cluster/map.ts'
import { CLIENT_HELLO, encodeHello } from '../../../src/base/protocol/links/handshake.ts'
import { SimulatedClient } from '../../../src/testing/simulation/client.ts'
import { SimulatedDisk } from '../../../src/testing/simulation/disk.ts'
import { addressOf, type SimulatedNode } from '../../../src/testing/simulation/node.ts'
import { SimulatedStore } from '../../../src/testing/simulation/state-store.ts'
import { clusterOf, FormationFixture, reasons } from '../harness/formation-fixture.ts'

// Goal: the expected nodes form exactly one cluster, which rejects nodes with an unregistered disk.

test('nodes that share only a seed find each other and form one cluster', () => {
  const fixture = new FormationFixture('forming')
  fixture.formCluster()
  expect(new Set(fixture.nodes.map(clusterOf)).size).toBe(1)
  expect(fixture.serves('node3', 'a')).toBe(true)
})

test('the bootstrapper waits for all the nodes it expects', () => {
  const fixture = new FormationFixture('waiting')
  const first = fixture.node('node1', { bootstrap: true })
  fixture.node('node2').boot()
  first.boot()
  fixture.run(30_000)
  expect(clusterOf(first)).toBe('')
  fixture.node('node3').boot()
  fixture.run(10_000)
  expect(fixture.nodes.map(reasons)).toEqual([[], [], []])
})

test('the seed may be a node that does not bootstrap', () => {
  const fixture = new FormationFixture('other seed')
  fixture.node('node1').boot()
  fixture.node('node2', { bootstrap: true }).boot()
  fixture.node('node3').boot()
  fixture.run(10_000)
  expect(fixture.nodes.map(reasons)).toEqual([[], [], []])
})

test('two bootstrapping nodes that connect both exit with an error', () => {
  const fixture = new FormationFixture('two bootstrappers')
  fixture.node('node1', { bootstrap: true }).boot()
  fixture.node('node2', { bootstrap: true }).boot()
  fixture.run(10_000)
  expect(fixture.ended.map(({ name }) => name).sort()).toEqual(['node1', 'node2'])
  for (const { message } of fixture.ended) expect(message).toContain('--bootstrap')
})

test('all nodes may restart in any order, with --bootstrap still given', () => {
  const fixture = new FormationFixture('restart')
  fixture.formCluster()
  const cluster = clusterOf(fixture.nodes[0] as SimulatedNode)
  expect(fixture.serves('node1', 'before')).toBe(true)
  for (const node of fixture.nodes) node.kill()
  for (const node of [...fixture.nodes].reverse()) {
    fixture.run(2_000)
    node.boot()
  }
  fixture.run(10_000)
  expect(fixture.nodes.map(reasons)).toEqual([[], [], []])
  expect(fixture.nodes.map(clusterOf)).toEqual([cluster, cluster, cluster])
  expect(fixture.serves('node2', 'after')).toBe(true)
})

test('another node joins through any seed and gets replicas', () => {
  const fixture = new FormationFixture('gateway')
  fixture.formCluster()
  const fourth = fixture.node('node4', { seeds: ['node2'] })
  fourth.boot()
  fixture.run(10_000)
  expect(reasons(fourth)).toEqual([])
  expect(clusterOf(fourth)).toBe(clusterOf(fixture.nodes[0] as SimulatedNode))
  expect([...(fourth.server?.nodeReplicas.replicas() ?? [])].length).toBeGreaterThan(0)
  for (const { server } of fixture.nodes) {
    expect(server?.membership.map?.nodes.map(({ id }) => id)).toContain('node4')
  }
})

test('a wiped node is rejected under its old id', () => {
  const fixture = new FormationFixture('wiped')
  fixture.formCluster()
  const wiped = fixture.nodes[2] as SimulatedNode
  wiped.kill()
  fixture.run(1_000)
  const disk = new SimulatedDisk(fixture.sim, 'another disk')
  const store = new SimulatedStore(fixture.sim, 'another disk')
  Object.assign(wiped, { disk, store })
  wiped.boot()
  fixture.run(20_000)
  expect(clusterOf(wiped)).not.toBe(clusterOf(fixture.nodes[0] as SimulatedNode))
  expect(wiped.server === undefined || reasons(wiped).length > 0).toBe(true)
  expect(fixture.serves('node1', 'still')).toBe(true)
})

test('a node of another cluster is rejected', () => {
  const fixture = new FormationFixture('other cluster')
  fixture.formCluster()
  const alone = fixture.node('node9', { bootstrap: true, expect: 1, seeds: [] })
  alone.boot()
  fixture.run(5_000)
  expect(reasons(alone)).toEqual([])
  alone.kill()
  const { disk, store } = alone
  const back = fixture.node('node9', { seeds: ['node1'] })
  Object.assign(back, { disk, store })
  back.boot()
  fixture.run(10_000)
  const known = fixture.nodes[0]?.server?.membership.map?.nodes.map(({ id }) => id)
  expect(known).toEqual(['node1', 'node2', 'node3'])
})

test('a cluster of one serves and keeps its data', () => {
  const fixture = new FormationFixture('one')
  const only = fixture.node('node1', { bootstrap: true, expect: 1, seeds: [] })
  only.boot()
  fixture.run(5_000)
  expect(reasons(only)).toEqual([])
  expect(fixture.serves('node1', 'x')).toBe(true)
  only.kill()
  only.boot()
  fixture.run(5_000)
  expect(reasons(only)).toEqual([])
})

class Killed extends Error {}

/** Throws Killed after `node` next writes `file`. */
function killAfter(node: SimulatedNode, file: string): void {
  const replace = node.disk.replace.bind(node.disk)
  let armed = true
  node.disk.replace = (name, bytes) => {
    replace(name, bytes)
    if (!armed || name !== file) return
    armed = false
    throw new Killed(`after ${file}`)
  }
}

/** Runs until Killed is thrown and kills the victim. Returns false on a timeout. */
function runToKill(fixture: FormationFixture, victim: SimulatedNode): boolean {
  try {
    fixture.run(10_000)
    return false
  } catch (error) {
    if (!(error instanceof Killed)) throw error
    victim.kill()
    return true
  }
}

const steps = ['founding-map', 'cluster-map', 'identity.json']
test.each(['node1', 'node2'].flatMap((name) => steps.map((file) => [name, file] as const)))(
  'killing %s right after it wrote %s only delays the bootstrap',
  (name, file) => {
    const fixture = new FormationFixture(`kill ${name} ${file}`)
    fixture.node('node1', { bootstrap: true })
    fixture.node('node2')
    fixture.node('node3')
    const victim = fixture.nodes.find((node) => node.name === name) as SimulatedNode
    for (const node of fixture.nodes) if (node !== victim) node.boot()
    // Skip the identity written at startup. The relevant write comes with the map.
    if (file === 'identity.json') victim.boot()
    killAfter(victim, file)
    if (file !== 'identity.json') victim.boot()
    expect(runToKill(fixture, victim)).toBe(true)
    fixture.run(5_000)
    victim.boot()
    fixture.run(30_000)
    expect(fixture.nodes.map(reasons)).toEqual([[], [], []])
    expect(fixture.serves('node3', 'formed')).toBe(true)
  }
)

test('a node with an invalid hello is rejected', () => {
  const fixture = new FormationFixture('odd hello')
  const first = fixture.node('node1', { bootstrap: true, expect: 2 })
  first.boot()
  const odd = fixture.sim.spawn('odd')
  const transport = fixture.network.endpoint(odd, 'odd', 'node', '')
  const closeReasons: string[] = []
  transport.start({
    hello: () =>
      encodeHello({
        ...CLIENT_HELLO,
        client: false,
        nodeId: 'odd',
        storeId: '',
        addresses: ['x'.repeat(600)]
      }),
    up: () => {},
    frame: () => {},
    down: (_, reason) => closeReasons.push(reason),
    dialFailed: () => {}
  })
  transport.dial(addressOf('node1'))
  fixture.run(5_000)
  expect(closeReasons).toHaveLength(1)
  expect(clusterOf(first)).toBe('')
  expect(fixture.ended).toEqual([])
})

test('a client cannot register a node', () => {
  const fixture = new FormationFixture('client registers')
  fixture.formCluster()
  const client = new SimulatedClient(fixture.sim, fixture.network, 'client', {
    seeds: [addressOf('node1')]
  })
  const record = fixture.nodes[1]?.server?.membership.record
  const node = encodeNodeRecord({ ...(record as NodeRecord), addresses: ['/sim/elsewhere'] })
  let result = ''
  const operation = { type: 'register-node', node } as const
  client.call({ kind: 'mutate', group: 0, operation }, 4_000, (outcome) => {
    result = outcome.ok ? 'ok' : `${outcome.failure.code} ${outcome.failure.outcome}`
  })
  fixture.run(10_000)
  expect(result).toBe('forbidden not_applied')
  expect(fixture.nodes[0]?.server?.membership.map?.epoch).toBe(1)
})
