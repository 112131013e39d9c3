import { KEY_PERMISSIONS, type KeyPermission } from '../../base/protocol/access/policy.ts'
import { utf8Text } from '../../base/protocol/bytes.ts'
import { SOCKET_TOKEN_BYTES_MAX } from '../../base/protocol/socket-login.ts'
import { fromBase64Url } from './base64url.ts'

/** The claims of a visitor's JSON Web Token (RFC 7519). Each permission is a list of prefixes. */
export interface VisitorClaims extends Readonly<Record<KeyPermission, readonly string[]>> {
  /** The issuer's public key, in base64url. */
  readonly iss: string
  /** The cluster's public key, in base64url; see `Token.identity`. */
  readonly aud: string
  readonly sub: string
  /** Unix seconds. */
  readonly iat: number
  readonly exp: number
}

/** The explicit type tells these tokens from other JWTs, such as those of a proxy (RFC 8725). */
export const VISITOR_HEADER = { alg: 'EdDSA', typ: 'keymesh+jwt' } as const
export const VISITOR_TOKEN_LENGTH_MAX = SOCKET_TOKEN_BYTES_MAX
export const VISITOR_TTL_MS_MAX = 24 * 3_600_000
export const SUBJECT_RULE = '1 to 128 printable ASCII characters without spaces'

export const isSubject = (value: unknown): boolean =>
  typeof value === 'string' && /^[!-~]{1,128}$/.test(value)

/** All lone surrogates have the same UTF-8, so they would give two visitors the same prefix. */
export const isPrefixList = (value: unknown): boolean =>
  Array.isArray(value) && [...value].every((one) => typeof one === 'string' && one.isWellFormed())

const isPublicKey = (value: unknown): boolean =>
  typeof value === 'string' && /^[\w-]{43}$/.test(value)

/** Whether `text` is meant as a visitor's token. It may still be malformed. */
export function isVisitorToken(text: string): boolean {
  return text.includes('.') && jsonPart(text, 0).typ === VISITOR_HEADER.typ
}

/** Returns undefined for a malformed token. Does not check the signature. */
export function unverifiedClaims(text: string): VisitorClaims | undefined {
  if (text.length > VISITOR_TOKEN_LENGTH_MAX || !isVisitorToken(text)) return undefined
  const claims = jsonPart(text, 1)
  const isValid =
    [claims.iss, claims.aud].every(isPublicKey) &&
    [claims.iat, claims.exp].every(Number.isSafeInteger) &&
    isSubject(claims.sub) &&
    KEY_PERMISSIONS.every((permission) => isPrefixList(claims[permission]))
  return isValid ? (claims as VisitorClaims) : undefined
}

/** The result has no fields unless that part of the token is a JSON object. */
function jsonPart(
  token: string,
  index: number
): { [Name in keyof VisitorClaims | 'typ']?: unknown } {
  const bytes = fromBase64Url(token.slice(0, VISITOR_TOKEN_LENGTH_MAX).split('.')[index] ?? '')
  try {
    return Object(JSON.parse((bytes && utf8Text(bytes)) ?? ''))
  } catch {
    return {}
  }
}
