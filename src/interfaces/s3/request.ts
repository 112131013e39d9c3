import type { IncomingHttpHeaders, IncomingMessage } from 'node:http'
import { quote } from '../http/bad-request.ts'
import { S3Error } from './errors.ts'
import { type Host, parseHost } from './host.ts'

const KEY_BYTES_MAX = 1_024

export interface ObjectName {
  /** Empty in a request for the list of buckets. */
  readonly bucket: string
  /** Empty in a request for a bucket. */
  readonly key: string
}

export interface S3Request extends ObjectName {
  readonly raw: IncomingMessage
  readonly host: Host
  /** The path of the URL, still percent-encoded. */
  readonly urlPath: string
  readonly query: URLSearchParams
  /** Includes the headers that a presigned URL has in its query. */
  readonly headers: IncomingHttpHeaders
}

/** Does not use `URL`, which would resolve the `..` segments that a key may contain. */
export function parseRequest(raw: IncomingMessage, domains: readonly string[]): S3Request {
  const [, urlPath, search] = /^(\/[^?]*)(.*)$/s.exec(raw.url ?? '') ?? []
  if (urlPath === undefined) throw new S3Error('InvalidURI', 'the path must begin with a slash')
  const query = new URLSearchParams(search)
  const headers = { ...raw.headers }
  for (const [name, value] of query) {
    if (/^(x-amz-|content-(type|md5)$)/i.test(name))
      headers[name.toLowerCase()] ??= toHeaderValue(value)
  }
  const host = parseHost(headers.host, domains)
  const path = host.style === 'virtual-hosted' ? uriEncode(host.bucket) + urlPath : urlPath
  return { raw, host, urlPath, query, headers, ...parseObjectName(path) }
}

/** Parses `BUCKET/KEY`, which is percent-encoded and may begin with a slash. */
export function parseObjectName(encoded: string): ObjectName {
  const [, bucket = '', key = ''] = /^\/?([^/]*)\/?(.*)$/s.exec(uriDecode(encoded)) ?? []
  if (bucket === '' && key !== '') throw new S3Error('InvalidURI', 'the bucket name is empty')
  return { bucket, key: checkKey(key) }
}

export function checkKey(key: string): string {
  const size = Buffer.byteLength(key)
  if (size <= KEY_BYTES_MAX) return key
  throw new S3Error('KeyTooLongError', `the key has ${size} bytes; the maximum is ${KEY_BYTES_MAX}`)
}

/** A bucket is a top-level folder of the file store. */
export const pathOf = ({ bucket, key }: ObjectName): string => `${bucket}/${key}`

/** The URL of the request without its query. */
export const urlOf = ({ raw, urlPath }: S3Request): string =>
  `${'encrypted' in raw.socket ? 'https' : 'http'}://${raw.headers.host}${urlPath}`

export const headerOf = ({ headers }: S3Request, name: string): string | undefined =>
  headers[name]?.toString()

export const hasBody = ({ headers }: Pick<S3Request, 'headers'>): boolean =>
  Number(headers['content-length']) > 0 || headers['transfer-encoding'] !== undefined

/** Encodes text as UTF-8 with one character per byte, which is how Node.js represents headers. */
export const toHeaderValue = (text: string): string => Buffer.from(text).toString('latin1')

export const integerOf = ({ query }: S3Request, name: string, absent: number): number =>
  parseInteger(name, query.get(name)) ?? absent

export function parseInteger(name: string, text: string | null | undefined): number | undefined {
  if (!text) return undefined
  if (/^\d{1,15}$/.test(text)) return Number(text)
  throw new S3Error('InvalidArgument', `${name} must be a whole number, not ${quote(text)}`)
}

export function uriDecode(text: string): string {
  try {
    return decodeURIComponent(text)
  } catch {
    throw new S3Error('InvalidURI', `${quote(text)} is not percent-encoded UTF-8`)
  }
}

/** Encodes all but the unreserved characters of RFC 3986. */
export const uriEncode = (text: string): string =>
  encodeURIComponent(text).replace(
    /[!'()*]/g,
    (character) => `%${character.charCodeAt(0).toString(16).toUpperCase()}`
  )
