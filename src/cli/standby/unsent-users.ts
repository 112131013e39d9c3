import { isDeepStrictEqual } from 'node:util'
import type { Policy, User } from '../../base/protocol/access/policy.ts'
import { hex } from '../../base/protocol/ids.ts'
import { jsonRole } from '../access/roles.ts'

/** A user or role that an old source has otherwise than the cluster that has replaced it. */
export interface UserDifference {
  readonly type: 'user' | 'role'
  readonly name: string
  /** In the old source, before and after it follows. Null if it is absent. */
  readonly before: object | null
  readonly after: object | null
}

const NAMES_MAX = 10
/** Enough to tell two tokens apart. */
const FINGERPRINT_BYTES = 8

/** Users have no history, so a difference may also be a later change of the new source. */
export function userDifferences(own: Policy, source: Policy): readonly UserDifference[] {
  return [
    ...differences('user', own.users, source.users, jsonUser),
    ...differences('role', own.roles, source.roles, jsonRole)
  ]
}

export function describeDifferences(all: readonly UserDifference[]): string {
  const named = all.slice(0, NAMES_MAX).map(({ type, name, before, after }) => {
    const verb = after === null ? 'removes' : before === null ? 'adds' : 'changes'
    return `${verb} ${type} ${name}`
  })
  const more = all.length > NAMES_MAX ? `, and ${all.length - NAMES_MAX} more` : ''
  return `the copy ${named.join(', ')}${more}`
}

function differences<T extends { readonly name: string }>(
  type: UserDifference['type'],
  own: readonly T[],
  source: readonly T[],
  toJson: (item: T) => object
): readonly UserDifference[] {
  const byName = (all: readonly T[]) => new Map(all.map((item) => [item.name, toJson(item)]))
  const [old, next] = [byName(own), byName(source)]
  return [...new Set([...old.keys(), ...next.keys()])]
    .map((name) => ({ type, name, before: old.get(name) ?? null, after: next.get(name) ?? null }))
    .filter(({ before, after }) => !isDeepStrictEqual(before, after))
}

const jsonUser = ({ roles, token }: User): object => ({
  roles,
  tokenFingerprint: hex(token.hash.subarray(0, FINGERPRINT_BYTES)),
  expiresAt: token.expiresAt || null,
  isIssuer: token.issuerKey !== undefined
})
