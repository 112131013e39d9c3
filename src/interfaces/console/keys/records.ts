import { parseDuration } from '../../../base/platform/units.ts'
import type {
  JsonKey,
  KeyLocation,
  KeyOwner,
  KeyVersion,
  Layer
} from '../../../base/protocol/inspection/api.ts'
import { KEY_BYTES_MAX, VALUE_BYTES_MAX } from '../../../base/protocol/limits.ts'
import { type Api, ApiError, hasCode } from '../connection/api.ts'
import {
  type ByteString,
  decodeText,
  encodeText,
  escapeBytes,
  fromArray,
  fromJson,
  HIDDEN,
  toArray,
  toBase64url,
  unescapeBytes
} from '../text/bytes.ts'
import { duration } from '../text/format.ts'

export interface StoredValue {
  readonly bytes: ByteString
  readonly revision: number
  /** The expiry time in Unix ms, on the browser's clock. */
  readonly expiresAt: number | undefined
  readonly contentEncoding: string | undefined
  /** The header `keymesh-value-type`. */
  readonly type: string | null
}

export interface Draft {
  /** With `\xNN` escapes. */
  readonly key: string
  readonly text: string
  /** Whether `text` has `\xNN` escapes too. */
  readonly isEscaped: boolean
  readonly isCounter: boolean
  readonly ttl: string
  /** The key's current expiry time. Saving keeps it unless the user has edited `ttl`. */
  readonly expiresAt: number | undefined
  /** The revision that the draft replaces, or 0 for a new key. */
  readonly revision: number
}

/** Unsaved edits by key, kept while the user visits other views. A new key's draft is under ''. */
export const drafts = new Map<ByteString, Draft>()

export const BASE64URL = { encoding: 'base64url' } as const

const pathOf = (key: ByteString): string => `/v1/kv/${toBase64url(key)}`

export function locate(api: Api, key: ByteString, signal: AbortSignal): Promise<KeyLocation> {
  return api.json('/v1/cluster/locate', { query: { ...BASE64URL, key: toBase64url(key) }, signal })
}

/** Resolves with null if the key, or prefix, belongs to no layer. */
export async function findLayer(api: Api, key: ByteString): Promise<Layer | null> {
  const query = { ...BASE64URL, key: toBase64url(key.slice(0, KEY_BYTES_MAX)) }
  return (await api.json<KeyOwner>('/v1/layer', { query })).layer ?? null
}

/** Resolves with null if the key does not exist. */
export async function readValue(api: Api, key: ByteString): Promise<StoredValue | null> {
  try {
    const response = await api.call(pathOf(key), { query: BASE64URL })
    const { headers } = response
    const expiresIn = headers.get('keymesh-expires-in')
    const expiresAt = expiresIn === null ? undefined : Date.now() + Number(expiresIn)
    const contentEncoding = headers.get('content-encoding') ?? undefined
    const metadata = {
      revision: Number(headers.get('keymesh-revision')),
      expiresAt,
      contentEncoding,
      type: headers.get('keymesh-value-type')
    }
    const bytes =
      contentEncoding === undefined
        ? fromArray(new Uint8Array(await response.arrayBuffer()))
        : await readEncoded(api, key)
    return bytes === undefined ? null : { ...metadata, bytes }
  } catch (error) {
    if (!hasCode(error, 'not_found')) throw error
    return null
  }
}

/**
 * Reads a compressed value with a transaction, because the browser would decompress a GET response.
 */
async function readEncoded(api: Api, key: ByteString): Promise<ByteString | undefined> {
  const body = JSON.stringify({ ops: [{ get: { base64: btoa(key) } }] })
  const { results } = await api.json<{ results: ({ value: JsonKey } | null)[] }>('/v1/txn', {
    method: 'POST',
    body
  })
  return results[0] ? fromJson(results[0].value) : undefined
}

export function draftOf(key: ByteString, stored?: StoredValue): Draft {
  const { bytes = '', revision = 0, expiresAt } = stored ?? {}
  const text = decodeText(bytes)
  // Use escapes if a text area would alter or hide anything, such as CRs, invalid bytes or
  // controls.
  const isEscaped = HIDDEN.test(text.replace(/[\n\t]/g, ''))
  const ttl = expiresAt === undefined ? '' : duration(Math.max(1_000, expiresAt - Date.now()))
  const editable = isEscaped ? bytes.split('\n').map(escapeBytes).join('\n') : text
  const isCounter = stored?.type === 'counter'
  return { key: escapeBytes(key), text: editable, isEscaped, isCounter, ttl, expiresAt, revision }
}

export const bytesOf = ({ text, isEscaped }: Draft): ByteString =>
  isEscaped ? unescapeBytes(text) : encodeText(text)

/** Rejects with `conflict` unless the key is at the draft's revision. */
export async function saveDraft(api: Api, draft: Draft): Promise<void> {
  const key = checkSize('key', unescapeBytes(draft.key), KEY_BYTES_MAX)
  if (key === '') throw new Error('the key is empty')
  if (draft.isCounter) return await saveCounter(api, key, draft)
  await saveBytes(api, key, draft, { bytes: bytesOf(draft), contentEncoding: undefined })
}

/** Takes only the revision and the TTL from `draft`. */
async function saveBytes(
  api: Api,
  key: ByteString,
  draft: Draft,
  { bytes, contentEncoding }: Pick<StoredValue, 'bytes' | 'contentEncoding'>
): Promise<void> {
  const body = toArray(checkSize('value', bytes, VALUE_BYTES_MAX))
  const headers = {
    'if-match': `"${draft.revision}"`,
    ...(contentEncoding && { 'content-encoding': contentEncoding })
  }
  await api.call(pathOf(key), {
    method: 'PUT',
    query: { ...BASE64URL, ttl: ttlOf(draft) },
    headers,
    body
  })
}

/**
 * Only an increment marks a value as a counter. Without the mark, the msgpack codec misreads it.
 */
async function saveCounter(api: Api, name: ByteString, draft: Draft): Promise<void> {
  const by = /^\s*[-+]?(\d+|\d{1,3}(,\d{3})+)\s*$/.test(draft.text)
    ? Number(draft.text.replaceAll(',', ''))
    : undefined
  if (!Number.isSafeInteger(by))
    throw new Error(
      'a counter must be a whole number below 2^53; delete the key to store another value'
    )
  const key = { base64: btoa(name) }
  const body = JSON.stringify({
    if: [{ key, revision: draft.revision }],
    ops: [
      { put: key, value: '0', ttl: ttlOf(draft) },
      { increment: key, by }
    ]
  })
  const { committed } = await api.json<{ committed: boolean }>('/v1/txn', { method: 'POST', body })
  if (!committed) throw new ApiError('conflict', 'the counter has changed')
}

/** Writes an earlier value over `current` as an edit does, or rejects with `conflict`. */
export function putBack(
  api: Api,
  key: ByteString,
  { value = '', valueType, contentEncoding }: KeyVersion,
  current: StoredValue | null
): Promise<void> {
  const draft = draftOf(key, current ? { ...current, bytes: '' } : undefined)
  const bytes = fromJson(value)
  if (valueType === 'counter') return saveCounter(api, key, { ...draft, text: bytes })
  return saveBytes(api, key, draft, { bytes, contentEncoding })
}

export async function deleteKey(api: Api, key: ByteString, revision: number): Promise<void> {
  const headers = { 'if-match': `"${revision}"` }
  await api.call(pathOf(key), { method: 'DELETE', query: BASE64URL, headers })
}

/**
 * Checks the size before sending. If the node refused the request during the upload, the browser
 * would report only a network error.
 */
function checkSize(name: string, bytes: ByteString, max: number): ByteString {
  if (bytes.length <= max) return bytes
  throw new Error(`the ${name} has ${bytes.length} bytes; the maximum is ${max}`)
}

/** Like `parseDuration`, but also accepts `min`, which the console prints for minutes. */
export const parseTime = (text: string): number | undefined =>
  parseDuration(text.trim().toLowerCase().replace('min', 'm'))

function ttlOf({ ttl, expiresAt = 0 }: Draft): number | undefined {
  const remainingMs = expiresAt - Date.now()
  if (remainingMs > 0) return remainingMs
  if (/^\s*(never)?\s*$/i.test(ttl)) return undefined
  const ms = parseTime(ttl)
  if (ms === undefined)
    throw new Error(`the TTL must be a duration such as 30s, 5m or 1h30m, not ${ttl}`)
  return ms
}
