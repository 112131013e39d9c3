import type { Coroutine } from '../../base/platform/coroutine.ts'
import { utf8Text } from '../../base/protocol/bytes.ts'
import { type Failure, failure } from '../../base/protocol/errors.ts'
import type { RequestOptions } from '../routing/calls/types.ts'
import { toBytes } from './byte-string.ts'
import type { RedisKey } from './key-layout.ts'
import { pairsOf } from './pairs.ts'
import { type Fallible, type RemoteRedis, TOO_LARGE } from './remote-call.ts'
import { type Argv, type ByteString, decodeError, isTagged, type Reply } from './reply.ts'
import type { RedisEntry, RedisFields, RedisText, RedisValue } from './value-types.ts'

// Reads a Redis key of any type, for the client library, the HTTP API and the command line.

const WHOLE_ELEMENTS_MAX = 10_000
const PAGE_ELEMENTS = 1000
const STRING_PAGE_BYTES = 8_000_000

export const FIRST_CURSOR = '0'

export interface ValuePage {
  readonly entry: RedisEntry
  /** Undefined on the last page. */
  readonly cursor: string | undefined
}

export type ValueRequest = RedisKey &
  /** Reads one page. */
  (
    | { readonly cursor: string }
    /** Reads the whole value. If that is too large, the error recommends `pagingCall`. */
    | { readonly pagingCall: string }
  )

/** The value is undefined if the key does not exist. */
export type ValueOutcome = Fallible<ValuePage | undefined>

interface PageQuery {
  readonly key: ByteString
  readonly cursor: string
  readonly count: number
}

type Decoded = readonly [value: RedisValue, nextCursor: string | undefined]

interface TypeReader {
  command(query: PageQuery): Argv
  decode(reply: Reply, query: PageQuery): Decoded
}

const after = (cursor: string, count: number): string => String(Number(cursor) + count)

/** Range commands request one extra element, to detect whether another page follows. */
const READERS: Readonly<Record<RedisEntry['type'], TypeReader>> = {
  string: {
    command: ({ key, cursor }) => ['getrange', key, cursor, after(cursor, STRING_PAGE_BYTES)],
    decode: (reply, { cursor }) => {
      const bytes = (reply as ByteString).slice(0, STRING_PAGE_BYTES)
      return [toText(bytes), bytes === reply ? undefined : after(cursor, STRING_PAGE_BYTES)]
    }
  },
  list: {
    command: ({ key, cursor, count }) => ['lrange', key, cursor, after(cursor, count)],
    decode: (reply, query) => rangePage((reply as ByteString[]).map(toText), query)
  },
  zset: {
    command: ({ key, cursor, count }) => [
      'zrange',
      key,
      cursor,
      after(cursor, count),
      'withscores'
    ],
    decode: (reply, query) => {
      const members = pairsOf((reply as { items: readonly Reply[] }).items).map(
        ([member, score]) => ({
          member: toText(member as ByteString),
          score: (score as { value: number }).value
        })
      )
      return rangePage(members, query)
    }
  },
  set: {
    command: ({ key, cursor, count }) => ['sscan', key, cursor, 'count', `${count}`],
    decode: (reply) => scanPage(reply, (members) => members.map(toText))
  },
  hash: {
    command: ({ key, cursor, count }) => ['hscan', key, cursor, 'count', `${count}`],
    decode: (reply) => scanPage(reply, toFields)
  },
  stream: {
    command: ({ key, cursor, count }) => ['xrange', key, cursor, '+', 'count', `${count + 1}`],
    decode: (reply, { count }) => {
      const entries = (reply as [string, ByteString[]][]).map(([id, items]) => ({
        id,
        fields: toFields(items)
      }))
      return [entries.slice(0, count), entries[count]?.id]
    }
  }
}

export function* readValue(
  remote: Pick<RemoteRedis, 'call'>,
  request: ValueRequest,
  options: RequestOptions
): Coroutine<ValueOutcome> {
  const { database, key } = request
  const isPaged = 'cursor' in request
  const cursor = isPaged ? request.cursor : FIRST_CURSOR
  for (let count = isPaged ? PAGE_ELEMENTS : WHOLE_ELEMENTS_MAX; ; count = Math.ceil(count / 10)) {
    const query = { key, cursor, count }
    // Send the read command of every type together with TYPE. That takes one round trip, and the
    // type cannot change between the commands.
    const reads = Object.values(READERS).map(({ command }) => command(query))
    const commands = [['type', key], ['pttl', key], ...reads]
    const replies = yield* remote.call({ database, key, commands, isWrite: false }, options)
    const outcome = replies.ok ? decodePage(replies.value, query) : replies
    const hasTooManyBytes = !outcome.ok && outcome.failure === TOO_LARGE
    if (!isPaged && (hasTooManyBytes || (outcome.ok && outcome.value?.cursor)))
      return { ok: false, failure: tooLarge(request.pagingCall) }
    if (!hasTooManyBytes || count === 1) return outcome
  }
}

/** Returns undefined unless the reply is an error. */
export function failureOf(reply: Reply): Failure | undefined {
  if (!isTagged(reply) || reply.kind !== 'error') return undefined
  const { code, detail } = decodeError(reply.text)
  const text = code === 'ERR' || code === 'NOPERM' ? detail : reply.text
  const message = new TextDecoder().decode(toBytes(text))
  return failure(code === 'NOPERM' ? 'forbidden' : 'invalid_argument', message)
}

function tooLarge(pagingCall: string): Failure {
  const limits = `${WHOLE_ELEMENTS_MAX} elements or ${STRING_PAGE_BYTES / 1e6} MB`
  return failure('too_large', `the value has more than ${limits}; read it with ${pagingCall}`)
}

function decodePage(replies: readonly Reply[], query: PageQuery): ValueOutcome {
  const [typeReply = null, ttlMs, ...reads] = replies
  const refusal = failureOf(typeReply)
  if (refusal !== undefined) return { ok: false, failure: refusal }
  const type = (typeReply as { text: string }).text as RedisEntry['type'] | 'none'
  if (type === 'none') return { ok: true, value: undefined }
  const reply = reads[Object.keys(READERS).indexOf(type)] ?? null
  const failed = failureOf(reply)
  if (failed !== undefined) return { ok: false, failure: failed }
  const [value, cursor] = READERS[type].decode(reply, query)
  const expiry = ttlMs === -1 ? {} : { expiresIn: Number(ttlMs) }
  return { ok: true, value: { entry: { type, value, ...expiry } as RedisEntry, cursor } }
}

function rangePage<T>(items: readonly T[], { cursor, count }: PageQuery) {
  return [items.slice(0, count), items.length > count ? after(cursor, count) : undefined] as const
}

function scanPage(reply: Reply, decode: (items: ByteString[]) => RedisValue): Decoded {
  const [cursor, items] = reply as [string, ByteString[]]
  return [decode(items), cursor === FIRST_CURSOR ? undefined : cursor]
}

function toText(text: ByteString): RedisText {
  const bytes = toBytes(text)
  return utf8Text(bytes) ?? new Uint8Array(bytes)
}

function toFields(items: readonly ByteString[]): RedisFields {
  const pairs = pairsOf(items.map(toText))
  const names = new Set(pairs.map(([name]) => name).filter((name) => typeof name === 'string'))
  return names.size === pairs.length ? Object.fromEntries(pairs) : pairs
}
