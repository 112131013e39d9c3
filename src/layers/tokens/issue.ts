import { SignJWT } from 'jose/jwt/sign'
import { KEY_PERMISSIONS } from '../../base/protocol/access/policy.ts'
import { invalid } from '../../base/protocol/errors.ts'
import { toBase64Url } from '../../client/auth/base64url.ts'
import { parseToken } from '../../client/auth/token.ts'
import {
  isPrefixList,
  isSubject,
  SUBJECT_RULE,
  VISITOR_HEADER,
  VISITOR_TOKEN_LENGTH_MAX,
  VISITOR_TTL_MS_MAX,
  type VisitorClaims
} from '../../client/auth/visitor-token.ts'
import { checkNames } from '../../client/calls/arguments.ts'
import { issuerKeysOf } from './issuer-keys.ts'
import { checkReads, compactClaims } from './read-claims.ts'

/** Options of `issueToken`. A prefix counts only as far as the issuer has the same permission. */
export interface IssueOptions {
  /** Names the visitor, in 1 to 128 printable ASCII characters without spaces. */
  subject: string
  /** The prefixes and keys that the visitor may get, scan and watch; see a table's `grant`. */
  read?: readonly (string | Uint8Array | { readonly key: string | Uint8Array })[] | undefined
  /** The prefixes of the keys that the visitor may put and delete. */
  write?: readonly string[] | undefined
  /** The prefixes of the locks that the visitor may take. */
  lock?: readonly string[] | undefined
  /** How long the token is valid, in milliseconds: from 1 s to 24 hours. Default: 15 minutes. */
  ttl?: number | undefined
}

const TTL_MS_MIN = 1_000
const TTL_MS_DEFAULT = 15 * 60_000

/**
 * Signs a short-lived token for a visitor, without contacting the cluster. `issuerToken` is what
 * `keymesh user add NAME --issuer` printed, and must stay on the server.
 * @example
 * const token = await issueToken(issuerToken, { subject: 'ada', read: ['orders/ada/'] })
 */
export async function issueToken(issuerToken: string, options: IssueOptions): Promise<string> {
  const issuer = typeof issuerToken === 'string' ? parseToken(issuerToken.trim()) : undefined
  if (issuer === undefined)
    throw invalid('the first argument must be a token from "keymesh user add NAME --issuer"')
  const { subject, ttl, reads, write, lock } = checkOptions(options)
  const { privateKey, publicKey } = await issuerKeysOf(issuer.secret)
  const now = Date.now()
  const claims = {
    iss: toBase64Url(publicKey),
    aud: toBase64Url(issuer.identity),
    sub: subject,
    iat: Math.floor(now / 1_000),
    exp: Math.ceil((now + ttl) / 1_000),
    write,
    lock
  }
  const token = await new SignJWT({ ...claims, ...compactClaims(reads) } satisfies VisitorClaims)
    .setProtectedHeader(VISITOR_HEADER)
    .sign(privateKey)
  if (token.length <= VISITOR_TOKEN_LENGTH_MAX) return token
  throw invalid(
    `the token would have ${token.length} characters; the maximum is ` +
      `${VISITOR_TOKEN_LENGTH_MAX}. Use fewer or shorter prefixes and granted values, and pass ` +
      "each table's grant unchanged"
  )
}

function checkOptions(options: IssueOptions) {
  checkNames(options, ['subject', ...KEY_PERMISSIONS, 'ttl'])
  const { subject, read = [], write = [], lock = [], ttl = TTL_MS_DEFAULT } = options
  const reads = checkReads(read)
  const checked = { write, lock }
  if (!isSubject(subject)) throw invalid(`subject must have ${SUBJECT_RULE}`)
  const malformed = (['write', 'lock'] as const).find(
    (permission) => !isPrefixList(checked[permission])
  )
  if (malformed !== undefined) throw invalid(`${malformed} must be an array of well-formed strings`)
  if (read.length + write.length + lock.length === 0)
    throw invalid('a token needs at least one prefix; pass read, write or lock')
  if (!Number.isFinite(ttl) || ttl < TTL_MS_MIN || ttl > VISITOR_TTL_MS_MAX)
    throw invalid(`ttl must be a number of ms from ${TTL_MS_MIN} to ${VISITOR_TTL_MS_MAX}`)
  return { subject, ttl, reads, write, lock }
}
