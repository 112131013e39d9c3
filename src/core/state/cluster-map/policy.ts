import { unreachable } from '../../../base/platform/assert.ts'
import {
  adminsOf,
  EMPTY_POLICY,
  IDENTITY_KEYS_MAX,
  isExpired,
  merged,
  POLICY,
  POLICY_BYTES_MAX,
  type Policy,
  policyOf,
  type User,
  unusedAdmissions,
  withImported
} from '../../../base/protocol/access/policy.ts'
import {
  decodePolicyChange,
  type PolicyChange
} from '../../../base/protocol/access/policy-change.ts'
import { equalBytes, unlessMalformed } from '../../../base/protocol/bytes.ts'
import type { ClusterMap } from '../../../base/protocol/cluster/map.ts'

// As in cluster.ts, the texts of rejections are part of the data format and must not be reworded.

const NO_ADMIN =
  'conflict: no user is an admin with a valid token; run "keymesh role add admin --admin" and ' +
  '"keymesh user add NAME --role admin" first'
const LAST_ADMIN = 'conflict: no admin would be left; make another user an admin first'
const APPROVAL_WITHOUT_TOKENS =
  'conflict: approved joins need authentication, because the cluster key otherwise admits ' +
  'clients; run "keymesh auth enable" or "keymesh cluster set joining open" first'

interface Named {
  readonly name: string
}

/** Returns the changed map (`map` itself for a no-op), or a refusal of the form "code: text". */
export function applyPolicyChange(map: ClusterMap, encoded: Uint8Array): ClusterMap | string {
  const change = unlessMalformed(() => decodePolicyChange(encoded))
  if (change === undefined) return 'bad_change: the change of users or roles cannot be read'
  const before = policyOf(map)
  const after = changedPolicy(before, change, map)
  if (typeof after === 'string') return after
  const problem = problemOf(after)
  if (problem !== undefined) return problem
  const policy = new Uint8Array(POLICY.encode(after))
  if (policy.length > POLICY_BYTES_MAX) {
    const size = `users and roles would have ${policy.length} bytes`
    return `too_large: ${size}; the maximum is ${POLICY_BYTES_MAX}`
  }
  if (!equalBytes(policy, POLICY.encode(before))) return { ...map, policy }
  return change.type === 'user mirror' ? { ...map } : map
}

function changedPolicy(policy: Policy, change: PolicyChange, map: ClusterMap): Policy | string {
  const { roles, users, identityKeys } = policy
  switch (change.type) {
    case 'role add':
    case 'role set': {
      const check = change.type === 'role add' ? refuseExisting : refuseMissing
      return check('role', roles, change.role) ?? { ...policy, roles: merged(roles, [change.role]) }
    }
    case 'role remove':
      return withoutRole(policy, change)
    case 'user add': {
      const keys = identityKeys.length > 0 ? identityKeys : [change.identityKey]
      const added = { ...policy, identityKeys: keys, users: merged(users, [change.user]) }
      return refuseExisting('user', users, change.user) ?? added
    }
    case 'user set':
      return withUserFields(policy, change, { roles: change.roles })
    case 'user token':
      return withUserFields(policy, change, { token: change.token })
    case 'user remove':
      return refuseMissing('user', users, change) ?? { ...policy, users: without(users, change) }
    case 'user import':
      return withImported(policy, change.policy)
    case 'user mirror':
      if (change.epoch !== map.epoch) return 'conflict: the cluster map has changed'
      return withImported({ ...policy, roles: [], users: [] }, change.policy)
    case 's3 remove-key':
      return withImported(policy, { ...EMPTY_POLICY, removedKeys: [change.id] })
    case 'auth enable':
      return refuseEnabling(policy, map, change.now) ?? { ...policy, isEnabled: true }
    case 'auth disable':
      return { ...policy, isEnabled: false }
    case 'listen': {
      const others = policy.listeners.filter(({ node }) => node !== change.listener.node)
      const members = new Set(memberIds(map))
      const listeners = [...others, change.listener].filter(({ node }) => members.has(node))
      // Every node sends this change after it has joined, which uses up its admission.
      return { ...policy, listeners, admitted: unusedAdmissions(policy, map) }
    }
    case 'cluster joining':
      return { ...policy, admitted: change.needsApproval ? (policy.admitted ?? []) : undefined }
    case 'cluster admit':
      return withAdmission(policy, change, map)
    default:
      return unreachable(change)
  }
}

/** Returns a refusal if the policy is invalid. Runs after every change. */
function problemOf(policy: Policy): string | undefined {
  const known = new Set(policy.roles.map(({ name }) => name))
  const missing = policy.users.flatMap(({ roles }) => roles).find((role) => !known.has(role))
  if (missing !== undefined) {
    return `not_found: there is no role ${missing}; create it with "keymesh role add"`
  }
  if (policy.identityKeys.length > IDENTITY_KEYS_MAX) {
    return `too_large: users can be restored from at most ${IDENTITY_KEYS_MAX} clusters`
  }
  if (policy.admitted !== undefined && !policy.isEnabled) return APPROVAL_WITHOUT_TOKENS
  return policy.isEnabled && adminsOf(policy).length === 0 ? LAST_ADMIN : undefined
}

/**
 * Returns why authentication cannot be enabled yet, or undefined. Every node must have registered
 * its client address, which proves that the node has stored the users.
 */
function refuseEnabling(policy: Policy, map: ClusterMap, now: number): string | undefined {
  if (adminsOf(policy).every(({ token }) => isExpired(token, now))) return NO_ADMIN
  const listening = new Set(policy.listeners.map(({ node }) => node))
  const node = memberIds(map).find((id) => !listening.has(id))
  if (node === undefined) return undefined
  return (
    `too_few_nodes: node ${node} does not accept tokens yet; start or remove it, or look in its ` +
    'log for why it cannot listen on its client address'
  )
}

function withAdmission(
  policy: Policy,
  { node, isAdmitted }: Extract<PolicyChange, { type: 'cluster admit' }>,
  { nodes }: ClusterMap
): Policy | string {
  const { admitted } = policy
  if (admitted === undefined)
    return 'conflict: any node may join; run "keymesh cluster set joining approved" first'
  const state = nodes.find(({ id }) => id === node)?.state
  if (state === 'removed') return `conflict: node ${node} was removed and must join as a new one`
  if (state !== undefined)
    return isAdmitted ? policy : `conflict: node ${node} has joined; use "keymesh cluster remove"`
  if (isAdmitted) return { ...policy, admitted: [...new Set([...admitted, node])] }
  if (!admitted.includes(node)) return `not_found: node ${node} is not admitted`
  return { ...policy, admitted: admitted.filter((other) => other !== node) }
}

function withoutRole(policy: Policy, role: Named): Policy | string {
  const user = policy.users.find(({ roles }) => roles.includes(role.name))
  if (user !== undefined) {
    return `conflict: user ${user.name} has the role ${role.name}; change or remove the user first`
  }
  const { roles } = policy
  return refuseMissing('role', roles, role) ?? { ...policy, roles: without(roles, role) }
}

function withUserFields(policy: Policy, named: Named, fields: Partial<User>): Policy | string {
  const users = policy.users.map((user) =>
    user.name === named.name ? { ...user, ...fields } : user
  )
  return refuseMissing('user', users, named) ?? { ...policy, users }
}

const memberIds = ({ nodes }: ClusterMap): readonly string[] =>
  nodes.filter(({ state }) => state !== 'removed').map(({ id }) => id)

function refuseExisting(
  kind: string,
  items: readonly Named[],
  { name }: Named
): string | undefined {
  if (!items.some((item) => item.name === name)) return undefined
  return `conflict: the ${kind} ${name} already exists; change it with "keymesh ${kind} set"`
}

function refuseMissing(kind: string, items: readonly Named[], { name }: Named): string | undefined {
  if (items.some((item) => item.name === name)) return undefined
  return `not_found: there is no ${kind} ${name}; see "keymesh ${kind} list"`
}

const without = <T extends Named>(items: readonly T[], { name }: Named): readonly T[] =>
  items.filter((item) => item.name !== name)
