import { expect, test } from 'vitest'
import { isReplayable } from '../../../src/core/recovery/replayability.ts'
import type { SimulatedNode } from '../../../src/testing/simulation/node.ts'
import { ONE_NODE, runProgram } from '../../support/simulation/program.ts'

test('a store can be rolled back if its meta rows are in value files', () =>
  runProgram('meta', { ...ONE_NODE, limits: { largeValueBytes: 12 } }, async (program) => {
    const { clients, cluster, runtime } = program
    const node = cluster.nodes[0] as SimulatedNode
    await clients[0].put('key', 1)
    await runtime.sleep(3_000)
    node.kill(false)
    const disks = { logDisk: node.disk, valueDisk: node.disk }
    expect(isReplayable(node.store, disks, 0)).toBe(true)
    node.boot()
  }))
