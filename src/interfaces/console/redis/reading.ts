import type {
  JsonKey,
  KeyCount,
  KeyListing,
  RedisKeyList
} from '../../../base/protocol/inspection/api.ts'
import type { Api } from '../connection/api.ts'
import { BASE64URL } from '../keys/records.ts'
import { type ByteString, encodeText, fromBase64url, fromJson, toBase64url } from '../text/bytes.ts'
import { count, plural, size } from '../text/format.ts'

export type RedisKey = RedisKeyList['keys'][number]

export interface Selection {
  readonly database: string
  readonly match: ByteString
  readonly start: ByteString
}

export interface KeyPage extends RedisKeyList {
  /** Whether more keys are still being searched for this page. */
  readonly isSearching: boolean
}

export interface ValuePage {
  /** A string as it is, and a collection as JSON. */
  readonly bytes: ByteString
  readonly next: string | undefined
}

const PAGE_KEYS = 100
const ELEMENTS = { hash: 'field', list: 'item', set: 'member', zset: 'member' } as const

/** The prefixes of client/redis/key-layout.ts, which cannot be loaded in a browser. */
export const storedPrefixes = (database: string) =>
  [`{redis:${database}}`, `redis:${database}:`] as const

export function lengthOf({ type, length }: RedisKey): string | undefined {
  if (type === 'string') return undefined
  if (type === 'stream') return `${count(length)} ${length === 1 ? 'entry' : 'entries'}`
  return plural(length, ELEMENTS[type])
}

export const sizeOf = ({ type, size: bytes }: RedisKey): string =>
  (type === 'string' ? '' : '≈\u00a0') + size(bytes)

function list(api: Api, { database, match, start }: Selection, limit: number, signal: AbortSignal) {
  const query = { ...BASE64URL, database, match: toBase64url(match), start: toBase64url(start) }
  return api.json<RedisKeyList>('/v1/redis', { query: { ...query, limit }, signal })
}

/**
 * The node searches only a part of a large database per call, so this calls until it has a page.
 */
export async function findKeys(
  api: Api,
  selection: Selection,
  signal: AbortSignal,
  show: (partial: KeyPage) => void
): Promise<KeyPage> {
  let keys: readonly RedisKey[] = []
  for (let { start } = selection; ;) {
    const page = await list(api, { ...selection, start }, PAGE_KEYS - keys.length, signal)
    keys = [...keys, ...page.keys]
    if (page.next === undefined || keys.length === PAGE_KEYS)
      return { ...page, keys, isSearching: false }
    show({ ...page, keys, isSearching: true })
    start = fromBase64url(page.next)
  }
}

/** Resolves with null if the key does not exist. */
export async function findKey(api: Api, database: string, name: ByteString, signal: AbortSignal) {
  const [first] = (await list(api, { database, match: '', start: name }, 1, signal)).keys
  return first !== undefined && fromBase64url(first.key) === name ? first : null
}

export async function readPage(
  api: Api,
  { database, name, cursor }: { database: string; name: ByteString; cursor: string | undefined },
  signal: AbortSignal
): Promise<ValuePage> {
  const page = await api.json<{ type: string; value: unknown; cursor?: string }>(
    `/v1/redis/${database}/${toBase64url(name)}`,
    { query: { ...BASE64URL, cursor: cursor ?? 0 }, signal }
  )
  const { type, value } = page
  const bytes = type === 'string' ? fromJson(value as JsonKey) : encodeText(JSON.stringify(value))
  return { bytes, next: page.cursor }
}

/** Counts the stored keys with a prefix, and estimates a large number. */
export async function countKeys(
  api: Api,
  prefix: ByteString,
  signal: AbortSignal
): Promise<KeyCount> {
  const query = { ...BASE64URL, delimiter: '', prefix: toBase64url(prefix), limit: 1 }
  return (await api.json<KeyListing>('/v1/kv', { query, signal })).total
}
