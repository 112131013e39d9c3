import type { IncomingHttpHeaders } from 'node:http'
import { quote } from '../http/bad-request.ts'
import { OBJECT_CHECKSUMS } from './checksums.ts'
import { noEncryption, notImplemented, S3Error } from './errors.ts'
import { OWNER_ID } from './operations/context.ts'

// A request is refused if it has a condition or an `x-amz-` header that its operation does not
// list. Ignoring the header could do something other than what the client asked for.

const CHECKED = /^(x-amz-(?!meta-)|if-|content-range$)/
const OWNER_CONDITION = /^x-amz-(source-)?expected-bucket-owner$/

const amz = (...names: string[]): string[] => names.map((name) => `x-amz-${name}`)

const ALWAYS_UNDERSTOOD: ReadonlySet<string> = new Set([
  ...amz('algorithm', 'credential', 'date', 'expires', 'signature', 'signedheaders'),
  ...amz('content-sha256', 'decoded-content-length', 'sdk-checksum-algorithm'),
  // Clients also send these to operations on which they have no effect in S3.
  ...amz('checksum-algorithm', 'checksum-mode', 'checksum-type'),
  ...amz('metadata-directive', 'tagging-directive', 'object-annotation-directive'),
  // These describe the client, or offer something that a server need not use.
  ...amz('api-version', 'security-token', 'te', 'user-agent'),
  // No request costs money, and no object is locked or archived.
  ...amz('request-payer', 'bypass-governance-retention', 'optional-object-attributes')
])

/** Headers of unsupported features, with the values that ask for what the store does anyway. */
const DEFAULT_VALUES: ReadonlyMap<string, RegExp> = new Map([
  ['x-amz-acl', /^(private|bucket-owner-(read|full-control))$/],
  ['x-amz-bucket-namespace', /^global$/],
  ['x-amz-bucket-object-lock-enabled', /^false$/i],
  ['x-amz-object-lock-legal-hold', /^OFF$/],
  ['x-amz-object-ownership', /^BucketOwnerEnforced$/],
  ['x-amz-server-side-encryption-bucket-key-enabled', /^false$/i],
  // The objects of these classes can be read at once, unlike those of the archive classes.
  [
    'x-amz-storage-class',
    /^(STANDARD(_IA)?|ONEZONE_IA|REDUCED_REDUNDANCY|INTELLIGENT_TIERING|GLACIER_IR)$/
  ]
])

export const BODY_CHECKSUMS = [...OBJECT_CHECKSUMS, 'x-amz-trailer']
export const WRITE_CONDITIONS = ['if-match', 'if-none-match', 'if-unmodified-since']
export const CONDITIONS = [...WRITE_CONDITIONS, 'if-modified-since']

/** Throws S3Error. `understood` lists the headers of the operation. */
export function checkHeaders(headers: IncomingHttpHeaders, understood: readonly string[]): void {
  for (const [name, given] of Object.entries(headers)) {
    if (!CHECKED.test(name) || ALWAYS_UNDERSTOOD.has(name) || understood.includes(name)) continue
    // Some clients send an empty header for an option that is not set.
    if (given !== '') checkValue(name, String(given))
  }
}

function checkValue(name: string, value: string): void {
  if (OWNER_CONDITION.test(name)) {
    if (value === OWNER_ID) return
    const message = `${name} is ${quote(value)}, but the owner of every bucket is "${OWNER_ID}"`
    throw new S3Error('AccessDenied', message)
  }
  const allowed = DEFAULT_VALUES.get(name)
  if (allowed?.test(value)) return
  if (name.includes('-server-side-encryption')) throw noEncryption()
  if (allowed === undefined) throw notImplemented(`the header ${quote(name)} in this request`)
  throw notImplemented(`${quote(value)} in the header ${name}`)
}
