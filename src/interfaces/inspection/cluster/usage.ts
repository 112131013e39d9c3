import { sumOf } from '../../../base/platform/sum.ts'
import {
  type KeyUsage,
  USAGE_REPORT,
  type UsageReport,
  type UserUsage
} from '../../../base/protocol/access/usage-report.ts'
import type { ClusterMap } from '../../../base/protocol/cluster/map.ts'
import { errorOf, isDenial } from '../../../base/protocol/errors.ts'
import type { NodeId } from '../../../base/protocol/ids.ts'
import type { CallOutcome } from '../../../client/routing/calls/types.ts'
import type { RequestRouter } from '../../../client/routing/request-router.ts'
import { keyText } from '../../../core/state/rows/row-keys.ts'
import { decodeJson, keyBytes, type PartitionReport } from '../queries.ts'
import { mergePartitions, type PartitionUsage } from './partition-usage.ts'

type Kind = 'usage' | 'partition-usage' | 'queues'

export interface ClusterUsage extends UsageReport {
  readonly partitions: readonly PartitionUsage[]
  readonly unreachable: readonly NodeId[]
}

/** Adds up the reports of all nodes, the busiest users and keys first. Throws KeyMeshError. */
export async function readUsage(
  router: Pick<RequestRouter, 'call'>,
  { nodes }: ClusterMap,
  timeoutMs: number
): Promise<ClusterUsage> {
  const members = nodes.filter(({ state }) => state !== 'removed').map(({ id }) => id)
  const ask = (kind: Kind) =>
    Promise.all(members.map((node) => fetchReport(router, { kind, node }, timeoutMs)))
  const [bodies, details] = await Promise.all([ask('usage'), ask('partition-usage')])
  const reports = bodies.flatMap((body) => (body ? USAGE_REPORT.decode(body) : []))
  return {
    users: mergeUsers(reports.flatMap(({ users }) => users)),
    keys: mergeKeys(reports.flatMap(({ keys }) => keys)),
    partitions: mergePartitions(
      details.flatMap((body) => (body ? decodeJson<PartitionReport[]>(body) : []))
    ),
    unreachable: members.filter((_, i) => !bodies[i] || !details[i])
  }
}

/** Returns undefined if the node does not answer. Throws KeyMeshError if it denies the call. */
export async function fetchReport(
  router: Pick<RequestRouter, 'call'>,
  call: { readonly kind: Kind; readonly node: NodeId },
  timeoutMs: number
): Promise<Uint8Array | undefined> {
  const outcome = await new Promise<CallOutcome<Kind>>((done) =>
    router.call(call, { timeoutMs }, done)
  )
  if (!outcome.ok && isDenial(outcome.failure)) throw errorOf(outcome.failure)
  return outcome.ok ? outcome.body : undefined
}

function mergeUsers(all: readonly UserUsage[]): readonly UserUsage[] {
  const byUser = Map.groupBy(all, ({ user }) => user)
  return Array.from(byUser, ([user, rows]) => ({
    user,
    requests: sumOf(rows, ({ requests }) => requests),
    denied: sumOf(rows, ({ denied }) => denied),
    limited: sumOf(rows, ({ limited }) => limited)
  })).sort((a, b) => b.requests - a.requests)
}

function mergeKeys(all: readonly KeyUsage[]): readonly KeyUsage[] {
  const byKey = Map.groupBy(all, ({ key }) => keyText(key))
  return Array.from(byKey, ([key, rows]) => ({
    key: keyBytes(key),
    perMinute: sumOf(rows, ({ perMinute }) => perMinute)
  })).sort((a, b) => b.perMinute - a.perMinute)
}
