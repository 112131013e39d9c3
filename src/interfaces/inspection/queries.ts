import { Malformed, utf8, utf8Text } from '../../base/protocol/bytes.ts'
import type { GroupId, NodeId } from '../../base/protocol/ids.ts'
import type {
  JsonKey,
  KeyChange,
  KeyCount,
  KeyListing,
  ListedLock,
  NodeStats,
  OpenTransaction
} from '../../base/protocol/inspection/api.ts'
import type { Attributed, Cause } from '../../base/protocol/inspection/causes.ts'
import type { QueueReport } from '../../base/protocol/queue/jobs.ts'
import type { RecordedEvent } from '../../core/server/recording/events.ts'
import type { SlowRecord } from '../../core/server/recording/requests.ts'
import type { Counts, HourReport } from '../../core/server/recording/traffic.ts'

// The bodies of `inspect` requests and their replies. Only nodes send them, a few times a second at
// most, so they are JSON. An empty request gets an empty reply, which measures the round trip.

/** A key as `keyText` writes it, with one character per byte. Such strings sort like the keys. */
export type KeyText = string

export const keyBytes = (key: KeyText): Uint8Array => new Uint8Array(Buffer.from(key, 'latin1'))

export const compareKeys = (a: KeyText, b: KeyText): number => (a < b ? -1 : a > b ? 1 : 0)

type WithKeyText<T extends { readonly key: JsonKey }> = Omit<T, 'key'> & { readonly key: KeyText }

/** An element of the response to `partition-usage`. Only a leader reports a size. */
export interface PartitionReport {
  readonly partition: number
  readonly work?: Attributed
  readonly size?: {
    readonly keys: number
    readonly bytes: number
    readonly cause?: Cause | undefined
  }
}

export type LockOrder = 'waiters' | 'age' | 'key'

export interface LockFilter {
  /** A lock matches if its key has one of these prefixes, or, with `isExact`, equals it. */
  readonly prefixes: readonly KeyText[]
  readonly isExact: boolean
  readonly sort: LockOrder
  readonly limit: number
}

export interface ListFilter {
  readonly prefix: KeyText
  readonly start: KeyText
  /** Exclusive; empty if there is no upper bound. */
  readonly end: KeyText
  readonly delimiters: readonly KeyText[]
  readonly limit: number
  /** After this time, a node starts no more reads and reports what it has found. */
  readonly partialAfterMs?: number | undefined
}

export interface CountTask {
  readonly group: GroupId
  readonly prefix: KeyText
  readonly rowsMax: number
}

interface Groups {
  readonly groups: readonly GroupId[]
}

export interface Queries {
  readonly stats: object
  readonly load: object
  readonly history: { readonly firstMinute: number }
  readonly events: { readonly limit: number }
  readonly slow: { readonly limit: number }
  readonly sizes: Groups
  readonly locks: Groups & LockFilter
  readonly transactions: Groups & { readonly limit: number }
  readonly queues: Groups & { readonly limit: number }
  readonly list: Groups & ListFilter
  readonly count: Groups & { readonly tasks: readonly CountTask[] }
  /**
   * `after` holds, per group, the revision after which to report changes. Null means from now on.
   */
  readonly changes: Groups & {
    readonly prefix: KeyText
    readonly after: readonly (number | null)[]
    readonly limit: number
  }
  readonly lead: { readonly group: GroupId; readonly node: NodeId }
}

export type QueryType = keyof Queries
export type Query = { [T in QueryType]: { readonly type: T } & Queries[T] }[QueryType]

export type LockRow = WithKeyText<ListedLock>
export type ChangeRow = Omit<WithKeyText<KeyChange>, 'time'>
export type EntryRow = WithKeyText<KeyListing['entries'][number]>
export interface FolderRow {
  readonly key: KeyText
  /** The groups that have a key in the folder. */
  readonly groups: GroupId[]
}
export type TransactionRow = Omit<OpenTransaction, 'keys'> & {
  readonly keys: readonly WithKeyText<OpenTransaction['keys'][number]>[]
}

export interface Reports {
  readonly stats: Omit<NodeStats, 'id' | 'requests'> & {
    readonly counts: Counts
    readonly lag: Readonly<Record<NodeId, number>>
    /** The number of events and of slow requests since the node started. */
    readonly events: number
    readonly slow: number
  }
  readonly load: {
    readonly rates: readonly (readonly [GroupId, perSecond: number])[]
    readonly oversized: readonly (readonly [database: number, bytes: number])[]
  }
  readonly history: HourReport
  readonly events: readonly RecordedEvent[]
  readonly slow: readonly SlowRecord[]
  readonly sizes: readonly (readonly [GroupId, keys: number, bytes: number])[]
  readonly locks: {
    readonly locks: readonly LockRow[]
    readonly held: number
    readonly waiting: number
  }
  readonly transactions: {
    /** One row for each transaction and partition. */
    readonly parts: readonly TransactionRow[]
    readonly decisions: readonly (readonly [id: string, state: OpenTransaction['state']])[]
  }
  readonly queues: QueueReport
  /** `keys` counts all keys of the groups, and `unfinished` the groups that were not fully read. */
  readonly list: {
    readonly rows: readonly (EntryRow | FolderRow)[]
    readonly keys: number
    readonly unfinished: number
  }
  readonly count: readonly (KeyCount & { readonly prefix: KeyText })[]
  readonly changes: {
    readonly changes: readonly ChangeRow[]
    readonly skipped: number
    readonly positions: readonly (readonly [GroupId, number])[]
  }
  readonly lead: { readonly isLeader: boolean }
}

export const encodeJson = (value: unknown): Uint8Array => utf8(JSON.stringify(value))

/** Throws Malformed. The fields are not validated, because nodes trust each other. */
export function decodeJson<T>(bytes: Uint8Array): T {
  try {
    return Object(JSON.parse(utf8Text(bytes) ?? ''))
  } catch (cause) {
    throw new Malformed('the body is not JSON', { cause })
  }
}
