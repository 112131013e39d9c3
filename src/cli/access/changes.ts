import { setTimeout as delay } from 'node:timers/promises'
import {
  isName,
  NAME_RULE,
  type Policy,
  policyOf,
  unusedAdmissions
} from '../../base/protocol/access/policy.ts'
import type { PolicyChange } from '../../base/protocol/access/policy-change.ts'
import type { ClusterMap, NodeRecord } from '../../base/protocol/cluster/map.ts'
import { isDenial, KeyMeshError } from '../../base/protocol/errors.ts'
import type { NodeId } from '../../base/protocol/ids.ts'
import { changePolicy, fetchClientReport, fetchFullMap } from '../../client/auth/administration.ts'
import type { RequestRouter } from '../../client/routing/request-router.ts'
import { InvalidOptions } from '../../node/options.ts'
import type { ConnectionSettings } from '../client-settings.ts'
import { withRouter } from '../connection.ts'
import { printMessage } from '../output.ts'
import type { Invocation } from '../result.ts'

/**
 * How long a command waits until the nodes enforce its change. A slower node only causes a warning.
 */
const SPREAD_MS_MAX = 3_000
const POLL_MS = 50

export function checkName(name: string | undefined, source = 'NAME'): string {
  // The name is not quoted in the message, because it could be a misplaced token.
  if (name === undefined || !isName(name))
    throw new InvalidOptions(`${source}: must have ${NAME_RULE}`)
  return name
}

export async function fetchPolicy({ connection, signal }: Invocation): Promise<Policy> {
  return policyOf(
    await withRouter(connection, signal, (router) => fetchFullMap(router, connection.timeoutMs))
  )
}

/**
 * Applies a change, and waits until the nodes enforce it. Returns the new policy, or the previous
 * one if the new one cannot be read, as when admins replace their own token.
 */
export function applyChange(
  { connection, signal }: Invocation,
  changeOf: (policy: Policy) => PolicyChange
): Promise<Policy> {
  const { timeoutMs } = connection
  return withRouter(connection, signal, async (router) => {
    const map = await fetchFullMap(router, timeoutMs)
    const change = changeOf(policyOf(map))
    signal.throwIfAborted()
    await changePolicy(router, change, timeoutMs)
    return currentPolicyOf((await awaitEnforcement(router, connection)) ?? map)
  })
}

/**
 * Waits until the nodes enforce the latest policy. Returns the last cluster map it could read, if
 * any.
 */
export async function awaitEnforcement(
  router: RequestRouter,
  { timeoutMs, isQuiet }: ConnectionSettings
): Promise<ClusterMap | undefined> {
  let map: ClusterMap | undefined
  const deadline = performance.now() + SPREAD_MS_MAX
  try {
    for (;;) {
      map = await fetchFullMap(router, timeoutMs)
      const { behind, silent } = await nodesWithout(router, map)
      if (behind.length === 0 || performance.now() > deadline) {
        if (!isQuiet) for (const node of [...behind, ...silent]) printMessage(notConfirmed(node))
        break
      }
      await delay(POLL_MS)
    }
  } catch (error) {
    // Do not fail the command: the change is already committed, and the output may contain a new
    // token that the user needs.
    if (!(error instanceof KeyMeshError)) throw error
    if (!isQuiet && !isDenial(error))
      printMessage(`the change is stored, but the nodes have not confirmed it: ${error.message}`)
  }
  return map
}

/**
 * Leaves out the client addresses of nodes that were removed, or lost before a recovery, and the
 * admissions that have been used.
 */
export function currentPolicyOf(map: ClusterMap): Policy {
  const policy = policyOf(map)
  const members = new Set(membersOf(map).map(({ id }) => id))
  const listeners = policy.listeners.filter(({ node }) => members.has(node))
  return { ...policy, listeners, admitted: unusedAdmissions(policy, map) }
}

const notConfirmed = (node: NodeId): string =>
  `node ${node} has not confirmed the change, or has no client address; see "keymesh auth status"`

/**
 * Returns the nodes that lack `map` or a required client address (`behind`), and the nodes that do
 * not respond (`silent`).
 */
async function nodesWithout(
  router: RequestRouter,
  map: ClusterMap
): Promise<Record<'behind' | 'silent', NodeId[]>> {
  const { users, listeners } = policyOf(map)
  const nodes = { behind: [] as NodeId[], silent: [] as NodeId[] }
  const check = async ({ id }: NodeRecord): Promise<void> => {
    const report = await fetchClientReport(router, id, SPREAD_MS_MAX)
    const listens = users.length === 0 || listeners.some(({ node }) => node === id)
    if ('code' in report) {
      // A node that now denies this client's request has received the change.
      if (!isDenial(report)) nodes.silent.push(id)
    } else if (report.epoch < map.epoch || !listens) nodes.behind.push(id)
  }
  await Promise.all(membersOf(map).map(check))
  return nodes
}

export const membersOf = ({ nodes }: ClusterMap): readonly NodeRecord[] =>
  nodes.filter(({ state }) => state !== 'removed')

/** Shortens a multiaddr to the HOST:PORT form that `--seed` also accepts. */
export const hostAndPort = (address: string): string =>
  address.replace(/^\/(?:ip4|dns[46]?)\/([^/]+)\/tcp\/(\d+)$/, '$1:$2')
