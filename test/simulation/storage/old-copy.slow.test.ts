import { expect, test } from 'vitest'
import type { SimulatedNode } from '../../../src/testing/simulation/node.ts'
import { scaled } from '../../scale.ts'
import { fill, missingKeys, startCluster } from '../../support/simulation/cluster.ts'

// Goal: a member that has seen a node since its directory was copied refuses the copy. Method: the
// member loses power before keys are written, and is the only node that runs when the copy starts.

const KEYS = 10

function start(seed: string) {
  const cluster = startCluster(seed, 3, 0, { partitions: 1 })
  cluster.run(3_000)
  const leads = ({ server }: SimulatedNode): boolean =>
    [...(server?.nodeReplicas.replicas() ?? [])].some(({ isLeader }) => isLeader)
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
