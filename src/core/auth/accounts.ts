import {
  EMPTY_POLICY,
  isExpired,
  type Policy,
  policyOf,
  type StoredToken
} from '../../base/protocol/access/policy.ts'
import type { ClusterMap } from '../../base/protocol/cluster/map.ts'
import { hex } from '../../base/protocol/ids.ts'
import { toBase64Url } from '../../client/auth/base64url.ts'
import { isSameHash, publicKeyOf, sha256 } from '../../client/auth/cryptography.ts'
import { parseToken } from '../../client/auth/token.ts'
import { ADMIN_PERMISSIONS, Permissions } from './permissions.ts'

export interface Account {
  readonly name: string
  readonly token: StoredToken
  readonly permissions: Permissions
}

/** The parentheses keep this name apart from the names of users. */
const RECOVERY_USER = '(recovery)'
/**
 * Accounts are looked up by this many leading bytes of the token's hash. The whole hash is then
 * compared in constant time.
 */
const INDEX_BYTES = 16

const indexOf = (hash: Uint8Array): string => hex(hash.subarray(0, INDEX_BYTES))

/** The policy of one cluster map, indexed by name and by token. */
export class Accounts {
  readonly policy: Policy
  /** In base64url. */
  readonly #publicKeys: readonly string[]
  readonly #byName = new Map<string, Account>()
  readonly #byHash = new Map<string, Account>()
  readonly #byIssuerKey = new Map<string, Account>()

  constructor(map?: Pick<ClusterMap, 'policy' | 'nodes'>) {
    this.policy = map === undefined ? EMPTY_POLICY : policyOf(map)
    this.#publicKeys = this.policy.identityKeys.map(publicKeyOf).map(toBase64Url)
    const roles = new Map(this.policy.roles.map((role) => [role.name, role]))
    const byRoles = new Map<string, Permissions>()
    for (const { name, token, roles: names } of this.policy.users) {
      const permissions =
        byRoles.get(names.join()) ?? new Permissions(names.flatMap((role) => roles.get(role) ?? []))
      byRoles.set(names.join(), permissions)
      this.#add({ name, token, permissions })
    }
    for (const { node, recoveryHash: hash } of this.policy.listeners) {
      if (!map?.nodes.some(({ id, state }) => id === node && state !== 'removed')) continue
      this.#add({
        name: RECOVERY_USER,
        token: { hash, expiresAt: 0 },
        permissions: ADMIN_PERMISSIONS
      })
    }
  }

  named(name: string): Account | undefined {
    return this.#byName.get(name)
  }

  withHash(hash: Uint8Array): Account | undefined {
    const account = this.#byHash.get(indexOf(hash))
    return account !== undefined && isSameHash(account.token.hash, hash) ? account : undefined
  }

  /** Returns the account that has this token, even if the token has expired. */
  withToken(text: string): Account | undefined {
    const token = parseToken(text)
    if (token === undefined) return undefined
    const isOwn = this.#publicKeys.includes(toBase64Url(token.identity))
    return isOwn ? this.withHash(sha256(token.secret)) : undefined
  }

  /** Takes the public key of the issuer, in base64url. */
  withIssuerKey(key: string): Account | undefined {
    return this.#byIssuerKey.get(key)
  }

  /** Whether `key` (base64url) is a public key of this cluster. */
  hasIdentity(key: string): boolean {
    return this.#publicKeys.includes(key)
  }

  /** When the next token expires, or Infinity. */
  nextExpiry(now: number): number {
    let next = Number.POSITIVE_INFINITY
    for (const { token } of this.policy.users) {
      if (token.expiresAt !== 0 && !isExpired(token, now)) next = Math.min(next, token.expiresAt)
    }
    return next
  }

  #add(account: Account): void {
    this.#byName.set(account.name, account)
    this.#byHash.set(indexOf(account.token.hash), account)
    const { issuerKey } = account.token
    if (issuerKey !== undefined) this.#byIssuerKey.set(toBase64Url(issuerKey), account)
  }
}
