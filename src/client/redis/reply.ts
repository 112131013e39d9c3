/**
 * Bytes held in a string, one byte per character (Latin-1). Such strings compare in byte order and
 * can be keys of a `Map`. All keys, arguments and replies of Redis commands have this form.
 */
export type ByteString = string

/**
 * The reply to a command, independent of the protocol version. A string is a bulk string, a number
 * or bigint is an integer, and `null` is the null bulk string.
 */
export type Reply = ByteString | number | bigint | null | readonly Reply[] | TaggedReply

export type TaggedReply =
  | { readonly kind: 'status'; readonly text: ByteString }
  /** The text begins with the error code, such as `ERR`. */
  | { readonly kind: 'error'; readonly text: ByteString }
  /** A large reply that a worker has already encoded for its connection. */
  | { readonly kind: 'encoded'; readonly text: ByteString }
  /** `*-1` in RESP2. */
  | { readonly kind: 'null-array' }
  /** A bulk string in RESP2. */
  | { readonly kind: 'double'; readonly value: number }
  /** An array in RESP2. */
  | { readonly kind: 'set' | 'push'; readonly items: readonly Reply[] }
  /**
   * The items alternate between key and value.
   *
   * - `map` is a flat array in RESP2 and a map in RESP3.
   * - `pairs` is a flat array in RESP2 and an array of pairs in RESP3.
   * - `paired-map` is an array of pairs in RESP2 and a map in RESP3.
   */
  | { readonly kind: 'map' | 'pairs' | 'paired-map'; readonly items: readonly Reply[] }
  /** 0 or 1 in RESP2. */
  | { readonly kind: 'boolean'; readonly value: boolean }
  /** A bulk string in RESP2. */
  | { readonly kind: 'big-number'; readonly text: ByteString }
  /** A bulk string in RESP2. The format has three characters, such as `txt`. */
  | { readonly kind: 'verbatim'; readonly format: string; readonly text: ByteString }

export const OK: Reply = { kind: 'status', text: 'OK' }
export const NULL_ARRAY: Reply = { kind: 'null-array' }

export const statusReply = (text: ByteString): Reply => ({ kind: 'status', text })
export const errorReply = (text: ByteString): Reply => ({ kind: 'error', text })
export const doubleReply = (value: number): Reply => ({ kind: 'double', value })
export const setReply = (items: readonly Reply[]): Reply => ({ kind: 'set', items })
export const mapReply = (items: readonly Reply[]): Reply => ({ kind: 'map', items })
export const pairsReply = (items: readonly Reply[]): Reply => ({ kind: 'pairs', items })

export function isArrayReply(reply: Reply): reply is readonly Reply[] {
  return Array.isArray(reply)
}

export function isErrorReply(reply: Reply): reply is { kind: 'error'; text: ByteString } {
  return isTagged(reply) && reply.kind === 'error'
}

export function isTagged(reply: Reply): reply is TaggedReply {
  return typeof reply === 'object' && reply !== null && !Array.isArray(reply)
}

/** In RESP, the first word of an error is its code. The code is empty if a script gave none. */
export function decodeError(text: ByteString): {
  readonly code: string
  readonly detail: ByteString
} {
  const [prefix = '', code = ''] = /^([A-Z_]{1,32})\b ?/.exec(text) ?? []
  return { code, detail: text.slice(prefix.length) }
}

/** Ends a command with an error reply. The message begins with the error code, such as `ERR`. */
export class ReplyError extends Error {
  override readonly name = 'ReplyError'

  get code(): string {
    return decodeError(this.message).code
  }
}

/** A command as the client sent it. The first element is its name, in upper or lower case. */
export type Argv = readonly ByteString[]

/** The result of a blocking command that found nothing to return. */
export interface Blocked {
  readonly kind: 'blocked'
  readonly keys: readonly ByteString[]
  /** The type that the command waits for. A key of another type does not end the wait. */
  readonly type: 'list' | 'zset' | 'stream'
  /** 0 means no timeout. */
  readonly timeoutMs: number
  /** The command to run when a key has changed. For XREAD, each `$` is resolved to a fixed id. */
  readonly retry: Argv
  /** The reply after the timeout. */
  readonly timeoutReply: Reply
  /** The reply inside `MULTI` and scripts, where commands do not wait. */
  readonly immediateReply: Reply
}

export function fieldsReply(fields: Readonly<Record<string, Reply>>): Reply {
  return mapReply(Object.entries(fields).flat())
}
