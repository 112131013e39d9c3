import { formatRoundedDuration } from '../../base/platform/units.ts'
import type { TokenlessClient } from '../../base/protocol/access/client-report.ts'
import type { NodeId } from '../../base/protocol/ids.ts'
import { fetchClientReport, fetchFullMap } from '../../client/auth/administration.ts'
import { withRouter } from '../connection.ts'
import { type CommandResult, doneWith, type Invocation } from '../result.ts'
import { formatTable } from '../table.ts'
import { applyChange, currentPolicyOf, hostAndPort, membersOf } from './changes.ts'
import { JOINING } from './joining.ts'

interface NodeStatus {
  readonly id: NodeId
  /** Whether the node enforces the latest users and roles. */
  readonly state: 'current' | 'behind' | 'unreachable'
  readonly addresses: readonly string[]
  readonly withoutToken: readonly TokenlessClient[]
}

const SHORT_ID_LENGTH = 8

export async function enable(invocation: Invocation): Promise<CommandResult> {
  await applyChange(invocation, () => ({ type: 'auth enable', now: Date.now() }))
  return doneWith({ enabled: true }, stateText(true))
}

export async function disable(invocation: Invocation): Promise<CommandResult> {
  await applyChange(invocation, () => ({ type: 'auth disable' }))
  return doneWith({ enabled: false }, stateText(false))
}

export function status({ connection, signal }: Invocation): Promise<CommandResult> {
  return withRouter(connection, signal, async (router) => {
    const map = await fetchFullMap(router, connection.timeoutMs)
    const { isEnabled, users, roles, listeners, admitted } = currentPolicyOf(map)
    const statusOf = async (id: NodeId): Promise<NodeStatus> => {
      const report = await fetchClientReport(router, id, connection.timeoutMs)
      const addresses = listeners.find(({ node }) => node === id)?.addresses.map(hostAndPort) ?? []
      if ('code' in report) return { id, state: 'unreachable', addresses, withoutToken: [] }
      const state = report.epoch < map.epoch ? 'behind' : 'current'
      return { id, state, addresses, withoutToken: report.clients }
    }
    const nodes = await Promise.all(membersOf(map).map(({ id }) => statusOf(id)))
    const joining = admitted ? [JOINING.approved, ...admitted.map((id) => `admitted: ${id}`)] : []
    return doneWith(
      {
        enabled: isEnabled,
        users: users.length,
        roles: roles.length,
        nodes,
        ...(admitted && { joining: 'approved', admitted })
      },
      [[stateText(isEnabled), ...joining].join('\n'), nodeTable(nodes), clientTable(nodes)].join(
        '\n\n'
      )
    )
  })
}

const stateText = (isEnabled: boolean): string =>
  isEnabled
    ? 'authentication is enabled: every caller needs a token'
    : 'authentication is disabled: callers need no token'

function nodeTable(nodes: readonly NodeStatus[]): string {
  return formatTable(nodes, {
    NODE: ({ id }) => id.slice(-SHORT_ID_LENGTH),
    STATE: ({ state }) => state,
    'CLIENT ADDRESS': ({ addresses }) => addresses.join('\n')
  })
}

function clientTable(nodes: readonly NodeStatus[]): string {
  const rows = nodes.flatMap(({ id, withoutToken }) =>
    withoutToken.map((client) => ({ id, ...client }))
  )
  if (rows.length === 0) return 'the reachable nodes have seen no callers without a token'
  const table = formatTable(rows, {
    ADDRESS: ({ address }) => address,
    USES: ({ via }) => (via === 'client' ? 'cluster-key' : via),
    NODE: ({ id }) => id.slice(-SHORT_ID_LENGTH),
    'LAST SEEN': ({ connections, idleMs }) =>
      connections > 0 ? `now (${connections} connected)` : `${formatRoundedDuration(idleMs)} ago`
  })
  return `callers without a token:\n${table}`
}
