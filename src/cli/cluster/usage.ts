import type { ClusterMap } from '../../base/protocol/cluster-map.ts'
import { jsonBytes } from '../../interfaces/http/json-bytes.ts'
import { type ClusterUsage, readUsage } from '../../interfaces/inspection/cluster/usage.ts'
import { withRouter } from '../connection.ts'
import type { Invocation } from '../result.ts'
import { formatCell, formatTable } from '../table.ts'

const ROWS_MAX = 10

export const fetchUsage = (
  { connection, signal }: Invocation,
  map: ClusterMap
): Promise<ClusterUsage> =>
  withRouter(connection, signal, (router) => readUsage(router, map, connection.timeoutMs))

export function usageJson(usage: ClusterUsage): object {
  return { ...usage, keys: usage.keys.map((row) => ({ ...row, key: jsonBytes(row.key) })) }
}

export function formatUsage({ users, keys, unreachable }: ClusterUsage): string {
  const userTable = formatTable(
    [
      { header: 'USER', cell: ({ user }) => user },
      { header: 'REQUESTS', cell: ({ requests }) => requests },
      { header: 'DENIED', cell: ({ denied }) => denied },
      { header: 'LIMITED', cell: ({ limited }) => limited }
    ],
    users.slice(0, ROWS_MAX)
  )
  const keyTable = formatTable(
    [
      { header: 'KEY', cell: ({ key }) => formatCell(key) },
      { header: 'REQUESTS/MIN', cell: ({ perMinute }) => perMinute }
    ],
    keys.slice(0, ROWS_MAX)
  )
  return [
    users.length === 0 ? 'no user has made a request' : userTable,
    keys.length === 0 ? 'no key is busy' : keyTable,
    ...(unreachable.length === 0 ? [] : [`nodes not counted: ${unreachable.join(', ')}`])
  ].join('\n\n')
}
