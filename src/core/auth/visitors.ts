import { errorMessage } from '../../base/platform/errors.ts'
import { LruMap } from '../../base/platform/lru-map.ts'
import { isExpired, type KeyPermission, type Role } from '../../base/protocol/access/policy.ts'
import { visitorPrincipal } from '../../base/protocol/access/principal.ts'
import { metadataOf } from '../../base/protocol/access/row-grants.ts'
import { Malformed, utf8 } from '../../base/protocol/bytes.ts'
import { type Failure, failure } from '../../base/protocol/errors.ts'
import { hex } from '../../base/protocol/ids.ts'
import { spanOfPrefix } from '../../base/protocol/reads/scan.ts'
import { RETRY_MS } from '../../base/protocol/timing.ts'
import { fromBase64Url } from '../../client/auth/base64url.ts'
import { sha256 } from '../../client/auth/cryptography.ts'
import {
  parseVisitorToken,
  VISITOR_TTL_MS_MAX,
  type VisitorClaims
} from '../../client/auth/visitor-token.ts'
import type { Account, Accounts } from './accounts.ts'
import type { Origin } from './audit-log.ts'
import type { Credentials } from './caller.ts'
import { GrantedRows } from './granted-rows.ts'
import { type FurtherReads, Permissions } from './permissions.ts'

/** Whether a JWT is signed with `publicKey` (base64url). Checks no claim. */
export type VerifyToken = (token: string, publicKey: string) => Promise<boolean>

interface VisitorsDeps {
  readonly accounts: () => Accounts
  /** The cluster time. */
  readonly time: () => number
  /** Without it, all visitors are refused. */
  readonly verifyToken?: VerifyToken | undefined
}

const VERIFIED_TOKENS_MAX = 10_000
/** Applies to HTTP, where a connection can pipeline logins. Other connections have only one. */
const PENDING_LOGINS_MAX = 1_024
/** How far an issuer's clock may be ahead. A token would be valid for that much longer. */
const CLOCK_SKEW_MS_MAX = 5 * 60_000
/**
 * A visitor's lock may have this TTL, or the whole lifetime of its token if that is longer. The
 * time that the token has left cannot be the limit, because a page holds its locks across a
 * refresh.
 */
export const SHORT_LOCK_TTL_MS = 60_000

const refusal = (reason: string): Failure =>
  failure('unauthenticated', `the visitor token ${reason}`)

const TIME_ADVICE = "check its issuer's clock, and that the unit is seconds"
const IN_FUTURE = refusal(`is dated over 5 minutes in the future (claim iat); ${TIME_ADVICE}`)
const NOT_YET = refusal('is not valid yet (claim nbf)')
const INVALID = refusal('has a signature that does not match the key in its claim iss')
const EXPIRED = refusal('has expired (claim exp); get a new one from its issuer')
const TOO_LONG = refusal(`is valid for over 24 hours (claim exp); ${TIME_ADVICE}`)
const OTHER_CLUSTER = refusal('is for another cluster (claim aud)')
const NOT_FOR_REDIS = refusal('does not work with Redis; use the token of a user')
const NO_ISSUER = refusal(
  "has no current issuer (claim iss): that user's token has expired or been replaced, or was " +
    'created without --issuer'
)
const BUSY: Failure = {
  ...failure('overloaded', 'too many visitors are logging in; retry later'),
  retryAfterMs: RETRY_MS
}

/** Authenticates the callers whose tokens a user has signed. */
export class Visitors {
  readonly #deps: VisitorsDeps
  /** By hash. Behind a proxy, almost every HTTP request is a login. */
  readonly #verified = new LruMap<string, true>(VERIFIED_TOKENS_MAX)
  #pendingLogins = 0
  #lastExpiry = 0

  constructor(deps: VisitorsDeps) {
    this.#deps = deps
  }

  /** When an accepted token may next expire, or Infinity. They expire at whole seconds. */
  nextExpiry(now: number): number {
    return now < this.#lastExpiry ? (Math.floor(now / 1_000) + 1) * 1_000 : Number.POSITIVE_INFINITY
  }

  login(token: string, { via }: Origin, done: (result: Credentials | Failure) => void): void {
    const { verifyToken } = this.#deps
    if (via === 'redis') return done(NOT_FOR_REDIS)
    const claims = parseVisitorToken(token)
    if (typeof claims === 'string') return done(refusal(claims))
    if (verifyToken === undefined) return done(INVALID)
    const hash = hex(sha256(token))
    if (this.#verified.get(hash)) return done(this.#credentialsOf(claims))
    const issuer = this.#issuerOf(claims)
    if ('code' in issuer) return done(issuer)
    if (via === 'http' && this.#pendingLogins >= PENDING_LOGINS_MAX) return done(BUSY)
    this.#pendingLogins++
    void verifyToken(token, claims.iss).then(
      (isValid) => {
        this.#pendingLogins--
        if (isValid) this.#verified.set(hash, true)
        done(isValid ? this.#credentialsOf(claims) : INVALID)
      },
      (error: unknown) => {
        this.#pendingLogins--
        done(refusal(`could not be verified: ${errorMessage(error)}`))
      }
    )
  }

  /** Checks everything that can change with the time or the policy. */
  #issuerOf({ iss, aud, iat, exp, nbf = 0 }: VisitorClaims): Account | Failure {
    const now = this.#deps.time()
    const latest = now + CLOCK_SKEW_MS_MAX
    if (now >= exp * 1_000) return EXPIRED
    if (iat * 1_000 > latest) return IN_FUTURE
    // Libraries set `nbf` to the time of issue, by a clock that may be ahead. A later one is meant.
    if (nbf > iat + 1 && now < nbf * 1_000) return NOT_YET
    if (exp * 1_000 > latest + VISITOR_TTL_MS_MAX) return TOO_LONG
    const accounts = this.#deps.accounts()
    if (!accounts.hasIdentity(aud)) return OTHER_CLUSTER
    const issuer = accounts.withIssuerKey(iss)
    return issuer === undefined || isExpired(issuer.token, now) ? NO_ISSUER : issuer
  }

  #credentialsOf(claims: VisitorClaims): Credentials | Failure {
    const first = this.#issuerOf(claims)
    if ('code' in first) return first
    const rows = rowsOf(claims)
    if (rows !== undefined && 'code' in rows) return rows
    this.#lastExpiry = Math.max(this.#lastExpiry, claims.exp * 1_000)
    let known = first
    let permissions = intersection(claims, first.permissions, rows)
    const resolve = (): Permissions | Failure => {
      const issuer = this.#issuerOf(claims)
      if ('code' in issuer) return issuer
      if (issuer !== known) permissions = intersection(claims, issuer.permissions, rows)
      known = issuer
      return permissions
    }
    const principal = visitorPrincipal(first.name, claims.sub)
    const lockTtlMsMax = Math.max(SHORT_LOCK_TTL_MS, (claims.exp - claims.iat) * 1_000)
    return { user: principal, principal, resolve, lockTtlMsMax, expiresAt: claims.exp * 1_000 }
  }
}

function rowsOf({ readRows64 }: VisitorClaims): GrantedRows | Failure | undefined {
  if (readRows64 === undefined) return undefined
  const encoded = typeof readRows64 === 'string' && fromBase64Url(readRows64)
  if (!encoded) return refusal('needs the claim readRows64 to be an unpadded base64url string')
  try {
    return new GrantedRows(encoded)
  } catch (error) {
    if (!(error instanceof Malformed)) throw error
    return refusal(`has a malformed claim readRows64: ${error.message}`)
  }
}

/** What both the token and its issuer allow. Of two prefixes that overlap, that is the longer. */
function intersection(claims: VisitorClaims, issuer: Permissions, rows?: GrantedRows): Permissions {
  const decode = (list: readonly string[] = []) => list.flatMap((one) => fromBase64Url(one) ?? [])
  const metadata = rows?.tables.map(metadataOf) ?? []
  const binary = [...decode(claims.read64), ...metadata.map(({ prefix }) => prefix)]
  const keys = [...decode(claims.readKeys64), ...metadata.map(({ key }) => key)].filter((key) =>
    issuer.allows({ permission: 'read', key })
  )
  const claimed = onPrefixes((permission) => [
    ...claims[permission].map((prefix) => utf8(prefix)),
    ...(permission === 'read' ? binary : [])
  ])
  const common = (permission: KeyPermission) => {
    const covered = (inner: Permissions, outer: Permissions) =>
      inner.roles
        .flatMap((role) => role[permission])
        .filter((prefix) => outer.allows({ permission, span: spanOfPrefix(prefix) }))
    return [...covered(claimed, issuer), ...covered(issuer, claimed)]
  }
  return onPrefixes(common, issuer.rate, { keys, rows, issuer })
}

function onPrefixes(
  prefixes: (permission: KeyPermission) => Role['read'],
  rate?: number,
  further?: FurtherReads
): Permissions {
  const keys = { read: prefixes('read'), write: prefixes('write'), lock: prefixes('lock') }
  return new Permissions([{ ...keys, monitor: false, admin: false, rate }], further)
}
