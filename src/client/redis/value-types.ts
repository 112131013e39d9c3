/** A Redis string: text if it is valid UTF-8, and bytes otherwise. Numbers are text, too. */
export type RedisText = string | Uint8Array

/** An object, or an array of pairs in the rare case that a name is binary or repeated. */
export type RedisFields = Record<string, RedisText> | (readonly [RedisText, RedisText])[]

/** A Redis value with its type. `expiresIn` is in ms, and absent if the key does not expire. */
export type RedisEntry = { readonly expiresIn?: number } & (
  | { readonly type: 'string'; readonly value: RedisText }
  | { readonly type: 'hash'; readonly value: RedisFields }
  | { readonly type: 'list' | 'set'; readonly value: RedisText[] }
  | { readonly type: 'zset'; readonly value: { member: RedisText; score: number }[] }
  | { readonly type: 'stream'; readonly value: { id: string; fields: RedisFields }[] }
)

/** The value of a Redis key of any type. */
export type RedisValue = RedisEntry['value']
