import { randomBytes } from 'node:crypto'
import {
  isExpired,
  type Policy,
  SECRET_BYTES,
  type StoredToken,
  type User
} from '../../base/protocol/access/policy.ts'
import type { PolicyChange } from '../../base/protocol/access/policy-change.ts'
import { publicKeyOf, sha256 } from '../../client/auth/cryptography.ts'
import { formatToken } from '../../client/auth/token.ts'
import { OPEN_CLUSTER } from '../../core/placement/status/advice.ts'
import { issuerKeysOf } from '../../layers/tokens/issuer-keys.ts'
import { InvalidOptions } from '../../node/options.ts'
import { printMessage } from '../output.ts'
import { type CommandResult, doneWith, type Invocation } from '../result.ts'
import { formatTable } from '../table.ts'
import { applyChange, checkName, fetchPolicy, hostAndPort } from './changes.ts'

const EXPIRES_DAYS_MAX = 36_500
const DAY_MS = 86_400_000
const SEEDS_MAX = 3

interface NewToken {
  readonly name: string
  readonly token: StoredToken
  /**
   * The private key that proves a node's membership to clients. Ignored if the cluster already has
   * one.
   */
  readonly identityKey: Uint8Array
}

export function add(invocation: Invocation): Promise<CommandResult> {
  const roles = rolesOf(invocation)
  return createToken(invocation, ({ name, token, identityKey }) => ({
    type: 'user add',
    user: { name, roles, token },
    identityKey
  }))
}

export function renew(invocation: Invocation): Promise<CommandResult> {
  return createToken(invocation, ({ name, token }) => ({ type: 'user token', name, token }))
}

export async function set(invocation: Invocation): Promise<CommandResult> {
  const user = { name: checkName(invocation.args[0]), roles: rolesOf(invocation) }
  await applyChange(invocation, () => ({ type: 'user set', ...user }))
  return doneWith(user, `user ${user.name}: ${user.roles.join(', ')}`)
}

export async function remove(invocation: Invocation): Promise<CommandResult> {
  const name = checkName(invocation.args[0])
  await applyChange(invocation, () => ({ type: 'user remove', name }))
  await (await import('../files/access-keys.ts')).removeKeysOf(name, invocation)
  return doneWith({ name, removed: true }, `removed user ${name}`)
}

export async function list(invocation: Invocation): Promise<CommandResult> {
  const { users } = await fetchPolicy(invocation)
  const table = formatTable(users, {
    USER: ({ name }) => name,
    ROLES: ({ roles }) => roles.join(','),
    EXPIRES: ({ token }) =>
      isExpired(token, Date.now()) ? 'expired' : (expiryOf(token) ?? 'never'),
    ...(users.some(isIssuer) && { ISSUER: (user: User) => (isIssuer(user) ? 'yes' : 'no') })
  })
  const json = users.map(({ name, roles, token }) => ({
    name,
    roles,
    expires: expiryOf(token),
    ...(token.issuerKey && { issuer: true })
  }))
  return doneWith({ users: json }, table)
}

/** Generates a token in this process. The cluster receives only its hash. */
export async function createToken(
  invocation: Invocation,
  changeOf: (issued: NewToken, policy: Policy) => PolicyChange
): Promise<CommandResult> {
  const name = checkName(invocation.args[0])
  const secret = randomBytes(SECRET_BYTES)
  const identityKey = randomBytes(SECRET_BYTES)
  const stored = { hash: sha256(secret), expiresAt: expiryFrom(invocation) }
  const wantsIssuer = issuerChoice(invocation)
  const { publicKey } = await issuerKeysOf(secret)
  let issues = false
  const { identityKeys, listeners, isEnabled } = await applyChange(invocation, (policy) => {
    issues = wantsIssuer ?? policy.users.some((user) => user.name === name && isIssuer(user))
    const token = issues ? { ...stored, issuerKey: publicKey } : stored
    return changeOf({ name, token, identityKey }, policy)
  })
  const token = formatToken({ identity: publicKeyOf(identityKeys[0] ?? identityKey), secret })
  const seeds = listeners.flatMap(({ addresses }) => addresses.slice(0, 1).map(hostAndPort)).sort()
  if (!invocation.connection.isQuiet) {
    const where =
      seeds.length === 0 ? '' : `; use it with --seed ${seeds.slice(0, SEEDS_MAX).join(',')}`
    printMessage(`the token of ${name} is shown only once${where}`)
    if (issues && !isEnabled) printMessage(`${OPEN_CLUSTER.reason}; ${OPEN_CLUSTER.remedy}`)
  }
  return doneWith({ name, token, expires: expiryOf(stored), seeds }, token)
}

const isIssuer = ({ token }: User): boolean => token.issuerKey !== undefined

function issuerChoice({ values }: Invocation): boolean | undefined {
  if (values.get('noIssuer') !== true) return values.get('issuer') === true || undefined
  if (values.get('issuer') !== true) return false
  throw new InvalidOptions('--issuer: cannot be combined with --no-issuer')
}

function rolesOf({ values }: Invocation): readonly string[] {
  const roles = values.get('role') as readonly string[] | undefined
  if (roles === undefined)
    throw new InvalidOptions('--role: give at least one role; see "keymesh role list"')
  return [...new Set(roles)].map((role) => checkName(role, '--role'))
}

function expiryFrom({ values }: Invocation): number {
  const ms = values.get('expires') as number | undefined
  if (ms === undefined) return 0
  if (ms >= 1_000 && ms <= EXPIRES_DAYS_MAX * DAY_MS) return Date.now() + ms
  throw new InvalidOptions(
    `--expires: must be from 1s to ${EXPIRES_DAYS_MAX}d; omit it for a token that does not expire`
  )
}

const expiryOf = ({ expiresAt }: StoredToken): string | null =>
  expiresAt === 0 ? null : new Date(expiresAt).toISOString()
