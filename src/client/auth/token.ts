import { SECRET_BYTES } from '../../base/protocol/access/policy.ts'
import { concatBytes, utf8 } from '../../base/protocol/bytes.ts'
import type { NodeId } from '../../base/protocol/ids.ts'
import { fromBase64Url, toBase64Url } from './base64url.ts'
import { unverifiedClaims } from './visitor-token.ts'

export interface Token {
  /** The cluster's public key. A client sends the token only to nodes that this key has signed. */
  readonly identity: Uint8Array
  readonly secret: Uint8Array
}

/** Called for each login, at the moment when the token is sent to `address`. */
export type TokenSource = (address: string) => string

/** A fixed prefix lets secret scanners find tokens. */
export const TOKEN_PREFIX = 'km1_'
export const TOKEN_LENGTH = 90

export function formatToken({ identity, secret }: Token): string {
  return TOKEN_PREFIX + toBase64Url(concatBytes([identity, secret]))
}

/** Returns undefined unless `text` is exactly what `formatToken` produces. */
export function parseToken(text: string): Token | undefined {
  if (text.length !== TOKEN_LENGTH) return undefined
  const bytes = fromBase64Url(text.slice(TOKEN_PREFIX.length))
  if (bytes === undefined) return undefined
  const token = { identity: bytes.subarray(0, SECRET_BYTES), secret: bytes.subarray(SECRET_BYTES) }
  return formatToken(token) === text ? token : undefined
}

/** Whether `text` has the form of a user's or a visitor's token. */
export const isWellFormedToken = (text: string): boolean =>
  (parseToken(text) ?? unverifiedClaims(text)) !== undefined

/** What the cluster's identity key signs for each of its nodes. */
export const membershipOf = (node: NodeId): Uint8Array => utf8(`keymesh/1/member/${node}`)

/** The DER encoding of a private Ed25519 key (RFC 8410). */
export const pkcs8Of = (key: Uint8Array): Uint8Array<ArrayBuffer> =>
  Uint8Array.of(48, 46, 2, 1, 0, 48, 5, 6, 3, 43, 101, 112, 4, 34, 4, 32, ...key)
