import { expect, test } from 'vitest'
import { utf8 } from '../../../src/base/protocol/bytes.ts'
import { decodeCommand, encodeCommand } from '../../../src/base/protocol/commands/command.ts'
import { decodeBody, encodeBody } from '../../../src/core/state/log/log-entry.ts'
import { Simulator } from '../../../src/testing/simulation/simulator.ts'
import { SimulatedCluster } from '../../support/simulation/simulated-cluster.ts'

// Goal: a replica with a diverged state stops serving and is rebuilt while the others continue.
// Method: make one state machine apply different values.

const key = utf8('key')

function startCluster(seed: string): SimulatedCluster {
  const cluster = new SimulatedCluster(new Simulator(seed), {
    nodes: 3,
    replicas: 3,
    partitions: 1,
    clients: 1,
    limits: {}
  })
  cluster.boot()
  expect(cluster.runTo(20_000, () => cluster.isHealthy)).toBe(true)
  return cluster
}

function read(cluster: SimulatedCluster): string | undefined {
  let value: Uint8Array | undefined
  let done = false
  cluster.clients[0]?.call({ kind: 'get', key, consistency: 'strong' }, 4_000, (outcome) => {
    done = true
    if (outcome.ok && outcome.kind === 'get') value = outcome.record?.value
  })
  cluster.runTo(10_000, () => done)
  cluster.run(100)
  return value === undefined ? undefined : Buffer.from(value).toString()
}

function put(cluster: SimulatedCluster, value: string): boolean {
  let written = false
  const operation = { type: 'put', key, value: utf8(value) } as const
  cluster.clients[0]?.call({ kind: 'mutate', operation }, 4_000, (outcome) => {
    written = outcome.ok && outcome.kind === 'mutate' && outcome.result.type === 'written'
  })
  cluster.runTo(10_000, () => written)
  return written
}

/** Simulates non-deterministic apply: the replica stores `value` for every put. */
function corrupt(cluster: SimulatedCluster, at: number, value: string): void {
  const node = cluster.nodes[at]
  const states = node?.server?.nodeReplicas.logOf(1)?.states
  if (node === undefined || states === undefined) throw new Error('the node has no replica')
  cluster.invariants.markCorrupted(node.name)
  const apply = states.apply.bind(states)
  states.apply = (entry, findLog) => {
    if (entry.kind !== 'command') return apply(entry, findLog)
    const { time, commands } = decodeBody(entry.data)
    const changed = commands.map((one) => withValue(one, value))
    return apply({ ...entry, data: encodeBody(time, changed) }, findLog)
  }
}

function withValue(bytes: Uint8Array, value: string): Uint8Array {
  const command = decodeCommand(bytes)
  const { operation } = command
  if (operation.type !== 'put') return bytes
  return encodeCommand({ ...command, operation: { ...operation, value: utf8(value) } })
}

const damaged = (cluster: SimulatedCluster): (string | undefined)[] =>
  cluster.nodes.map(({ server }) => server?.nodeReplicas.get(1)?.damage)

test('equal replicas are not marked as damaged', () => {
  const cluster = startCluster('same')
  expect(put(cluster, 'a')).toBe(true)
  cluster.run(30_000)
  expect(damaged(cluster)).toEqual([undefined, undefined, undefined])
})

test('a diverged replica stops and is rebuilt while the others serve', () => {
  const cluster = startCluster('one differs')
  expect(put(cluster, 'a')).toBe(true)
  corrupt(cluster, 1, 'rot')
  expect(put(cluster, 'b')).toBe(true)
  expect(cluster.runTo(40_000, () => damaged(cluster)[1] !== undefined)).toBe(true)
  const [first, second, third] = damaged(cluster)
  expect([first, third]).toEqual([undefined, undefined])
  expect(second).toContain('a majority')
  const server = cluster.nodes[1]?.server
  // The node serves its other partitions and forwards requests for this one.
  expect(server?.notReadyReasons).toEqual([])
  expect(server?.nodeReplicas.get(1)?.isLeader).toBe(false)
  expect(put(cluster, 'c')).toBe(true)
  const isRebuilt = (): boolean => server?.nodeReplicas.get(1)?.tryRead() !== undefined
  expect(cluster.runTo(40_000, isRebuilt)).toBe(true)
})

test('a damaged preferred leader never leads again, even after a restart', () => {
  const cluster = startCluster('preferred differs')
  cluster.run(10_000)
  const at = cluster.nodes.findIndex(({ server }) => server?.nodeReplicas.get(1)?.isLeader)
  const node = cluster.nodes[at]
  const corrupted = node?.server?.nodeReplicas.logOf(1)
  expect(node?.name).toBe(corrupted?.locations.placement.members[0]?.node)
  expect(put(cluster, 'a')).toBe(true)
  corrupt(cluster, at, 'rot')
  expect(put(cluster, 'b')).toBe(true)
  expect(cluster.runTo(30_000, () => node?.server?.nodeReplicas.get(1)?.damage !== undefined)).toBe(
    true
  )
  node?.kill()
  cluster.run(1_000)
  node?.boot()
  expect(put(cluster, 'c')).toBe(true)
  const until = cluster.sim.now + 30_000
  while (cluster.sim.now < until) {
    expect(read(cluster)).toBe('c')
    const replica = node?.server?.nodeReplicas.get(1)
    const hasSnapshot = (node?.server?.services.incoming.counts.received ?? 0) > 0
    if (!hasSnapshot) expect(replica?.isLeader).toBe(false)
  }
  // The rebuilt replica may lead.
  expect(node?.server?.nodeReplicas.get(1)?.isLeader).toBe(true)
})

test('no replica serves when no digest has a majority', () => {
  const cluster = startCluster('all differ')
  expect(put(cluster, 'a')).toBe(true)
  corrupt(cluster, 1, 'rot')
  corrupt(cluster, 2, 'other rot')
  expect(put(cluster, 'b')).toBe(true)
  cluster.run(40_000)
  for (const reason of damaged(cluster)) expect(reason).toBeDefined()
  expect(put(cluster, 'c')).toBe(false)
})
