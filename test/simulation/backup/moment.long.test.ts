import { expect, test } from 'vitest'
import { scaled } from '../../scale.ts'
import { startCluster } from '../../support/simulation/cluster.ts'
import { Swarm } from '../faults/swarm.ts'
import { BackupWorkload } from '../workloads/backups.ts'

const PARTITIONS = 4

function start(seed: string, spares = 0) {
  const moves = spares === 0 ? undefined : { replaceAfterMs: 3_000, movesMax: 4 }
  const cluster = startCluster(seed, 3 + spares, spares, {
    partitions: PARTITIONS,
    clients: 3,
    moves
  })
  const process = cluster.sim.spawn('backups')
  const deps = { process, random: process.random, shape: { partitions: PARTITIONS } }
  return { cluster, workload: new BackupWorkload(cluster, deps) }
}

test('every backup during uninterrupted transfers shows one moment', () => {
  const { cluster, workload } = start('transfers')
  workload.startWrites(1)
  const count = scaled(4, 40)
  for (let i = 0; i < count; i++) {
    cluster.run(150)
    workload.backUp()
  }
  cluster.run(500)
  workload.stop()
  cluster.runTo(20_000, () => workload.inFlight === 0)
  expect(workload.completed).toBe(count)
})

test('a backup begins again if a partition makes its cut after the others have resumed', () => {
  const { cluster, workload } = start('late cut')
  workload.startWrites(20)
  const client = cluster.clients[0]?.name ?? ''
  const leader =
    cluster.nodes.find(({ server }) => server?.nodeReplicas.get(1)?.isLeader)?.name ?? ''
  let isDelayed = false
  workload.onCall = (call) => {
    const operation = call.kind === 'mutate' ? call.operation : undefined
    if (isDelayed || operation?.type !== 'backup' || operation.step !== 'begin') return
    isDelayed = true
    cluster.network.clog(client, leader, 950)
  }
  cluster.run(300)
  workload.backUp()
  expect(cluster.runTo(20_000, () => workload.completed === 1)).toBe(true)
})

test('backups show one moment under random faults and moves', () => {
  let completed = 0
  for (let [seed, runs] = [0, 0]; runs < scaled(1, 30); seed++) {
    const { cluster, workload } = start(`faults ${seed}`, 2)
    workload.start()
    cluster.runTo(20_000, () => workload.completed > 0)
    const swarm = new Swarm(cluster)
    // Such a swarm restarts nodes with an older version, which cannot join this cluster.
    if (swarm.upgrades.isMixed) continue
    runs++
    swarm.start()
    cluster.run(15_000)
    completed += workload.completed
  }
  // Each run completes one backup before its faults, which make many of the later ones time out.
  expect(completed).toBeGreaterThanOrEqual(scaled(1, 40))
})
