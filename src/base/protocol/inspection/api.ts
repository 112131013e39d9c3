import type {
  EVENTS,
  HISTORY,
  IDENTITY,
  LISTING_FIELDS,
  LOAD,
  LOCATION,
  LOCKS,
  NODE_LOAD,
  PLAN,
  QUEUES,
  SLOW_REQUESTS,
  STATS,
  TRANSACTIONS,
  USAGE
} from './bodies.ts'
import type { KEY_HISTORY, KEY_OWNER, REDIS_KEYS, ROWS, TABLES } from './browsing.ts'
import type { ValueOf } from './schema.ts'
import type { STATUS } from './status.ts'

// The JSON bodies of the HTTP calls that inspect a cluster. The console in the browser imports this
// file too, so it imports only the types of the schemas. Points in time are in ms since the Unix
// epoch.

/** A string stands for its UTF-8 bytes. */
export type JsonKey = Identity['read'][number]

export type Identity = ValueOf<typeof IDENTITY>
export type ClusterStatus = ValueOf<typeof STATUS>
export type GroupStatus = ClusterStatus['system']
export type Warning = NonNullable<ClusterStatus['warnings']>[number]
export type StandbyStatus = NonNullable<ClusterStatus['standby']>
export type DelayStatus = NonNullable<ClusterStatus['delays']>[number]
export type Advice = Warning | DelayStatus
export type NodeStatus = ClusterStatus['nodes'][number]
export type NodeLoad = ValueOf<typeof NODE_LOAD>
export type ClusterStats = ValueOf<typeof STATS>
export type Rates = ClusterStats['rates']
export type NodeStats = ClusterStats['nodes'][number]
export type ClusterLoad = ValueOf<typeof LOAD>
export type ClusterHistory = ValueOf<typeof HISTORY>
export type SlowRequests = ValueOf<typeof SLOW_REQUESTS>
export type SlowRequest = SlowRequests['requests'][number]
export type MovePlan = ValueOf<typeof PLAN>
export type LockList = ValueOf<typeof LOCKS>
export type ListedLock = LockList['locks'][number]
export type LockParty = ListedLock['holders'][number]
export type TransactionList = ValueOf<typeof TRANSACTIONS>
export type OpenTransaction = TransactionList['transactions'][number]
export type QueueList = ValueOf<typeof QUEUES>
export type ListedQueue = QueueList['queues'][number]
export type KeyCount = ValueOf<typeof LISTING_FIELDS.total>
export type KeyLocation = ValueOf<typeof LOCATION>
export type TableList = ValueOf<typeof TABLES>
export type RowPage = ValueOf<typeof ROWS>
export type RedisKeyList = ValueOf<typeof REDIS_KEYS>
export type KeyHistory = ValueOf<typeof KEY_HISTORY>
export type KeyVersion = KeyHistory['versions'][number]
export type KeyOwner = ValueOf<typeof KEY_OWNER>
export type Layer = NonNullable<KeyOwner['layer']>

export type EventDetails =
  | { readonly type: 'node-started'; readonly node: string; readonly release: string }
  | { readonly type: 'node-joined' | 'node-unreachable' | 'node-reachable'; readonly node: string }
  | { readonly type: 'node-state'; readonly node: string; readonly state: NodeStatus['state'] }
  | { readonly type: 'node-disk'; readonly node: string; readonly disk: NodeStatus['disk'] }
  | { readonly type: 'setting'; readonly name: string; readonly from: number; readonly to: number }
  | { readonly type: 'placement'; readonly name: 'sets' | 'partitions' | 'sets with spares' }
  /** `count` partitions are affected, of which `partitions` lists the first eight. */
  | {
      readonly type: 'leaders-changed' | 'leaders-lost' | 'moves-started'
      readonly count: number
      readonly partitions: readonly number[]
    }

/** `message` is a sentence, in which the full id of each node follows the word "node". */
export type ClusterEvent = EventDetails & { readonly time: number; readonly message: string }

/** `GET /v1/cluster/events?limit=`, newest first. */
export interface ClusterEvents extends Omit<ValueOf<typeof EVENTS>, 'events'> {
  readonly events: readonly ClusterEvent[]
}

/** After this time, the console shows the keys found so far while it waits for the full listing. */
export const FIRST_ROWS_MS = 150

/** `GET /v1/kv?delimiter=&prefix=&start=&cursor=&limit=&encoding=`. Both lists are sorted. */
export interface KeyListing {
  readonly folders: readonly ({ readonly prefix: JsonKey } & KeyCount)[]
  readonly entries: readonly {
    readonly key: JsonKey
    readonly size: number
    readonly revision: number
    readonly expiresIn?: number
    readonly partition: number
  }[]
  /** The number of keys with the prefix, including those in subfolders. */
  readonly total: KeyCount
  /** Set if `partialAfter` has ended the listing early. Such a page has no cursor. */
  readonly missingPartitions?: number
  readonly cursor?: string
}

export interface KeyChange {
  readonly time: number
  readonly type: 'put' | 'delete' | 'expire'
  readonly key: JsonKey
  readonly revision: number
  readonly size: number
}

/**
 * The server-sent events of `GET /v1/live?topics=a,b`. Each topic is sent immediately and then
 * repeatedly. Query parameters: `prefix`, `sort`, `offset` and `encoding` for `locks`, `key` for
 * `lock`, and `prefix` for `changes`.
 */
export interface LiveTopics {
  readonly whoami: Identity
  readonly cluster: ClusterStatus
  readonly stats: ClusterStats
  readonly load: ClusterLoad
  readonly history: ClusterHistory
  readonly events: ClusterEvents
  readonly slow: SlowRequests
  readonly plan: MovePlan
  readonly locks: LockList
  readonly lock: LockList
  readonly transactions: TransactionList
  readonly queues: QueueList
  readonly usage: ValueOf<typeof USAGE>
  /** The newest changes since the previous event, oldest first. `skipped` counts the others. */
  readonly changes: { readonly changes: readonly KeyChange[]; readonly skipped: number }
}

export interface LiveEvents extends LiveTopics {
  /** Sent every second, so that silence means a lost connection. */
  readonly heartbeat: { readonly time: number }
  /** One topic could not be read. The stream stays open, and the topic is retried. */
  readonly failure: {
    readonly topic: keyof LiveTopics
    readonly code: string
    readonly message: string
  }
}

/** The highest `offset` of `GET /v1/locks`. */
export const LOCK_OFFSET_MAX = 20_000
