import { expect, test } from 'vitest'
import {
  type ClusterMap,
  encodeNodeRecord,
  type NodeRecord
} from '../../../../../src/base/protocol/cluster/map.ts'
import { parseRejection } from '../../../../../src/client/operations/cluster/cluster-admin.ts'
import { StateMachine } from '../../../../../src/core/state/state-machine.ts'
import { SETTINGS } from '../../../../support/state/cluster-maps.ts'
import { Runner } from '../../../../support/state/fixture.ts'

const store = (digit: string): string => digit.repeat(32)

function node(id: string, more: Partial<NodeRecord> = {}): NodeRecord {
  const addresses = [`/ip4/127.0.0.1/tcp/${id.length}`]
  return { id, storeId: store(id), addresses, http: '', zone: '', state: 'up', ...more }
}

const MAP: ClusterMap = {
  clusterId: store('c'),
  epoch: 1,
  clusterVersion: 1,
  settings: SETTINGS,
  nodes: [node('b'), node('d')],
  placements: [{ group: 0, members: [{ replica: 1, node: 'b', voter: true }] }],
  firstReplicas: 0,
  nextReplica: 2
}

function formed(map = MAP): Runner {
  const fixture = new Runner(0)
  fixture.machine.begin({ index: 1, term: 1 }, Uint8Array.of(1, 2, 3))
  fixture.machine.seedClusterMap(map)
  return fixture
}

const register = (fixture: Runner, record: NodeRecord) =>
  fixture.run({ type: 'register-node', node: encodeNodeRecord(record) })

const done = { type: 'result', result: { type: 'done' } }
const refused = (reason: RegExp) => ({
  type: 'result',
  result: { type: 'refused', reason: expect.stringMatching(reason) }
})

test('a new node is inserted in id order', () => {
  const fixture = formed()
  expect(register(fixture, node('c', { state: 'joining' }))).toEqual(done)
  expect(fixture.machine.clusterMap()).toEqual({
    ...MAP,
    epoch: 2,
    nodes: [node('b'), node('c', { state: 'joining' }), node('d')]
  })
})

test('registering an unchanged node keeps the same map object', () => {
  const fixture = formed()
  const before = fixture.machine.clusterMap()
  expect(register(fixture, node('b'))).toEqual(done)
  expect(fixture.machine.clusterMap()).toBe(before)
  expect(fixture.machine.counter).toBe(1)
})

test('a known node can change its addresses but cannot end its drain', () => {
  const fixture = formed({ ...MAP, nodes: [node('b', { state: 'draining' }), node('d')] })
  register(
    fixture,
    node('d', { addresses: ['/x', '/y'], http: 'h:1', zone: 'z', state: 'joining' })
  )
  register(fixture, node('b', { zone: 'z' }))
  expect(fixture.machine.clusterMap()?.nodes).toEqual([
    node('b', { state: 'draining', zone: 'z' }),
    node('d', { addresses: ['/x', '/y'], http: 'h:1', zone: 'z' })
  ])
  expect(fixture.machine.clusterMap()?.epoch).toBe(3)
  register(fixture, node('e', { state: 'joining' }))
  register(fixture, node('e'))
  expect(fixture.machine.clusterMap()?.nodes[2]?.state).toBe('up')
})

test('a node id and its store id cannot be registered separately', () => {
  const fixture = formed({ ...MAP, nodes: [node('b'), node('d', { state: 'removed' })] })
  const before = fixture.machine.clusterMap()
  expect(register(fixture, node('b', { storeId: store('9') }))).toEqual(
    refused(/^store_mismatch: /)
  )
  expect(register(fixture, node('f', { storeId: store('b') }))).toEqual(
    refused(/^store_duplicate: /)
  )
  expect(register(fixture, node('d'))).toEqual(refused(/^node_removed: /))
  expect(register(fixture, node('f', { state: 'draining' }))).toEqual(refused(/^bad_node_record: /))
  const strange = fixture.run({ type: 'register-node', node: Uint8Array.of(7) })
  expect(strange).toEqual(refused(/^bad_node_record: /))
  expect(fixture.machine.clusterMap()).toBe(before)
})

test('operations sent to the wrong kind of group are refused', () => {
  const fixture = formed()
  for (const answer of [fixture.put('a', '1'), fixture.delete('a'), fixture.increment('a', 1)]) {
    expect(answer).toEqual(refused(/^wrong_group: /))
  }
  expect(fixture.run({ type: 'tick' })).toEqual(done)
  const partition = new Runner(1)
  expect(register(partition, node('a'))).toEqual(refused(/^wrong_group: /))
  expect(partition.machine.clusterMap()).toBeUndefined()
  expect(() => partition.machine.seedClusterMap(MAP)).toThrow(/only the system group/)
})

test('map, configuration and applied index survive a restart', () => {
  const fixture = formed()
  register(fixture, node('c'))
  fixture.machine.setConfiguration(Uint8Array.of(9), 3)
  fixture.machine.skip(3, 2)
  fixture.machine.prepareFlush()
  const again = new StateMachine({ group: 0, table: fixture.table }, fixture.table.saved())
  expect(again.clusterMap()).toEqual(fixture.machine.clusterMap())
  expect(again.applied).toEqual({ index: 3, term: 2 })
  expect([again.configuration, again.configurationIndex]).toEqual([Uint8Array.of(9), 3])
  expect([again.counter, again.time]).toEqual([fixture.machine.counter, fixture.machine.time])
  expect(again.digest()).toBe(fixture.machine.digest())
})

test('the digest depends on the bootstrap map, which is set only once', () => {
  expect(formed().machine.digest()).toBe(formed().machine.digest())
  expect(formed({ ...MAP, epoch: 2 }).machine.digest()).not.toBe(formed().machine.digest())
  const fixture = formed()
  expect(() => fixture.machine.seedClusterMap(MAP)).toThrow(/only on an empty state/)
  register(fixture, node('b'))
  expect(() => fixture.machine.begin({ index: 5, term: 1 }, Uint8Array.of())).toThrow(
    /already initialized/
  )
})

test('a rejection is stored with its released text and reworded for the operator', () => {
  const fixture = formed({ ...MAP, settings: { ...SETTINGS, replicas: 2 } })
  const reason =
    'too_few_nodes: without node b there are 1 to keep 2 replicas; ' +
    'add a node first, or ask for fewer replicas'
  const applied = fixture.run({ type: 'change-cluster', change: { type: 'remove', node: 'b' } })
  expect(applied).toEqual({ type: 'result', result: { type: 'refused', reason } })
  expect(parseRejection(reason).message).toContain(
    'nodes (1) would be below the number of replicas (2)'
  )
})
