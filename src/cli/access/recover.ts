import { readFileSync } from 'node:fs'
import path from 'node:path'
import { errorMessage } from '../../base/platform/errors.ts'
import { EMPTY_POLICY, type Policy, type Role } from '../../base/protocol/access/policy.ts'
import { publicKeyOf, recoverySecretOf } from '../../client/auth/cryptography.ts'
import { formatToken } from '../../client/auth/token.ts'
import { readMap } from '../../core/mesh/identity/identity.ts'
import { NODE_DEFAULTS } from '../../core/runtime/limits.ts'
import { InvalidOptions } from '../../node/options.ts'
import type { ConnectionSettings } from '../client-settings.ts'
import type { CommandResult, Invocation } from '../result.ts'
import { currentPolicyOf } from './changes.ts'
import { createToken } from './users.ts'

export function recover(invocation: Invocation): Promise<CommandResult> {
  const data = (invocation.values.get('data') as string | undefined) ?? NODE_DEFAULTS.data
  const connection = { ...invocation.connection, ...credentialsIn(data) }
  return createToken({ ...invocation, connection }, ({ name, token }, policy) => {
    const role = adminRoleOf(policy)
    const users = [{ name, roles: [role.name], token }]
    return { type: 'user import', policy: { ...EMPTY_POLICY, roles: [role], users } }
  })
}

/** Only reads from the data directory, so the node may be running. */
function credentialsIn(data: string): Pick<ConnectionSettings, 'token' | 'seeds'> {
  const { nodeKey, policy } = readDataDirectory(data)
  const [identityKey] = policy.identityKeys
  const seeds = policy.listeners.flatMap(({ addresses }) => addresses)
  if (identityKey === undefined || seeds.length === 0) {
    throw new InvalidOptions(
      `data: the node in ${data} has no users, so you need no token to use its cluster`
    )
  }
  const token = formatToken({
    identity: publicKeyOf(identityKey),
    secret: recoverySecretOf(nodeKey)
  })
  return { token, seeds }
}

function readDataDirectory(data: string): {
  readonly nodeKey: Uint8Array
  readonly policy: Policy
} {
  const read = (name: string): Uint8Array => readFileSync(path.join(data, 'log', name))
  try {
    const nodeKey = readFileSync(path.join(data, 'node.key'))
    const map = readMap({ size: (name) => read(name).length, read })
    return { nodeKey, policy: map === undefined ? EMPTY_POLICY : currentPolicyOf(map) }
  } catch (cause) {
    const advice =
      'give the data directory of a node, and run this command as the owner of that directory'
    throw new InvalidOptions(`data: ${errorMessage(cause)}; ${advice}`, { cause })
  }
}

/** Returns a role with the admin permission. One always exists while authentication is enabled. */
function adminRoleOf({ roles }: Policy): Role {
  const role = roles.find(({ admin }) => admin)
  if (role !== undefined) return role
  throw new InvalidOptions(
    'there is no admin role; create one with "keymesh role add admin --admin" (you need no ' +
      'token for that)'
  )
}
