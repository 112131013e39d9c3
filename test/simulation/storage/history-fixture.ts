import { expect } from 'vitest'
import { SYSTEM_GROUP } from '../../../src/base/protocol/ids.ts'
import type { NewSettings } from '../../../src/base/protocol/settings/table.ts'
import { changeCluster } from '../../../src/client/operations/cluster/cluster-admin.ts'
import type { PartitionHistory } from '../../../src/core/state/history/partition-history.ts'
import type { SimulatedClient } from '../../../src/testing/simulation/client.ts'
import type { SimulatedNode } from '../../../src/testing/simulation/node.ts'
import { awaitResult } from '../../support/simulation/cluster.ts'
import { serverOf } from '../logs/fixture.ts'
import type { Fixture } from './repair-fixture.ts'

export const HOUR_MS = 3_600_000
export const MIB = 1024 * 1024
export const WITH_HISTORY = { history: { historyMs: HOUR_MS } }

export const historiesOn = (node: SimulatedNode): readonly PartitionHistory[] =>
  [...serverOf(node).nodeReplicas.replicas()]
    .filter(({ group }) => group !== SYSTEM_GROUP)
    .map(({ state }) => state.history)

export const historyBytesOn = (node: SimulatedNode): number =>
  historiesOn(node).reduce((sum, { bytes }) => sum + bytes, 0)

export function setSettings({ cluster }: Fixture, settings: NewSettings): void {
  const { router } = cluster.clients[0] as SimulatedClient
  const outcome = awaitResult(cluster, (done) =>
    changeCluster(router, { type: 'set', settings }, { timeoutMs: 10_000 }, done)
  )
  expect(outcome).toMatchObject({ ok: true })
}
