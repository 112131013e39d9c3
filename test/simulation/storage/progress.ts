import type { Random } from '../../../src/base/platform/random.ts'
import { utf8 } from '../../../src/base/protocol/bytes.ts'
import type { ClusterMap } from '../../../src/base/protocol/cluster-map.ts'
import { REPAIR_IN_PLACE_SINCE } from '../../../src/base/protocol/formats.ts'
import { SYSTEM_GROUP } from '../../../src/base/protocol/ids.ts'
import type { DataOperation } from '../../../src/base/protocol/key-operation.ts'
import type { CallOperation, CallOutcome } from '../../../src/client/routing/types.ts'
import { NODE_LIMITS } from '../../../src/core/server/limits.ts'
import { candidateNodes } from '../../../src/core/state/cluster.ts'
import type { SimulatedCluster } from '../../../src/testing/simulation/cluster.ts'
import { limitStore, usedBy } from '../../../src/testing/simulation/disk-space.ts'
import { pick } from '../../../src/testing/simulation/draws.ts'
import { newestMap } from '../../../src/testing/simulation/invariants/placement.ts'
import type { SimulatedNode } from '../../../src/testing/simulation/node.ts'
import { Violation } from '../../../src/testing/simulation/violation.ts'
import { settle } from '../harness/liveness.ts'
import type { Shape } from '../harness/shape.ts'
import { LARGE_KEY } from '../links/progress.ts'

const LOW_BYTES = 0.9 * NODE_LIMITS.diskLowBytes
const TIMEOUT_MS = 30_000
const COPIED_MS_MAX = 120_000
/** Longer than tiny limits keep entries for a node that is down. */
const DOWNTIME_MS = 6_000
/** The keys are long, because tiny limits move values out of the store. */
const KEYS = Array.from({ length: 40 }, (_, i) => utf8(`${i}`.padEnd(500, '.')))

/**
 * Makes disks of an idle and complete cluster low. A node must still catch up or be drained, and
 * keys must be deleted and renewed.
 */
export function checkProgressOnLowDisks(
  cluster: SimulatedCluster,
  shape: Shape,
  random: Random
): void {
  const map = newestMap(cluster) as ClusterMap
  const candidates = candidateNodes(map.nodes)
  const nodes = cluster.intactNodes.filter(({ name }) => candidates.some(({ id }) => id === name))
  if (nodes.length < candidates.length) return
  const { replicas } = map.settings
  const node = pick(random, nodes)
  const hasDomains = shape.zones !== undefined || shape.machines !== undefined
  const keepsMajority = Math.min(replicas, nodes.length) >= 3 && !cluster.isElastic
  if (shape.isTiny && keepsMajority && map.clusterVersion >= REPAIR_IN_PLACE_SINCE)
    checkCatchUp(cluster, node)
  else if (nodes.length >= replicas + 2 && !hasDomains)
    checkDrain(
      cluster,
      node,
      pick(
        random,
        nodes.filter((other) => other !== node)
      )
    )
  checkCleanup(cluster, nodes)
}

/** The node's data takes 70% of the space that snapshots may use. */
function checkCatchUp(cluster: SimulatedCluster, node: SimulatedNode): void {
  const writeAll = (): void => {
    for (const key of KEYS) write(cluster, { type: 'put', key, value: utf8('v') })
    cluster.run(DOWNTIME_MS)
  }
  // The limit follows the size of the store, without value files. This value alone would exceed it.
  write(cluster, { type: 'delete', key: LARGE_KEY })
  writeAll()
  const { catchUpBytesMin = 0 } = node.server?.diskMonitor ?? {}
  node.kill()
  writeAll()
  const restore = limitStore(node, catchUpBytesMin + (usedBy(node.store) * 3) / 7)
  node.boot()
  settle(cluster, COPIED_MS_MAX, () => {
    const isBehind = node.server?.health.report.lagging.length !== 0
    return isBehind
      ? `${node.name} does not catch up without room for a second copy`
      : cluster.divergence
  })
  restore()
}

function checkDrain(cluster: SimulatedCluster, { name }: SimulatedNode, low: SimulatedNode): void {
  const restore = limitStore(low, LOW_BYTES)
  const operation = { type: 'change-cluster', change: { type: 'drain', node: name } } as const
  call(cluster, { kind: 'mutate', group: SYSTEM_GROUP, operation })
  settle(cluster, COPIED_MS_MAX, () => {
    const [log] = cluster.nodes.find((node) => node.name === name)?.server?.host.logs() ?? []
    return log && `log ${log.group} does not leave ${name} while the disk of ${low.name} is low`
  })
  restore()
}

function checkCleanup(cluster: SimulatedCluster, nodes: readonly SimulatedNode[]): void {
  const key = utf8('renewed')
  const put = { type: 'put', key, value: key, ttlMs: 10 * TIMEOUT_MS } as const
  write(cluster, put)
  const restores = nodes.map((node) => limitStore(node, LOW_BYTES))
  const knows = ({ server }: SimulatedNode): boolean => server?.view()?.low.length === nodes.length
  settle(cluster, TIMEOUT_MS, () => (nodes.every(knows) ? undefined : 'a low disk is not reported'))
  write(cluster, put)
  write(cluster, { type: 'touch', key })
  call(cluster, { kind: 'transact', checks: [], writes: [{ type: 'delete', key }], inOrder: false })
  for (const restore of restores) restore()
}

function write(cluster: SimulatedCluster, operation: DataOperation): void {
  call(cluster, { kind: 'mutate', operation })
}

function call(cluster: SimulatedCluster, operation: CallOperation): void {
  const outcomes: CallOutcome[] = []
  const { server } = cluster.intactNodes.find((node) => node.server !== undefined) ?? {}
  server?.call(operation, { timeoutMs: TIMEOUT_MS }, (outcome) => outcomes.push(outcome))
  settle(cluster, 2 * TIMEOUT_MS, () => (outcomes.length > 0 ? undefined : 'a call has no answer'))
  const [outcome] = outcomes
  if (outcome?.ok === false)
    throw new Violation(
      `in the check of low disks, a ${operation.kind} failed: ${outcome.failure.message}`
    )
}
