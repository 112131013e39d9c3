import {
  KEY_PERMISSIONS,
  type KeyPermission,
  type Role
} from '../../base/protocol/access/policy.ts'
import { utf8 } from '../../base/protocol/bytes.ts'
import { KEY_BYTES_MAX } from '../../base/protocol/limits.ts'
import { jsonBytes } from '../../interfaces/http/json-bytes.ts'
import { InvalidOptions } from '../../node/options.ts'
import { printMessage } from '../output.ts'
import { type CommandResult, doneWith, type Invocation } from '../result.ts'
import { formatBytes, formatTable } from '../table.ts'
import { applyChange, checkName, fetchPolicy } from './changes.ts'

export async function put(
  type: 'role add' | 'role set',
  invocation: Invocation
): Promise<CommandResult> {
  const { args, values } = invocation
  const role = {
    name: checkName(args[0]),
    read: prefixesOf('read', invocation),
    write: prefixesOf('write', invocation),
    lock: prefixesOf('lock', invocation),
    monitor: values.get('monitor') === true,
    admin: values.get('admin') === true,
    rate: values.get('rate') as number | undefined
  }
  if (role.rate === 0) throw new InvalidOptions('--rate: must be at least 1; omit it for no limit')
  if (permissionsOf(role).length === 0) {
    throw new InvalidOptions(
      'a role needs at least one permission; pass --read, --write, --lock, --monitor or --admin'
    )
  }
  await applyChange(invocation, () => ({ type, role }))
  return doneWith(jsonRole(role), `role ${role.name}: ${describeRole(role).join(', ')}`)
}

export async function remove(invocation: Invocation): Promise<CommandResult> {
  const name = checkName(invocation.args[0])
  await applyChange(invocation, () => ({ type: 'role remove', name }))
  return doneWith({ name, removed: true }, `removed role ${name}`)
}

export async function list(invocation: Invocation): Promise<CommandResult> {
  const { roles } = await fetchPolicy(invocation)
  const table = formatTable(roles, {
    ROLE: ({ name }) => name,
    PERMISSIONS: (role) => describeRole(role).join('\n')
  })
  return doneWith({ roles: roles.map(jsonRole) }, table)
}

function prefixesOf(
  permission: KeyPermission,
  { values, connection }: Invocation
): readonly Uint8Array[] {
  const texts = (values.get(permission) ?? []) as readonly string[]
  return [...new Set(texts)].map((text) => {
    const source = `--${permission}`
    // Without this check, `--read $UNSET --admin` would grant a prefix and swallow the flag.
    if (/^--(read|write|lock|monitor|admin|rate)$/.test(text))
      throw new InvalidOptions(`${source}: the prefix is missing; use '' for all keys`)
    const prefix = values.get('base64url') === true ? decodePrefix(source, text) : utf8(text)
    if (prefix.length > KEY_BYTES_MAX) {
      throw new InvalidOptions(
        `${source}: the prefix has ${prefix.length} bytes; the maximum is ${KEY_BYTES_MAX}`
      )
    }
    if (/\*$|,/.test(text) && !connection.isQuiet) {
      printMessage(
        `${source} ${text}: "*" and "," are matched literally; for several prefixes, repeat ` +
          `${source}`
      )
    }
    return prefix
  })
}

function decodePrefix(source: string, text: string): Uint8Array {
  const prefix = Buffer.from(text, 'base64url')
  if (prefix.toString('base64url') === text) return prefix
  throw new InvalidOptions(`${source}: ${JSON.stringify(text)} is not unpadded base64url`)
}

function permissionsOf(role: Role): readonly string[] {
  const onKeys = KEY_PERMISSIONS.flatMap((permission) =>
    role[permission].map((prefix) => `${permission} ${formatBytes(prefix) || '(all keys)'}`)
  )
  return [...onKeys, ...(['monitor', 'admin'] as const).filter((permission) => role[permission])]
}

function describeRole(role: Role): readonly string[] {
  return [...permissionsOf(role), ...(role.rate === undefined ? [] : [`rate ${role.rate}/s`])]
}

export function jsonRole(role: Role): object {
  const prefixes = KEY_PERMISSIONS.map((permission) => [
    permission,
    role[permission].map(jsonBytes)
  ])
  return { ...role, ...Object.fromEntries(prefixes) }
}
