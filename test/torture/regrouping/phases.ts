import { PROTOCOL_VERSION } from '../../../src/base/protocol/links/handshake.ts'
import type { Topology } from '../cluster.ts'
import type { Fault } from '../faults/fault.ts'
import { countLogs, countSets } from '../layout.ts'
import type { Operator } from './operator.ts'
import { phase } from './run-phases.ts'

export const TOPOLOGY: Topology = { nodes: 3, replicas: 3, partitions: 64 }
export const NODES_MAX = 9

export const PHASES: readonly Fault[] = [
  phase('update', update),
  phase('upgrade', upgrade),
  // Three nodes are one set already. On five, the regrouping has to move data.
  phase('grow-to-five', (operator) => grow(operator, 5)),
  phase('regroup', regroup),
  phase('grow-to-nine', async (operator) => {
    await grow(operator, NODES_MAX)
    await separateSets(operator)
  })
]

async function update(operator: Operator): Promise<void> {
  // A cluster that formed before version 4 still has this placement.
  await operator.run('cluster', 'set', 'placement', 'partitions')
  for (let node = 0; node < TOPOLOGY.nodes; node++) {
    await operator.update(node)
    await operator.awaitSettled(
      `${node + 1} updated nodes at the old cluster version`,
      ({ nodes, settings }) =>
        nodes.filter(({ version }) => version === PROTOCOL_VERSION).length === node + 1 &&
        settings.clusterVersion === PROTOCOL_VERSION - 1
    )
    await operator.killOne()
  }
}

async function upgrade(operator: Operator): Promise<void> {
  await operator.run('cluster', 'upgrade')
  await operator.killOne()
  await operator.awaitSettled(
    'the new cluster version with the old placement',
    ({ settings }) =>
      settings.clusterVersion === PROTOCOL_VERSION && settings.placement === 'partitions'
  )
}

async function grow(operator: Operator, count: number): Promise<void> {
  await operator.killDuringMoves(() => operator.growTo(count))
  await operator.awaitSettled(`replicas on ${count} nodes`, ({ nodes }) => nodes.length === count)
}

async function regroup(operator: Operator): Promise<void> {
  await operator.awaitSettled(
    'more sets than nodes',
    (status) => countSets(status) > status.nodes.length
  )
  await operator.killDuringMoves(() => operator.run('cluster', 'set', 'placement', 'sets'))
  await operator.awaitSettled(
    'at most as many sets and logs as nodes',
    (status) => status.settings.placement === 'sets' && countLogs(status) <= status.nodes.length
  )
}

/** Joins copy little data, and so may leave more sets than necessary. */
async function separateSets(operator: Operator): Promise<void> {
  await operator.run('cluster', 'regroup')
  await operator.killOne()
  const { partitions, replicas } = TOPOLOGY
  const sets = NODES_MAX / replicas
  await operator.awaitSettled(
    `${sets} disjoint sets of equal size, with one log each`,
    (status) =>
      countSets(status) === sets &&
      countLogs(status) === sets &&
      status.nodes.every((node) => Math.abs(node.replicas - partitions / sets) < 1)
  )
}
