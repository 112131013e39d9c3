import {
  EMPTY_POLICY,
  type Policy,
  type Role,
  type User
} from '../../../src/base/protocol/access/policy.ts'
import { utf8 } from '../../../src/base/protocol/bytes.ts'
import { publicKeyOf, sha256 } from '../../../src/client/auth/cryptography.ts'
import type { Token } from '../../../src/client/auth/token.ts'

export const IDENTITY_KEY = new Uint8Array(32).fill(7)
const identity = publicKeyOf(IDENTITY_KEY)

export const tokenOf = (name: string): Token => ({ identity, secret: sha256(name) })

export function roleOf(name: string, permissions: Partial<Role> = {}): Role {
  return { name, read: [], write: [], lock: [], monitor: false, admin: false, ...permissions }
}

/** A user with the role of the same name. */
export function userOf(name: string, expiresAt = 0): User {
  const hash = new Uint8Array(sha256(tokenOf(name).secret))
  return { name, roles: [name], token: { hash, expiresAt } }
}

export function ownerRole(name: string): Role {
  const own = [utf8(`${name}/`)]
  return roleOf(name, { read: own, write: own, lock: own })
}

/** `ada` and `bob` own the keys below their names, and `root` is an admin. */
export const USERS: Policy = {
  ...EMPTY_POLICY,
  identityKeys: [IDENTITY_KEY],
  roles: [ownerRole('ada'), ownerRole('bob'), roleOf('root', { admin: true })],
  users: [userOf('ada'), userOf('bob'), userOf('root')]
}
