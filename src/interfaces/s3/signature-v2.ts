import { createHmac } from 'node:crypto'
import { S3Error } from './errors.ts'
import { headerOf, type S3Request, toHeaderValue } from './request.ts'
import { checkSignature, type Signature } from './signature.ts'

// AWS Signature Version 2, which boto3 and s3cmd use by default for presigned URLs and forms.

/**
 * The query parameters that the signature covers. They include all that select an operation which
 * writes.
 */
const SIGNED_PARAMETER = new RegExp(
  '^(accelerate|acl|cors|delete|lifecycle|location|logging|notification|object-lock|partNumber|' +
    'policy|replication|requestPayment|response-.*|tagging|uploadId|uploads|versionId|' +
    'versioning|versions|website)$'
)

/** Throws S3Error. */
export function urlSignatureV2(request: S3Request, now: number): Signature {
  const parameter = (name: string): string => {
    const value = request.query.get(name)
    if (value !== null) return value
    throw new S3Error('AccessDenied', `the presigned URL lacks the parameter ${name}`)
  }
  const [expires, signature] = [parameter('Expires'), parameter('Signature')]
  if (!/^\d+$/.test(expires)) {
    throw new S3Error('AccessDenied', 'Expires must be a time in seconds since the epoch')
  }
  if (now > Number(expires) * 1_000) throw new S3Error('AccessDenied', 'the URL has expired')
  const head = [
    request.raw.method,
    headerOf(request, 'content-md5') ?? '',
    headerOf(request, 'content-type') ?? '',
    expires,
    ...canonicalHeaders(request)
  ]
  const verify = (secret: string): undefined => {
    const signatures = canonicalResources(request).map((resource) =>
      sign(secret, Buffer.from([...head, resource].join('\n'), 'latin1'))
    )
    checkSignature(signature, signatures, "that the request's Content-Type is the signed one")
  }
  return { keyId: parameter('AWSAccessKeyId'), verify }
}

/** The signature of a form's policy. */
export function policySignatureV2(field: (name: string) => string): Signature {
  const [policy, signature] = [Buffer.from(field('policy')), field('signature')]
  const verify = (secret: string): undefined => {
    checkSignature(signature, sign(secret, policy), 'that the policy is unchanged')
  }
  return { keyId: field('awsaccesskeyid'), verify }
}

const sign = (secret: string, text: Uint8Array): string =>
  createHmac('sha1', secret).update(text).digest('base64')

function canonicalHeaders(request: S3Request): string[] {
  const names = Object.keys(request.headers).filter((name) => name.startsWith('x-amz-'))
  return names.sort().map((name) => {
    const line = `${name}:${headerOf(request, name)?.replace(/^ +| +$/g, '')}`
    // Otherwise a query parameter could absorb a signed header, which would then have no effect.
    if (!name.includes(':') && !line.includes('\n')) return line
    throw new S3Error('InvalidArgument', 'an x-amz- parameter is not a valid header')
  })
}

/** Clients differ in whether they sign the path of a bucket with a final slash. */
function canonicalResources({ host, urlPath, query, bucket, key }: S3Request): string[] {
  const parameters = [...query]
    .filter(([name]) => SIGNED_PARAMETER.test(name))
    .sort(([a], [b]) => Number(a > b) - Number(a < b))
    .map(([name, value]) => (value === '' ? name : `${name}=${value}`))
  const search = parameters.length > 0 ? toHeaderValue(`?${parameters.join('&')}`) : ''
  const path = host.style === 'virtual-hosted' ? `/${bucket}${urlPath}` : urlPath
  const paths = key === '' ? [path.replace(/\/?$/, '/'), path] : [path]
  return paths.map((one) => one + search)
}
