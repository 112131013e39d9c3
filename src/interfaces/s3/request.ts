import type { IncomingHttpHeaders, IncomingMessage } from 'node:http'
import { utf8Text } from '../../base/protocol/bytes.ts'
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
  const [, urlPath, search = ''] = /^(\/[^?]*)(.*)$/s.exec(raw.url ?? '') ?? []
  if (urlPath === undefined) throw new S3Error('InvalidURI', 'the path must begin with a slash')
  const query = parseQuery(search)
  const headers = { ...raw.headers }
  for (const [name, value] of query) {
    if (/^(x-amz-|content-(type|md5)$)/i.test(name))
      headers[name.toLowerCase()] ??= toHeaderValue(value)
  }
  const host = parseHost(headers.host, domains)
  return { raw, host, urlPath, query, headers, ...objectNameOf(host, urlPath) }
}

/** Returns the request with another encoding of its path. */
export function withUrlPath(request: S3Request, urlPath = request.urlPath): S3Request {
  if (urlPath === request.urlPath) return request
  return { ...request, urlPath, ...objectNameOf(request.host, urlPath) }
}

const objectNameOf = (host: Host, urlPath: string): ObjectName =>
  parseObjectName(host.style === 'virtual-hosted' ? uriEncode(host.bucket) + urlPath : urlPath)

/** Parses `BUCKET/KEY`, which is URL-encoded and may begin with a slash. */
export function parseObjectName(encoded: string): ObjectName {
  const [, bucket = '', key = ''] = /^\/?([^/]*)\/?(.*)$/s.exec(decodeName(encoded)) ?? []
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

/** Decodes a header that contains names. An absent one is empty. */
export const headerTextOf = (request: S3Request, name: string): string =>
  decodeUtf8(Buffer.from(headerOf(request, name) ?? '', 'latin1'), name)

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

/** Refuses invalid UTF-8, because a replacement character would name another object. */
export function decodeUtf8(bytes: Uint8Array, subject: string): string {
  const text = utf8Text(bytes)
  if (text !== undefined) return text
  throw new S3Error('InvalidArgument', `${subject} is not valid UTF-8`)
}

/** Refuses the invalid UTF-8 that `URLSearchParams` would replace. */
export function parseQuery(text: string): URLSearchParams {
  for (const [escaped] of text.matchAll(/(?:%[89a-f][\da-f])+/gi)) uriDecode(escaped)
  return new URLSearchParams(text)
}

/** Amazon S3 reads `+` as a space not only in a query, but also in a path or copy source. */
export const decodeName = (text: string): string => uriDecode(text.replaceAll('+', ' '))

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
