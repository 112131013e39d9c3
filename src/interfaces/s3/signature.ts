import { createHmac, hash } from 'node:crypto'
import { isSameHeader } from '../http/access/credentials.ts'
import { S3Error } from './errors.ts'
import { decodeName, hasBody, headerOf, type S3Request, uriEncode } from './request.ts'

// AWS Signature Version 4, in the Authorization header, the query of a presigned URL or a form.

const ALGORITHM = 'AWS4-HMAC-SHA256'
export const UNSIGNED_PAYLOAD = 'UNSIGNED-PAYLOAD'
const EMPTY_HASH = hash('sha256', '')
const SKEW_MINUTES_MAX = 15
const EXPIRES_SECONDS_MAX = 7 * 86_400
const TIME = /^(\d{4})(\d\d)(\d\d)T(\d\d)(\d\d)(\d\d)Z$/

/** What a request says about its signature. */
interface Authorization {
  readonly keyId: string
  /** `DATE/REGION/s3/aws4_request`. Any region is accepted. */
  readonly scope: string
  readonly time: string
  readonly signedHeaders: readonly string[]
  readonly signature: string
  /** The SHA-256 of the body in hex, or a word that says how the body is sent. */
  readonly payloadHash: string
}

/** A signature whose fields have passed the checks that need no secret key. */
export interface Signature {
  readonly keyId: string
  /** Returns what verifies the chunks of the body, if they can be signed. Throws S3Error. */
  verify(secret: string): SignatureChain | undefined
}

interface RequestTarget {
  readonly method: string
  readonly urlPath: string
  readonly query: Iterable<readonly [string, string]>
}

/** Throws S3Error. */
export function requestSignature(request: S3Request, now: number): Signature {
  const authorization = parseAuthorization(request, now)
  const { keyId } = authorization
  return { keyId, verify: (secret) => new SignatureChain(request, authorization, secret) }
}

/** The signature of a form's policy. Throws S3Error. */
export function policySignature(field: (name: string) => string): Signature {
  if (field('x-amz-algorithm') !== ALGORITHM) malformed(`x-amz-algorithm must be ${ALGORITHM}`)
  const { keyId, scope } = parseCredential(field('x-amz-credential'), field('x-amz-date'))
  const [policy, signature] = [field('policy'), field('x-amz-signature')]
  const verify = (secret: string): undefined => {
    const expected = hmac(signingKey(secret, scope), policy).toString('hex')
    checkSignature(signature, expected, 'that the policy is unchanged')
  }
  return { keyId, verify }
}

export function checkSignature(
  given: string,
  expected: string | readonly string[],
  advice: string
): void {
  if ([expected].flat().some((one) => isSameHeader(given, one))) return
  const message = `the signature is wrong; check the secret key, and make sure ${advice}`
  throw new S3Error('SignatureDoesNotMatch', message)
}

function parseAuthorization(request: S3Request, now: number): Authorization {
  const { authorization } = request.headers
  const { query } = request
  const isPresigned = authorization === undefined
  const algorithm = isPresigned ? query.get('X-Amz-Algorithm') : authorization.split(' ')[0]
  if (algorithm !== ALGORITHM) {
    throw new S3Error('InvalidRequest', `sign with Signature Version 4 (${ALGORITHM})`)
  }
  const field = (name: string): string =>
    (isPresigned
      ? query.get(`X-Amz-${name}`)
      : new RegExp(`[ ,]${name}=([^ ,]+)`).exec(authorization)?.[1]) ??
    malformed(`${name} is missing`)
  const time = headerOf(request, 'x-amz-date') ?? ''
  checkTime(time, isPresigned ? field('Expires') : undefined, now)
  const { keyId, scope } = parseCredential(field('Credential'), time)
  const signedHeaders = field('SignedHeaders').split(';')
  checkSignedHeaders(request, signedHeaders)
  const payloadHash =
    headerOf(request, 'x-amz-content-sha256') ??
    (isPresigned ? UNSIGNED_PAYLOAD : hashOfNoBody(request))
  return { keyId, scope, time, signedHeaders, signature: field('Signature'), payloadHash }
}

function parseCredential(credential: string, time: string) {
  const [, keyId = '', scope = '', date] =
    /^([^/]*)\/((\d{8})\/[^/]*\/s3\/aws4_request)$/.exec(credential) ?? []
  if (date !== time.slice(0, 8)) malformed('Credential must be KEY/DATE/REGION/s3/aws4_request')
  return { keyId, scope }
}

/**
 * The payload hash when x-amz-content-sha256 is missing, as with older versions of curl. Throws if
 * the request has a body.
 */
function hashOfNoBody(request: S3Request): string {
  if (!hasBody(request)) return EMPTY_HASH
  const advice = `set it to the SHA-256 of the body, or to ${UNSIGNED_PAYLOAD}`
  throw new S3Error('InvalidRequest', `the header x-amz-content-sha256 is missing; ${advice}`)
}

function checkTime(time: string, expires: string | undefined, now: number): void {
  const ageMs = now - Date.parse(time.replace(TIME, '$1-$2-$3T$4:$5:$6Z'))
  if (!TIME.test(time) || Number.isNaN(ageMs)) malformed('X-Amz-Date must be YYYYMMDDTHHMMSSZ')
  if ((expires === undefined ? Math.abs(ageMs) : -ageMs) > SKEW_MINUTES_MAX * 60_000) {
    const message =
      `the request was signed at ${time}, but the node's time is ` +
      `${new Date(now).toISOString()}; the maximum difference is ${SKEW_MINUTES_MAX} minutes`
    throw new S3Error('RequestTimeTooSkewed', message)
  }
  if (expires === undefined) return
  if (!/^-?\d+$/.test(expires) || Number(expires) > EXPIRES_SECONDS_MAX) {
    malformed(`X-Amz-Expires must be at most ${EXPIRES_SECONDS_MAX} seconds`)
  }
  if (ageMs > Number(expires) * 1_000) throw new S3Error('AccessDenied', 'the URL has expired')
}

/**
 * Requires `host` and the `x-amz-` headers to be signed. Otherwise adding `x-amz-copy-source` to a
 * presigned upload could copy any object.
 */
function checkSignedHeaders({ raw }: S3Request, signed: readonly string[]): void {
  // x-amz-content-sha256 is exempt, because the signature always covers the payload's hash.
  const sensitive = Object.keys(raw.headers).filter((name) =>
    /^x-amz-(?!content-sha256$)/.test(name)
  )
  const unsigned = ['host', ...sensitive].find((name) => !signed.includes(name))
  if (unsigned !== undefined) {
    throw new S3Error('AccessDenied', `the signature must cover the header ${unsigned}`)
  }
}

function malformed(message: string): never {
  throw new S3Error('AuthorizationHeaderMalformed', message)
}

/** Verifies the signature of a request, and then those of its chunks. Throws S3Error. */
export class SignatureChain {
  readonly payloadHash: string
  /** The path of the URL, in which a `+` remains only if it was signed as a space. */
  readonly urlPath: string
  readonly #key: Uint8Array
  readonly #context: string
  #previous = ''

  constructor(request: S3Request, authorization: Authorization, secret: string) {
    const { time, scope, signature, payloadHash } = authorization
    this.payloadHash = payloadHash
    this.#key = signingKey(secret, scope)
    this.#context = `${time}\n${scope}`
    const linesFor = (urlPath: string): string[] => {
      const { method = '', headersDistinct } = request.raw
      const target = { method, urlPath, query: request.query }
      const canonical = canonicalRequest(target, headersDistinct, authorization)
      return [hash('sha256', Buffer.from(canonical, 'latin1'))]
    }
    // Clients that are written for MinIO send a plus sign unencoded, but sign it as %2B.
    const literal = request.urlPath.replaceAll('+', '%2B')
    const isLiteral =
      literal !== request.urlPath &&
      isSameHeader(signature, this.#sign(ALGORITHM, linesFor(literal)))
    this.urlPath = isLiteral ? literal : request.urlPath
    this.#verify(ALGORITHM, linesFor(this.urlPath), signature)
  }

  verifyChunk(dataHash: string, signature: string): void {
    this.#verify(`${ALGORITHM}-PAYLOAD`, [this.#previous, EMPTY_HASH, dataHash], signature)
  }

  verifyTrailer(lines: string, signature: string): void {
    this.#verify(`${ALGORITHM}-TRAILER`, [this.#previous, hash('sha256', lines)], signature)
  }

  #verify(algorithm: string, lines: readonly string[], signature: string): void {
    checkSignature(signature, this.#sign(algorithm, lines), 'that no proxy changes the Host header')
    this.#previous = signature
  }

  #sign(algorithm: string, lines: readonly string[]): string {
    return hmac(this.#key, [algorithm, this.#context, ...lines].join('\n')).toString('hex')
  }
}

const hmac = (key: Uint8Array, text: string): Buffer =>
  createHmac('sha256', key).update(text).digest()

const signingKey = (secret: string, scope: string): Uint8Array =>
  scope.split('/').reduce<Uint8Array>(hmac, Buffer.from(`AWS4${secret}`))

function canonicalRequest(
  { method, urlPath, query }: RequestTarget,
  allHeaders: Readonly<Record<string, readonly string[] | undefined>>,
  { signedHeaders, payloadHash }: Pick<Authorization, 'signedHeaders' | 'payloadHash'>
): string {
  const path = urlPath.split('/').map((segment) => uriEncode(decodeName(segment)))
  // Join name and value with a space for now. It sorts before every encoded character, so the pairs
  // are ordered by name first.
  const parameters = [...query]
    .filter(([name]) => name !== 'X-Amz-Signature')
    .map((pair) => pair.map(uriEncode).join(' '))
    .sort()
  const values = new Map(Object.entries(allHeaders))
  const headers = signedHeaders.map(
    (name) => `${name}:${String(values.get(name) ?? '').replace(/[ \t]+/g, ' ')}\n`
  )
  return [
    method,
    path.join('/'),
    parameters.join('&').replaceAll(' ', '='),
    headers.join(''),
    signedHeaders.join(';'),
    payloadHash
  ].join('\n')
}
