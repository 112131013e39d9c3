import { expect, test } from 'vitest'
import { seededRandom } from '../../../../../src/base/platform/random.ts'
import { utf8, utf8Text } from '../../../../../src/base/protocol/bytes.ts'
import type { ClusterMap } from '../../../../../src/base/protocol/cluster/map.ts'
import {
  openIdentity,
  readBootstrapMap,
  readMap,
  saveBootstrapMap,
  saveIdentity,
  saveMap
} from '../../../../../src/core/mesh/identity/identity.ts'
import { UnusableData } from '../../../../../src/core/runtime/unusable-data.ts'
import { SimulatedDisk } from '../../../../../src/testing/simulation/disk.ts'
import { Simulator } from '../../../../../src/testing/simulation/simulator.ts'
import { SETTINGS } from '../../../../support/state/cluster-maps.ts'

// Goal: corrupted identity and map files are rejected. Method: flip every bit, and truncate at
// every length.

function emptyDisk(): SimulatedDisk {
  const sim = new Simulator('small files')
  const disk = new SimulatedDisk(sim, 'a')
  disk.attach(sim.spawn('life'))
  return disk
}

const random = seededRandom('small files')
const IDENTITY = {
  nodeId: 'node1',
  storeId: '0123456789abcdef0123456789abcdef',
  clusterId: 'fedcba9876543210fedcba9876543210',
  bootCount: 7,
  logBorn: true,
  damaged: [3, 12]
}

const MAP: ClusterMap = {
  clusterId: IDENTITY.clusterId,
  epoch: 3,
  clusterVersion: 1,
  settings: { ...SETTINGS, partitions: 1, replicas: 1 },
  firstReplicas: 2,
  nextReplica: 3,
  nodes: [
    {
      id: 'node1',
      storeId: IDENTITY.storeId,
      addresses: ['/ip4/127.0.0.1/tcp/7101'],
      http: '',
      zone: '',
      state: 'up'
    }
  ],
  placements: [
    { group: 0, members: [{ replica: 1, node: 'node1', voter: true }] },
    { group: 1, members: [{ replica: 2, node: 'node1', voter: true }] }
  ]
}

/** Returns the flipped bits and the negated truncated lengths that `read` accepted. */
function acceptedCorruptions(disk: SimulatedDisk, name: string, read: () => void): number[] {
  const bytes = disk.read(name, 0, disk.size(name))
  const found: number[] = []
  const attempt = (at: number): void => {
    try {
      read()
      found.push(at)
    } catch (error) {
      if (!(error instanceof UnusableData)) throw error
    }
    disk.replace(name, bytes)
  }
  for (let bit = 0; bit < bytes.length * 8; bit++) {
    disk.flipBit(name, bit)
    attempt(bit)
  }
  for (let length = 0; length < bytes.length; length++) {
    disk.truncateAtRest(name, length)
    attempt(-length)
  }
  return found
}

test('every corruption of the identity is rejected', () => {
  const disk = emptyDisk()
  saveIdentity(disk, IDENTITY)
  const size = disk.size('identity.json')
  // Losing only the final newline is harmless.
  const open = (): void => void openIdentity(disk, 'node1', random)
  expect(acceptedCorruptions(disk, 'identity.json', open)).toEqual([1 - size])
  expect(openIdentity(disk, 'node1', random)).toEqual({ ...IDENTITY, bootCount: 8 })
})

test('an identity of format 1 is accepted and upgraded', () => {
  const disk = emptyDisk()
  disk.replace('identity.json', utf8(JSON.stringify({ format: 1, ...IDENTITY })))
  expect(openIdentity(disk, 'node1', random)).toEqual({ ...IDENTITY, bootCount: 8 })
  const text = utf8Text(disk.read('identity.json', 0, 10_000)) ?? ''
  expect(JSON.parse(text)).toMatchObject({ format: 6, bootCount: 8 })
})

test('the format follows the cluster version, and never decreases', () => {
  const disk = emptyDisk()
  saveIdentity(disk, IDENTITY)
  const formats = [1, 6, 7, 8, 7].map((clusterVersion) => {
    saveMap(disk, { ...MAP, clusterVersion })
    openIdentity(disk, 'node1', random)
    return JSON.parse(utf8Text(disk.read('identity.json', 0, 10_000)) ?? '').format
  })
  expect(formats).toEqual([6, 6, 7, 8, 8])
})

test('every corruption of a map file is rejected', () => {
  const disk = emptyDisk()
  saveMap(disk, MAP)
  saveBootstrapMap(disk, MAP)
  expect(acceptedCorruptions(disk, 'cluster-map', () => readMap(disk))).toEqual([])
  expect(acceptedCorruptions(disk, 'founding-map', () => readBootstrapMap(disk))).toEqual([])
  expect(readMap(disk)).toEqual(MAP)
  expect(readBootstrapMap(disk)).toEqual(MAP)
})
