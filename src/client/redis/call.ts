import {
  anyCount,
  constant,
  count,
  f64,
  type Layout,
  list,
  maybe,
  type ValueOf,
  varint
} from '../../base/protocol/encoding/layout.ts'
import { struct } from '../../base/protocol/encoding/struct.ts'
import type { GroupId } from '../../base/protocol/ids.ts'
import { oneOf, REPLY, STRING, STRINGS, type TypedBy } from './codec.ts'
import { CATALOG_DATABASE } from './key-layout.ts'
import type { Argv, Blocked, ByteString, Reply } from './reply.ts'

export const DATABASE = count(CATALOG_DATABASE)

/** Revision 0 means that the key is absent. */
export type WatchedKey = ValueOf<typeof WATCHED_KEY>
export const WATCHED_KEY = struct({
  database: DATABASE,
  key: STRING,
  revision: varint,
  /** The log index at which the key had this revision. */
  applied: varint
})

/** The unit of atomic evaluation: one command, or the commands of one `MULTI`. */
export interface Call {
  readonly database: number
  readonly commands: readonly Argv[]
  /** The user whose permissions apply. Empty if the caller may use all keys. */
  readonly principal: string
  /** The keys under WATCH. Defined, though possibly empty, exactly if the call is a MULTI. */
  readonly watched: readonly WatchedKey[] | undefined
  /**
   * Set if the call resumes a blocking command. The call's only command is then `resumes.retry`.
   */
  readonly resumes: Blocked | undefined
  /** Data from other partitions that earlier attempts asked for, indexed by `inputName`. */
  readonly inputs: ReadonlyMap<string, Reply> | undefined
}

/**
 * Data that a call needs from outside its partition. The node that the client is connected to
 * supplies it.
 */
export type Input = TypedBy<typeof INPUTS>
const INPUTS = {
  /** The reply to this `SCAN`. */
  scan: struct({ database: DATABASE, cursor: STRING, pattern: STRING, count: varint }),
  /** The script or function library `name`. If `value` is given, the node stores it first. */
  catalog: struct({ name: STRING, value: maybe(STRING) }),
  /** The reply to a command that the node answers itself, such as `INFO`. */
  command: struct({ database: DATABASE, argv: STRINGS }),
  /** The subscriptions that concern these channels, or all. It replaces an earlier such input. */
  subscriptions: struct({ channels: maybe(STRINGS) }),
  /** The keys of a database that match a glob pattern. */
  keys: struct({ database: DATABASE, pattern: STRING })
}

export interface Message {
  readonly channel: ByteString
  readonly payload: ByteString
  readonly isSharded: boolean
  /**
   * In a transaction, the index in the reply array at which to put the number of subscribers that
   * received the message.
   */
  readonly replyIndex?: number | undefined
}

/** The place of a call among those that have published messages in a partition, counted from 1. */
export interface SequenceNumber {
  readonly group: GroupId
  readonly number: number
}

/** How many keys the reading commands have found, and not found. */
export interface Lookups {
  readonly hits: number
  readonly misses: number
}

export interface Completed {
  readonly type: 'completed'
  readonly reply: Reply
  /** The Pub/Sub messages to publish once the call has taken effect. */
  readonly messages: readonly Message[]
  /** One for each partition in which the messages have an order. */
  readonly sequence?: readonly SequenceNumber[]
  readonly hasChangedCatalog: boolean
  readonly lookups?: Lookups | undefined
}

export const BLOCKED: Layout<Blocked> = struct({
  kind: constant('blocked'),
  keys: STRINGS,
  type: oneOf<Blocked['type']>('list', 'zset', 'stream'),
  timeoutMs: f64,
  retry: STRINGS,
  timeoutReply: REPLY,
  immediateReply: REPLY
})

export type Waiting = TypedBy<{ waiting: typeof WAITING }>
const WAITING = struct({
  blocked: BLOCKED,
  /** The revisions of `blocked.keys`. */
  revisions: list(anyCount, varint),
  /** The group time and the applied index of the evaluation. */
  time: varint,
  applied: varint
})

/** Why a call could not be evaluated. It has had no effect. */
export type Unevaluated = TypedBy<typeof UNEVALUATED>
const UNEVALUATED = {
  ...INPUTS,
  /**
   * The call must be evaluated on the node that the client is connected to, usually because the
   * call spans partitions.
   */
  elsewhere: struct(),
  /**
   * The key is held by a transaction, or the key has expired and that expiry is not committed yet.
   */
  held: struct({ storedKey: STRING }),
  /**
   * The call cannot run until the database has a placement, which determines the partitions of its
   * keys.
   */
  unplaced: struct({ database: DATABASE }),
  /** The reply to a write has this size, which is more than the sender has reserved. */
  'large-reply': struct({ bytes: varint }),
  /**
   * The leader is still evaluating the write. Its result goes to the call that has this ticket as
   * an input, and is dropped if none arrives.
   */
  running: struct({ ticket: varint })
}

/** The fields of the outcomes other than `completed`. */
export const UNFINISHED = { ...UNEVALUATED, waiting: WAITING }

export type Outcome = Completed | Waiting | Unevaluated

/** The replies to a run of writes may have this size without a reservation. */
export const UNRESERVED_BYTES = 64 * 1024
export const NO_MESSAGES: readonly Message[] = []
export const ELSEWHERE: Unevaluated = { type: 'elsewhere' }

/** The name of the input that holds the ticket of a `running` outcome. */
export const TICKET = 'ticket'

export function newCall(database: number, commands: readonly Argv[], principal: string): Call {
  return {
    database,
    commands,
    principal,
    watched: undefined,
    resumes: undefined,
    inputs: undefined
  }
}

export function completed(reply: Reply, lookups?: Lookups): Completed {
  return { type: 'completed', reply, messages: NO_MESSAGES, hasChangedCatalog: false, lookups }
}

export function inputName(input: Input): string {
  if (input.type === 'subscriptions') return input.type
  if (input.type === 'command') return `command ${input.database} ${JSON.stringify(input.argv)}`
  if (input.type === 'scan')
    return `scan ${input.database} ${input.cursor} ${input.count} ${input.pattern}`
  return input.type === 'catalog' ? `catalog ${input.name}` : `${input.database} ${input.pattern}`
}
