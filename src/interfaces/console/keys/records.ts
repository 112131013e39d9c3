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
  /** Empty to keep the expiry time and the lease that the key has when the draft is saved. */
  readonly ttl: string
  /** The revision that the draft replaces, or 0 for a new key. */
  readonly revision: number
  /** The saves that have failed, but may have been applied. All copies of a draft share the list. */
  readonly unconfirmed: Write[]
}

interface Write {
  readonly key: ByteString
  readonly bytes: ByteString
  readonly isCounter: boolean
  readonly contentEncoding?: string | undefined
  readonly ttl: Draft['ttl']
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

/** Only a scan tells whether a key is leased to a lock. */
export async function isLeased(api: Api, key: ByteString, signal: AbortSignal): Promise<boolean> {
  const end = key.length < KEY_BYTES_MAX ? toBase64url(`${key}\0`) : undefined
  const query = { ...BASE64URL, prefix: toBase64url(key), end, keysOnly: 'true', leases: 'true' }
  const { entries } = await api.json<{ entries: { leased?: true }[] }>('/v1/kv', { query, signal })
  return entries[0]?.leased ?? false
}

export function draftOf(key: ByteString, stored?: StoredValue): Draft {
  const { bytes = '', revision = 0, type } = stored ?? {}
  const text = decodeText(bytes)
  // Use escapes if a text area would alter or hide anything, such as CRs, invalid bytes or
  // controls.
  const isEscaped = HIDDEN.test(text.replace(/[\n\t]/g, ''))
  const editable = isEscaped ? bytes.split('\n').map(escapeBytes).join('\n') : text
  const value = { text: editable, isEscaped, isCounter: type === 'counter' }
  return { key: escapeBytes(key), ...value, ttl: '', revision, unconfirmed: [] }
}

function bytesOf({ text, isEscaped, isCounter }: Draft): ByteString {
  if (!isCounter) return isEscaped ? unescapeBytes(text) : encodeText(text)
  const number = Number(text.replaceAll(',', ''))
  if (/^\s*[-+]?(\d+|\d{1,3}(,\d{3})+)\s*$/.test(text) && Number.isSafeInteger(number))
    return String(number)
  throw new Error('a counter must be a whole number below 2^53')
}

/**
 * Writes the draft over `revision`, or over an earlier save of it whose response was lost. If
 * somebody else has changed the key, resolves with the stored value instead.
 */
export async function saveDraft(
  api: Api,
  draft: Draft,
  revision: number
): Promise<'saved' | StoredValue | null> {
  const { isCounter, ttl, unconfirmed } = draft
  const key = unescapeBytes(draft.key)
  const wanted = { key, bytes: bytesOf(draft), isCounter, ttl }
  const saveOver = async (replaced: number) => {
    try {
      await write(api, wanted, replaced)
      return 'saved' as const
    } catch (error) {
      if (hasCode(error, 'conflict') || hasCode(error, 'not_found')) return readValue(api, key)
      if (error instanceof ApiError) unconfirmed.push(wanted)
      throw error
    }
  }
  const outcome = await saveOver(revision)
  if (outcome === 'saved' || outcome === null) return outcome
  const isOwn = unconfirmed.some((sent) => sent.key === key && sent.bytes === outcome.bytes)
  return isOwn ? await saveOver(outcome.revision) : outcome
}

/** Writes an earlier value over `current` as an edit does. */
export function putBack(
  api: Api,
  key: ByteString,
  { value = '', valueType, contentEncoding }: KeyVersion,
  current: StoredValue | null
): Promise<void> {
  const content = { bytes: fromJson(value), isCounter: valueType === 'counter', contentEncoding }
  return write(api, { key, ...content, ttl: '' }, current?.revision ?? 0)
}

/** Rejects with `conflict` or `not_found` unless the key is at `revision`. */
async function write(api: Api, wanted: Write, revision: number): Promise<void> {
  const { bytes, contentEncoding } = wanted
  if (checkSize('key', wanted.key, KEY_BYTES_MAX) === '') throw new Error('the key is empty')
  const ttl = parseTtl(wanted.ttl)
  const keepTtl = revision > 0 && wanted.ttl.trim() === '' ? true : undefined
  if (!wanted.isCounter) {
    const body = toArray(checkSize('value', bytes, VALUE_BYTES_MAX))
    const encoding = contentEncoding && { 'content-encoding': contentEncoding }
    const headers = { 'if-match': `"${revision}"`, ...encoding }
    const query = { ...BASE64URL, ttl, keepTtl: keepTtl && 'true' }
    await api.call(pathOf(wanted.key), { method: 'PUT', query, headers, body })
    return
  }
  // Only an increment marks a value as a counter. Without the mark, the msgpack codec misreads it.
  const key = { base64: btoa(wanted.key) }
  const ops = [
    { put: key, value: '0', ttl, keepTtl },
    { increment: key, by: Number(bytes) }
  ]
  const body = JSON.stringify({ if: [{ key, revision }], ops })
  const { committed } = await api.json<{ committed: boolean }>('/v1/txn', { method: 'POST', body })
  if (!committed) throw new ApiError('conflict', 'the counter has changed')
}

/** Without `revision`, deletes whatever the key holds. */
export async function deleteKey(api: Api, key: ByteString, revision?: number): Promise<void> {
  const headers = revision === undefined ? {} : { 'if-match': `"${revision}"` }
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

function parseTtl(ttl: string): number | undefined {
  if (/^\s*(never)?\s*$/i.test(ttl)) return undefined
  const ms = parseTime(ttl)
  if (ms === undefined)
    throw new Error(`the TTL must be a duration such as 30s, 5m or 1h30m, not ${ttl}`)
  return ms
}
