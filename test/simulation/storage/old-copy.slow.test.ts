import { expect, test } from 'vitest'
import type { SimulatedNode } from '../../../src/testing/simulation/node.ts'
import { scaled } from '../../scale.ts'
import { fill, missingKeys, requestChange, startCluster } from '../../support/simulation/cluster.ts'

// Goal: a member that has seen a node since its directory was copied refuses the copy. Method: the
// member loses power before keys are written, and is the only node that runs when the copy starts.

const KEYS = 10

const leads = ({ server }: SimulatedNode): boolean =>
  [...(server?.nodeReplicas.replicas() ?? [])].some(({ isLeader }) => isLeader)

function start(seed: string) {
  const cluster = startCluster(seed, 3, 0, { partitions: 1 })
  cluster.run(3_000)
  // A restart of a node that leads nothing causes no writes.
  const victim = cluster.nodes.find((node) => !leads(node)) as SimulatedNode
  const [witness, other] = cluster.nodes.filter((node) => node !== victim) as [
    SimulatedNode,
    SimulatedNode
  ]
  const copy = () => ({ disk: victim.disk.image(), store: victim.store.image() })
  const restore = ({ disk, store }: ReturnType<typeof copy>): void => {
    witness.kill()
    fill(cluster, KEYS)
    victim.kill()
    other.kill()
    victim.disk.restore(disk)
    victim.store.restore(store)
    victim.markDiskLost('old image')
  }
  const expectRefused = (): void => {
    witness.boot()
    victim.boot()
    cluster.run(3_000)
    expect(victim.server).toBeUndefined()
    expect(victim.fault?.message).toMatch(/its data directory is an older copy/)
    victim.boot()
    expect(victim.server, 'a refused node stays down').toBeUndefined()
    other.boot()
    expect(missingKeys(cluster, KEYS)).toEqual([])
  }
  return { cluster, victim, witness, other, copy, restore, expectRefused }
}

test.each([0, 3])('one hello reveals the copy of a stopped node, after %i boots', (boots) => {
  const { cluster, victim, witness, copy, restore, expectRefused } = start('stopped')
  victim.kill(false)
  const image = copy()
  cluster.run(500)
  victim.boot()
  const hasSeen = (): boolean =>
    witness.server?.membership.hello(victim.name) !== undefined &&
    !witness.server.bootChecks.isPending(victim.name)
  expect(cluster.runTo(3_000, hasSeen)).toBe(true)
  restore(image)
  for (let i = 0; i < boots; i++) {
    victim.boot()
    cluster.run(2_000)
    victim.kill()
  }
  expectRefused()
})

/**
 * Only `other` has seen the victim since the copy. All nodes are down, and those two have no link.
 */
function restoreUnseen() {
  const { cluster, victim, witness: blind, other, copy, restore } = start('unseen')
  blind.kill()
  const image = copy()
  cluster.run(4_000)
  restore(image)
  cluster.network.partition([victim.name], [other.name])
  return { cluster, victim, blind, other }
}

test('a member that has not seen the node waits for the reply of one that has', () => {
  const { cluster, victim, blind, other } = restoreUnseen()
  blind.boot()
  other.boot()
  expect(cluster.runTo(900, () => blind.server?.detector.isReachable(other.name) === true)).toBe(
    true
  )
  cluster.network.clog(blind.name, other.name, 3_000)
  victim.boot()
  cluster.run(4_000)
  expect(victim.fault?.message).toMatch(/its data directory is an older copy/)
  expect(missingKeys(cluster, KEYS)).toEqual([])
})

test('a member refuses the copy through a relay that has accepted it', () => {
  const { cluster, victim, blind, other } = restoreUnseen()
  blind.boot()
  victim.boot()
  const isAccepted = (): boolean =>
    blind.server?.detector.isReachable(victim.name) === true &&
    !blind.server.bootChecks.isPending(victim.name)
  expect(cluster.runTo(3_000, isAccepted)).toBe(true)
  // Without its vote, the copy cannot cause an election meanwhile.
  blind.disk.hangSyncs()
  other.boot()
  cluster.run(1_500)
  expect(victim.fault?.message).toMatch(`node ${other.name} refuses this node`)
})

test('a node on copied files helps to elect no leader while its only witness is down', () => {
  const { cluster, victim, blind, other } = restoreUnseen()
  victim.hasCopiedFiles = true
  blind.boot()
  // A restart does not end the wait.
  for (let boots = 0; boots < 2; boots++) {
    victim.kill()
    victim.boot()
    expect(cluster.runTo(15_000, () => leads(victim) || leads(blind))).toBe(false)
  }
  expect(victim.server?.notReadyReasons).toContain(
    `the data directory is a copy, and waits for the members ${other.name}`
  )
  other.boot()
  cluster.run(4_000)
  expect(victim.fault?.message).toMatch(/its data directory is an older copy/)
  expect(missingKeys(cluster, KEYS)).toEqual([])
})

function move(node: SimulatedNode): void {
  node.kill(false)
  node.hasCopiedFiles = true
}

test('the only replica of a partition does not lead on copied files until it is accepted', () => {
  const cluster = startCluster('only replica', 3, 0, { partitions: 8, replicas: 1 })
  fill(cluster, KEYS)
  const [, moved, down] = cluster.nodes as [SimulatedNode, SimulatedNode, SimulatedNode]
  expect(leads(moved)).toBe(true)
  down.kill()
  move(moved)
  moved.boot()
  expect(cluster.runTo(15_000, () => leads(moved))).toBe(false)
  down.boot()
  expect(missingKeys(cluster, KEYS)).toEqual([])
})

test.each([1, 3, 10])('%i nodes that were all moved serve, and later wait for nobody', (size) => {
  const cluster = startCluster('all moved', size, 0, { partitions: 1 })
  fill(cluster, KEYS)
  for (const node of cluster.nodes) move(node)
  for (const node of cluster.nodes) node.boot()
  expect(missingKeys(cluster, KEYS)).toEqual([])
  cluster.run(1_000)
  expect(cluster.nodes.filter(({ hasCopiedFiles }) => hasCopiedFiles)).toEqual([])
})

test('a moved node is accepted through a relay', () => {
  const { cluster, victim, other } = start('relayed')
  move(victim)
  cluster.network.partition([victim.name], [other.name])
  victim.boot()
  expect(cluster.runTo(5_000, () => !victim.hasCopiedFiles)).toBe(true)
})

test('a moved node waits for a lost member until that is removed', () => {
  const cluster = startCluster('removed', 6, 0, { partitions: 1, replicas: 5 })
  cluster.run(3_000)
  const [moved, lost] = cluster.nodes.slice(-2) as [SimulatedNode, SimulatedNode]
  lost.kill()
  move(moved)
  moved.boot()
  expect(cluster.runTo(10_000, () => !moved.hasCopiedFiles)).toBe(false)
  expect(requestChange(cluster, { type: 'remove', node: lost.name })).toBe('')
  expect(cluster.runTo(60_000, () => !moved.hasCopiedFiles)).toBe(true)
})

const PHASES_MS = scaled([0], [0, 350, 700])

test.each(PHASES_MS)('two idle seconds reveal the copy of a running node (%i)', (phaseMs) => {
  const { cluster, victim, copy, restore, expectRefused } = start('running')
  // Wait until the writes that follow the cluster's formation have ended.
  cluster.run(15_000 + phaseMs)
  const image = copy()
  cluster.run(2_000)
  restore(image)
  // Alone, the copy writes more log records than the witness has seen.
  victim.boot()
  cluster.run(10_000)
  victim.kill()
  expectRefused()
})

test('a member syncs the boot of a peer in the background, before it counts that peer', () => {
  const { cluster, victim, witness } = start('background')
  victim.kill()
  witness.disk.syncDelayMs = 300
  victim.boot()
  expect(
    cluster.runTo(3_000, () => witness.server?.bootChecks.isPending(victim.name) === true)
  ).toBe(true)
  expect(witness.process?.paused).toBe(false)
  const isCounted = (): boolean => witness.server?.bootChecks.isPending(victim.name) === false
  expect(cluster.runTo(250, isCounted)).toBe(false)
  expect(cluster.runTo(1_000, isCounted)).toBe(true)
})
