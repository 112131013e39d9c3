import { expect, test } from 'vitest'
import { seededRandom } from '../../../src/base/platform/random.ts'
import { DATA_PREFIX } from '../../../src/core/state/rows/row-keys.ts'
import { subKeyOf } from '../../../src/core/storage/layout/store-keys.ts'
import type { SimulatedNode } from '../../../src/testing/simulation/node.ts'
import { fill, missingKeys, requestChange, startCluster } from '../../support/simulation/cluster.ts'
import { verifiableRanges } from '../../support/simulation/disk-state.ts'
import { placementProblem } from '../invariants/placement.ts'

// Goal: lowering `replicas` keeps an intact copy, although no node has noticed the damage.

const KEYS = 12

function damageRow({ store }: SimulatedNode): void {
  const isRow = (key: Uint8Array) => key[0] === 1 && subKeyOf(key)[0] === DATA_PREFIX[0]
  // One in each partition, most likely.
  const random = seededRandom('rot')
  for (let i = 0; i < KEYS; i++) expect(store.damageTable(random, ['value'], isRow)).toBe(true)
}

function damageLog(node: SimulatedNode): void {
  const [{ name, to } = { name: '', to: 0 }] = verifiableRanges(node).recorded
  node.disk.flipBit(name, 8 * (to - 1))
}

test.each([
  ['row', damageRow],
  ['log', damageLog]
])('one replica is left only after its node has found a damaged %s', (seed, damage) => {
  const moves = { replaceAfterMs: 2_000 }
  const cluster = startCluster(seed, 3, 0, { partitions: 4, moves })
  const restartAll = (): void => {
    for (const node of cluster.nodes) node.kill(false)
    for (const node of cluster.nodes) node.boot()
    cluster.run(5_000)
  }
  fill(cluster, KEYS)
  cluster.run(2_000)
  // Moves all rows from the caches and write-ahead logs into tables.
  restartAll()
  const victim = cluster.nodes.find(({ server }) => server?.nodeReplicas.get(1)?.isLeader === false)
  // A damaged log record is no reason for its node to exit.
  if (seed === 'row') victim?.markDiskLost('rot')
  damage(victim as SimulatedNode)
  expect(requestChange(cluster, { type: 'set', settings: { replicas: 1 } })).toBe('')
  cluster.run(1_000)
  cluster.runTo(60_000, () => placementProblem(cluster) === undefined)
  expect(placementProblem(cluster)).toBeUndefined()
  restartAll()
  expect(missingKeys(cluster, KEYS)).toEqual([])
})
