import {
  decodeUsageReport,
  type KeyUsage,
  type UsageReport,
  type UserUsage
} from '../../../base/protocol/access/usage-report.ts'
import type { ClusterMap } from '../../../base/protocol/cluster-map.ts'
import { errorOf, isDenial } from '../../../base/protocol/errors.ts'
import type { NodeId } from '../../../base/protocol/ids.ts'
import type { RequestRouter } from '../../../client/routing/request-router.ts'
import type { CallOutcome } from '../../../client/routing/types.ts'
import { keyText } from '../../../core/state/row-keys.ts'
import { keyBytes } from '../queries.ts'

export interface ClusterUsage extends UsageReport {
  readonly unreachable: readonly NodeId[]
}

/** Adds up the reports of all nodes, the busiest users and keys first. Throws KeyMeshError. */
export async function readUsage(
  router: Pick<RequestRouter, 'call'>,
  { nodes }: ClusterMap,
  timeoutMs: number
): Promise<ClusterUsage> {
  const members = nodes.filter(({ state }) => state !== 'removed').map(({ id }) => id)
  const reports = await Promise.all(members.map((node) => fetchReport(router, node, timeoutMs)))
  return {
    users: mergeUsers(reports.flatMap((report) => report?.users ?? [])),
    keys: mergeKeys(reports.flatMap((report) => report?.keys ?? [])),
    unreachable: members.filter((_, i) => reports[i] === undefined)
  }
}

async function fetchReport(
  router: Pick<RequestRouter, 'call'>,
  node: NodeId,
  timeoutMs: number
): Promise<UsageReport | undefined> {
  const outcome = await new Promise<CallOutcome<'usage'>>((done) =>
    router.call({ kind: 'usage', node }, { timeoutMs, admitted: true }, done)
  )
  if (!outcome.ok && isDenial(outcome.failure)) throw errorOf(outcome.failure)
  return outcome.ok ? decodeUsageReport(outcome.body) : undefined
}

function mergeUsers(all: readonly UserUsage[]): readonly UserUsage[] {
  const byUser = Map.groupBy(all, ({ user }) => user)
  return Array.from(byUser, ([user, rows]) => ({
    user,
    requests: total(rows, 'requests'),
    denied: total(rows, 'denied'),
    limited: total(rows, 'limited')
  })).sort((a, b) => b.requests - a.requests)
}

function mergeKeys(all: readonly KeyUsage[]): readonly KeyUsage[] {
  const byKey = Map.groupBy(all, ({ key }) => keyText(key))
  return Array.from(byKey, ([key, rows]) => ({
    key: keyBytes(key),
    perMinute: total(rows, 'perMinute')
  })).sort((a, b) => b.perMinute - a.perMinute)
}

const total = <F extends string>(rows: readonly Record<F, number>[], field: F): number =>
  rows.reduce((sum, row) => sum + row[field], 0)
