import { KEY_PERMISSIONS, type KeyPermission } from '../../base/protocol/access/policy.ts'
import { jsonValue } from '../../base/protocol/bytes.ts'
import { SOCKET_TOKEN_BYTES_MAX } from '../../base/protocol/links/socket-login.ts'
import { fromBase64Url } from './base64url.ts'

/** The claims of a visitor's JSON Web Token (RFC 7519). Each permission is a list of prefixes. */
export interface VisitorClaims extends Readonly<Record<KeyPermission, readonly string[]>> {
  /** The issuer's public key, in base64url. */
  readonly iss: string
  /** The cluster's public key, in base64url; see `Token.identity`. */
  readonly aud: string
  readonly sub: string
  /** Whole Unix seconds. */
  readonly iat: number
  readonly exp: number
  readonly nbf?: number
  /** Further prefixes for `read`, in base64url, since keys need not be text. */
  readonly read64?: readonly string[]
  /** Single keys that may be read, in base64url. */
  readonly readKeys64?: readonly string[]
  /** Rows that may be read: `encodeRowGrants` in base64url. Only nodes validate it. */
  readonly readRows64?: unknown
}

/** The explicit type tells these tokens from other JWTs, such as those of a proxy (RFC 8725). */
export const VISITOR_HEADER = { alg: 'EdDSA', typ: 'keymesh+jwt' } as const
/** RFC 9864 gives the same algorithm a second name. */
export const VISITOR_ALGORITHMS: readonly string[] = ['EdDSA', 'Ed25519']
export const VISITOR_TOKEN_LENGTH_MAX = SOCKET_TOKEN_BYTES_MAX
export const VISITOR_TTL_MS_MAX = 24 * 3_600_000
export const SUBJECT_RULE = '1 to 128 printable ASCII characters without spaces'

export const isSubject = (value: unknown): value is string =>
  typeof value === 'string' && /^[!-~]{1,128}$/.test(value)

/** All lone surrogates have the same UTF-8, so they would give two visitors the same prefix. */
export const isPrefixList = (value: unknown): boolean =>
  Array.isArray(value) && [...value].every((one) => typeof one === 'string' && one.isWellFormed())

const isEncodedList = (value: unknown): value is string[] =>
  Array.isArray(value) && value.every((one) => typeof one === 'string' && fromBase64Url(one))

const isPublicKey = (value: unknown): value is string =>
  typeof value === 'string' && /^[\w-]{43}$/.test(value)

const isTime = (value: unknown): value is number =>
  typeof value === 'number' && Number.isSafeInteger(Math.floor(value))

/** A media type ignores case, and may omit `application/` (RFC 7515, section 4.1.9). */
const isVisitorType = (typ: unknown): boolean =>
  typeof typ === 'string' && /^(application\/)?keymesh\+jwt$/i.test(typ)

const clustersIn = (aud: unknown): string[] => [aud].flat().filter(isPublicKey)

/** Whether `text` is meant as a visitor's token. It may still be malformed, even in its type. */
export function isVisitorToken(text: string): boolean {
  if (!text.includes('.')) return false
  if (isVisitorType(jsonPart(text, 0).typ)) return true
  const { iss, aud } = jsonPart(text, 1)
  return isPublicKey(iss) && clustersIn(aud).length > 0
}

/** Returns undefined for a malformed token. Does not check the signature. */
export function unverifiedClaims(text: string): VisitorClaims | undefined {
  const claims = parseVisitorToken(text)
  return typeof claims === 'string' ? undefined : claims
}

/**
 * Returns the claims, or what is wrong as the rest of a sentence that begins with "the visitor
 * token". Does not check the signature.
 */
export function parseVisitorToken(text: string): VisitorClaims | string {
  if (text.length > VISITOR_TOKEN_LENGTH_MAX)
    return `has ${text.length} characters; the maximum is ${VISITOR_TOKEN_LENGTH_MAX}`
  const { typ, alg, crit } = jsonPart(text, 0)
  if (!isVisitorType(typ)) return `needs the header parameter typ to be ${VISITOR_HEADER.typ}`
  if (!VISITOR_ALGORITHMS.some((name) => name === alg))
    return 'needs an Ed25519 signature, and the header parameter alg to be EdDSA'
  if (crit !== undefined) return 'has the header parameter crit, but no extension is supported'
  return normalizeClaims(jsonPart(text, 1))
}

/** Libraries write an absent claim as null, an audience as a list, and times with fractions. */
function normalizeClaims(claims: Readonly<Record<string, unknown>>): VisitorClaims | string {
  const needs = (name: string, rule: string) => `needs the claim ${name} to be ${rule}`
  const [key, time] = ['public key, in base64url without padding', 'a number of Unix seconds']
  const { iss, sub, iat, exp } = claims
  const nbf = claims.nbf ?? 0
  const [aud, other] = clustersIn(claims.aud)
  if (!isPublicKey(iss)) return needs('iss', `the issuer's ${key}`)
  if (aud === undefined || other !== undefined) return needs('aud', `one cluster's ${key}`)
  if (!isSubject(sub)) return needs('sub', `a string of ${SUBJECT_RULE}`)
  if (!isTime(iat)) return needs('iat', time)
  if (!isTime(exp)) return needs('exp', time)
  if (!isTime(nbf)) return needs('nbf', time)
  const prefixes = (name: KeyPermission) => (claims[name] ?? []) as readonly string[]
  const malformed = KEY_PERMISSIONS.find((name) => !isPrefixList(prefixes(name)))
  if (malformed !== undefined) return needs(malformed, 'an array of well-formed strings')
  const read64 = claims.read64 ?? []
  const readKeys64 = claims.readKeys64 ?? []
  const encodedList = 'an array of unpadded base64url strings'
  if (!isEncodedList(read64)) return needs('read64', encodedList)
  if (!isEncodedList(readKeys64)) return needs('readKeys64', encodedList)
  const binary = {
    readRows64: claims.readRows64 ?? undefined,
    ...(read64.length > 0 && { read64 }),
    ...(readKeys64.length > 0 && { readKeys64 })
  }
  const times = { iat: Math.floor(iat), exp: Math.floor(exp), nbf: Math.floor(nbf) }
  const permissions = { read: prefixes('read'), write: prefixes('write'), lock: prefixes('lock') }
  return { iss, aud, sub, ...times, ...permissions, ...binary }
}

/** The result has no fields unless that part of the token is a JSON object. */
function jsonPart(token: string, index: number): Readonly<Record<string, unknown>> {
  const bytes = fromBase64Url(token.slice(0, VISITOR_TOKEN_LENGTH_MAX).split('.')[index] ?? '')
  return Object(jsonValue(bytes))
}
