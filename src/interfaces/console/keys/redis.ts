import type { JsonKey, KeyListing } from '../../../base/protocol/inspection/api.ts'
import type { Api } from '../connection/api.ts'
import { type ByteString, encodeText, fromJson, toBase64url } from '../text/bytes.ts'

export interface RedisValue {
  readonly type: string
  /** A string as it is, and a collection as JSON. */
  readonly bytes: ByteString
  /** False if `bytes` have only the first page. */
  readonly isWhole: boolean
}

interface Page {
  readonly type: string
  readonly value: unknown
  readonly cursor?: string
}

/** The prefixes of client/redis/key-layout.ts, which cannot be loaded in a browser. */
const STORED_KEY = /^(?:\{redis:(\d+)\}|redis:(\d+):)(.+)$/s
/** The prefix of database 0, which most programs use. */
export const HOME_PREFIX = '{redis:0}'

/** Whether any key starts with `prefix`. With a {tag} in it, this reads a single partition. */
export async function hasKeys(api: Api, prefix: ByteString, signal: AbortSignal): Promise<boolean> {
  const query = { encoding: 'base64url', delimiter: '', prefix: toBase64url(prefix), limit: 1 }
  return (await api.json<KeyListing>('/v1/kv', { query, signal })).entries.length > 0
}

/**
 * Returns undefined if the key is in no Redis database, as after a restore under another prefix.
 */
export async function readRedisValue(
  api: Api,
  storedKey: ByteString
): Promise<RedisValue | undefined> {
  const [, home, spread, key] = STORED_KEY.exec(storedKey) ?? []
  if (key === undefined) return undefined
  const { type, value, cursor } = await api.json<Page>(
    `/v1/redis/${home ?? spread}/${toBase64url(key)}`,
    { query: { encoding: 'base64url', cursor: 0 } }
  )
  const bytes = type === 'string' ? fromJson(value as JsonKey) : encodeText(JSON.stringify(value))
  return { type, bytes, isWhole: cursor === undefined }
}
