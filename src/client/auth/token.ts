import { SECRET_BYTES } from '../../base/protocol/access/policy.ts'
import { utf8 } from '../../base/protocol/bytes.ts'
import type { NodeId } from '../../base/protocol/ids.ts'

export interface Token {
  /** The cluster's public key. A client sends the token only to nodes that this key has signed. */
  readonly identity: Uint8Array
  readonly secret: Uint8Array
}

/** A fixed prefix lets secret scanners find tokens. */
export const TOKEN_PREFIX = 'km1_'
export const TOKEN_LENGTH = 90

export function formatToken({ identity, secret }: Token): string {
  return TOKEN_PREFIX + Buffer.concat([identity, secret]).toString('base64url')
}

/** Returns undefined unless `text` is exactly what `formatToken` produces. */
export function parseToken(text: string): Token | undefined {
  if (text.length !== TOKEN_LENGTH) return undefined
  const bytes = Buffer.from(text.slice(TOKEN_PREFIX.length), 'base64url')
  const token = { identity: bytes.subarray(0, SECRET_BYTES), secret: bytes.subarray(SECRET_BYTES) }
  return formatToken(token) === text ? token : undefined
}

/** What the cluster's identity key signs for each of its nodes. */
export const membershipOf = (node: NodeId): Uint8Array => utf8(`keymesh/1/member/${node}`)
