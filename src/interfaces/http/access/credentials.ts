import type { IncomingHttpHeaders } from 'node:http'
import { hex } from '../../../base/protocol/ids.ts'
import type { Caller } from '../../../core/auth/caller.ts'
import type { Backend } from '../../backend/backend.ts'

/** An authenticated caller, and the backend that checks its permissions. */
export interface Login {
  readonly authorization: string
  readonly caller: Caller
  readonly backend: Backend
}

/**
 * Gives each user their own idempotency keys. The leading NUL, which no header can contain, keeps
 * anonymous callers from sending such a key.
 */
export function scopedIdempotencyKey(login: Login | undefined, key: string): string {
  const scoped = login?.caller.scoped('idempotency', key)
  return scoped === undefined ? key : `\0${hex(scoped)}`
}

/** With Basic, the token is the password, or the user name if there is no password. */
export function tokenIn(authorization: string): string {
  const [, scheme = '', value = ''] = /^(Bearer|Basic) +([^ ]+) *$/i.exec(authorization) ?? []
  if (scheme.toLowerCase() !== 'basic') return value
  const [user = '', ...password] = Buffer.from(value, 'base64').toString().split(':')
  return password.join(':') || user
}

/**
 * Detects possible CSRF: browsers add remembered Basic credentials to requests from other sites.
 */
export function isCrossSiteBasic(headers: IncomingHttpHeaders): boolean {
  const { authorization = '', origin, host, 'sec-fetch-site': site } = headers
  const isCrossSite =
    site === undefined
      ? origin !== undefined && URL.parse(origin)?.host !== host
      : site !== 'same-origin' && site !== 'none'
  return isCrossSite && /^Basic /i.test(authorization)
}

/**
 * Compares in constant time. Behind a proxy, `known` may hold the token of another user who shares
 * the connection.
 */
export function isSameHeader(received: string, known: string): boolean {
  let difference = received.length ^ known.length
  for (let i = 0; i < received.length; i++)
    difference |= received.charCodeAt(i) ^ known.charCodeAt(i)
  return difference === 0
}
