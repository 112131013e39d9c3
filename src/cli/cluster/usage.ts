import { formatRoundedSize } from '../../base/platform/units.ts'
import type { ClusterMap } from '../../base/protocol/cluster/map.ts'
import { CAUSE_LABELS, type Cause } from '../../base/protocol/inspection/causes.ts'
import { jsonBytes } from '../../interfaces/http/json-bytes.ts'
import {
  type PartitionUsage,
  withCauseNames
} from '../../interfaces/inspection/cluster/partition-usage.ts'
import { type ClusterUsage, readUsage } from '../../interfaces/inspection/cluster/usage.ts'
import { keyBytes } from '../../interfaces/inspection/queries.ts'
import { permittedView, withRouter } from '../connection.ts'
import { type CommandResult, doneWith, type Invocation } from '../result.ts'
import { formatCell, formatTable } from '../table.ts'

const ROWS_MAX = 10

export const fetchUsage = (
  { connection, signal }: Invocation,
  map: ClusterMap
): Promise<ClusterUsage> =>
  withRouter(connection, signal, (router) => readUsage(router, map, connection.timeoutMs))

export function usageJson(usage: ClusterUsage): object {
  const keys = usage.keys.map((row) => ({ ...row, key: jsonBytes(row.key) }))
  return { ...usage, keys, partitions: partitionsJson(usage) }
}

export function formatUsage({ users, keys, partitions, unreachable }: ClusterUsage): string {
  const userTable = formatTable(users.slice(0, ROWS_MAX), {
    USER: ({ user }) => user,
    REQUESTS: ({ requests }) => requests,
    DENIED: ({ denied }) => denied,
    LIMITED: ({ limited }) => limited
  })
  const keyTable = formatTable(keys.slice(0, ROWS_MAX), {
    KEY: ({ key }) => formatCell(key),
    'REQUESTS/MIN': ({ perMinute }) => perMinute
  })
  return [
    users.length === 0 ? 'no user has made a request' : userTable,
    keys.length === 0 ? 'no key is busy' : keyTable,
    ...(partitions.length === 0 ? [] : [formatPartitions(partitions)]),
    ...notCounted(unreachable)
  ].join('\n\n')
}

export async function topPartitions({ connection, signal }: Invocation): Promise<CommandResult> {
  const usage = await withRouter(connection, signal, async (router) => {
    const { map } = await permittedView(router, connection)
    return readUsage(router, map, connection.timeoutMs)
  })
  const { partitions, unreachable } = usage
  const table =
    partitions.length === 0 ? 'no partition has data or work' : formatPartitions(partitions)
  const plain = [table, ...notCounted(unreachable)].join('\n\n')
  return doneWith({ partitions: partitionsJson(usage), unreachable }, plain)
}

const notCounted = (nodes: readonly string[]): readonly string[] =>
  nodes.length === 0 ? [] : [`nodes not counted: ${nodes.join(', ')}`]

const partitionsJson = ({ partitions }: ClusterUsage): readonly object[] =>
  partitions.map((row) => withCauseNames(row, (name) => jsonBytes(keyBytes(name))))

function formatPartitions(partitions: readonly PartitionUsage[]): string {
  const nameOf = (cause: Cause | undefined): string =>
    cause === undefined ? '' : `${CAUSE_LABELS[cause.kind]} ${formatCell(keyBytes(cause.name))}`
  return formatTable(partitions.slice(0, ROWS_MAX), {
    PARTITION: ({ partition }) => partition,
    SIZE: ({ bytes }) => (bytes === null ? '' : formatRoundedSize(bytes)),
    KEYS: ({ keys }) => keys ?? '',
    'MOST DATA': ({ sizeCause }) => nameOf(sizeCause),
    WORK: ({ workShare }) => `${Math.round(100 * workShare)}%`,
    'MOST WORK': ({ workCause }) => nameOf(workCause)
  })
}
