// The JSON bodies of the HTTP calls that inspect a cluster. The console in the browser imports this
// file too, so it has only types and no imports. Points in time are in ms since the Unix epoch.

/** A string stands for its UTF-8 bytes. */
export type JsonKey = string | { readonly base64: string }

/** `GET /v1/whoami`. In a cluster without users, every caller is an admin. */
export interface Identity {
  /** The user's name, or null if the caller did not send a user token. */
  readonly user: string | null
  readonly roles: readonly string[]
  readonly admin: boolean
  readonly monitor: boolean
  /** `read`, `write` and `lock` are key prefixes; the empty prefix stands for all keys. */
  readonly read: readonly JsonKey[]
  readonly write: readonly JsonKey[]
  readonly lock: readonly JsonKey[]
  readonly clusterId: string
  /** The id of the responding node. */
  readonly node: string
  /** The nodes that have an HTTP address, including the responding one. */
  readonly endpoints: readonly { readonly node: string; readonly http: string }[]
}

export interface GroupStatus {
  /** The leader's node id, or null if no reachable leader is known. */
  readonly leader: string | null
  /** The first replica is the preferred leader; during a move, the first of `moving.to` is. */
  readonly replicas: readonly { readonly node: string; readonly voter: boolean }[]
  /** The number of voters on nodes that the responding node can reach. */
  readonly liveReplicas: number
  /** The reachable voters that are behind their leader. Absent if there are none. */
  readonly lagging?: readonly string[]
  readonly state: 'serving' | 'degraded' | 'unavailable'
  readonly moving?: { readonly to: readonly string[]; readonly sentBytes: number }
}

export interface NodeStatus {
  readonly id: string
  readonly addresses: readonly string[]
  readonly http: string
  readonly zone: string
  /** A node that is `up` in the map but unreachable is reported as `down`. */
  readonly state: 'joining' | 'up' | 'draining' | 'removing' | 'down' | 'removed'
  readonly reachable: boolean
  /** Set while the node's disk does not finish its writes. */
  readonly stalled?: boolean
  /** The reachable nodes to which this one has no link. Absent if there are none. */
  readonly unlinked?: readonly string[]
  readonly disk: 'ok' | 'low' | 'full'
  /** `leads` and `replicas` count partitions and exclude the system group. */
  readonly leads: number
  readonly replicas: number
  /** The highest cluster version that the node supports, if known. */
  readonly version?: number
}

/** `GET /v1/cluster` */
export interface ClusterStatus {
  readonly clusterId: string
  readonly epoch: number
  /**
   * - `healthy`: every replica that the present nodes allow is reachable and current. No node is
   *   down, short of disk space, stalled or without a link to another.
   * - `degraded`: not healthy, but every partition has a leader.
   * - `unavailable`: at least one partition has no leader.
   */
  readonly health: 'healthy' | 'degraded' | 'unavailable'
  readonly settings: {
    readonly partitions: number
    readonly replicas: number
    readonly replaceAfterMs: number
    readonly movesMax: number
    readonly moveBytesPerSecond: number
    readonly hash: string
    readonly clusterVersion: number
  }
  /** Set if all nodes support a version above the cluster version. */
  readonly upgradeTo?: number
  readonly nodes: readonly NodeStatus[]
  readonly moves: { readonly running: number; readonly waiting: number }
  readonly system: GroupStatus
  readonly partitions: readonly (GroupStatus & { readonly partition: number })[]
}

/** An answer that is merged from all nodes. */
interface Merged {
  readonly time: number
  /** The ids of the nodes that did not respond, and whose data is therefore missing. */
  readonly unreachable: readonly string[]
}

/** `reads`, `writes`, `transactions` and `errors` are per second. */
export interface Rates {
  readonly reads: number
  readonly writes: number
  readonly transactions: number
  readonly errors: number
  readonly p50Ms: number
  readonly p99Ms: number
}

export interface NodeStats {
  readonly id: string
  /** The version of the program, such as `0.1.0`. */
  readonly release: string
  readonly startedAt: number
  /** The used share of the file system from 0 to 1, or null if it is unknown. */
  readonly diskUsed: number | null
  /** Requests per second. */
  readonly requests: number
  /** The round-trip time to other nodes, by node id. */
  readonly roundTripMs: Readonly<Record<string, number>>
}

/** `GET /v1/cluster/stats` */
export interface ClusterStats extends Merged {
  readonly rates: Rates
  /** The nodes that answered. */
  readonly nodes: readonly NodeStats[]
  /** By node id, the number of committed log entries that its replicas lack. */
  readonly lag: Readonly<Record<string, number>>
  /** By node id, since when the node has been unreachable. */
  readonly downSince: Readonly<Record<string, number>>
}

/**
 * `GET /v1/cluster/load`. The lists are indexed by partition; null means that no replica answered.
 */
export interface ClusterLoad extends Merged {
  /** Requests per second. */
  readonly requests: readonly (number | null)[]
  readonly bytes: readonly (number | null)[]
  readonly keys: readonly (number | null)[]
  readonly warnings: readonly {
    readonly type: 'redis-database-size'
    readonly partition: number
    readonly message: string
  }[]
}

/** `GET /v1/cluster/history`. Point i begins at `start + i * stepMs`; the last is incomplete. */
export interface ClusterHistory extends Merged {
  readonly start: number
  readonly stepMs: number
  /** 60 points each, with null where no responding node was running. */
  readonly series: Readonly<Record<keyof Rates, readonly (number | null)[]>>
  /** The number of failed requests in the whole hour, by error code. */
  readonly errorCodes: Readonly<Record<string, number>>
}

export type EventDetails =
  | { readonly type: 'node-started'; readonly node: string; readonly release: string }
  | { readonly type: 'node-joined' | 'node-unreachable' | 'node-reachable'; readonly node: string }
  | { readonly type: 'node-state'; readonly node: string; readonly state: NodeStatus['state'] }
  | { readonly type: 'node-disk'; readonly node: string; readonly disk: NodeStatus['disk'] }
  | { readonly type: 'setting'; readonly name: string; readonly from: number; readonly to: number }
  /** `count` partitions are affected, of which `partitions` lists the first eight. */
  | {
      readonly type: 'leaders-changed' | 'leaders-lost' | 'moves-started'
      readonly count: number
      readonly partitions: readonly number[]
    }

/** `message` is a sentence that contains the full id of `node`, if the event has one. */
export type ClusterEvent = EventDetails & { readonly time: number; readonly message: string }

/** `GET /v1/cluster/events?limit=`, newest first. */
export interface ClusterEvents extends Merged {
  readonly events: readonly ClusterEvent[]
}

export interface SlowRequest {
  readonly time: number
  readonly node: string
  readonly kind: string
  /** `ok` or an error code. */
  readonly code: string
  readonly tookMs: number
  readonly partition?: number
  /** The first 128 bytes of the key. Absent if the caller may not read it. */
  readonly key?: JsonKey
  readonly trace?: string
  /**
   * Where the time went, if known. `syncMs` is the log sync of a write, and `roundMs` the
   * leadership check of a read. `turnMs` is the time before that sync or check, and `restMs` the
   * time after it.
   */
  readonly turnMs?: number
  readonly syncMs?: number
  readonly roundMs?: number
  readonly restMs?: number
}

/** `GET /v1/cluster/slow?limit=`, newest first. */
export interface SlowRequests extends Merged {
  readonly requests: readonly SlowRequest[]
}

/**
 * `GET /v1/cluster/plan?drain=&undrain=&remove=&replicas=&add=&zone=`. Without parameters, it has
 * the moves that are running or waiting.
 */
export interface MovePlan {
  readonly moves: readonly {
    /** Null for the system group. */
    readonly partition: number | null
    readonly from: readonly string[]
    readonly to: readonly string[]
    /** The bytes to copy to all new replicas, of which `sentBytes` have been sent. */
    readonly bytes: number
    readonly sentBytes: number
    readonly running: boolean
  }[]
  /** The replicas on each node before and after. Added nodes are named `new-1`, `new-2`, ... */
  readonly nodes: readonly { readonly id: string; readonly now: number; readonly later: number }[]
  /** The number of partition replicas to create. */
  readonly copies: number
  /** The bytes that remain to be sent. */
  readonly bytes: number
  readonly estimatedMs: number
}

/** `POST /v1/cluster/partitions/{partition}/leader` with `{"node": id}`. No data moves. */
export interface LeaderChange {
  readonly partition: number
  readonly leader: string
}

export interface LockParty {
  readonly owner: string
  readonly shared: boolean
  /** When a holder got the lock, or when a waiter asked for it. */
  readonly since: number
  readonly ttl: number
  readonly expiresIn: number
  /** The fencing token; 0 for a waiter. */
  readonly token: number
}

export interface ListedLock {
  readonly key: JsonKey
  readonly partition: number
  readonly holderCount: number
  readonly waiterCount: number
  /** `holders` and `queue` have only their first entry, unless the call names one `key`. */
  readonly holders: readonly LockParty[]
  readonly queue: readonly LockParty[]
}

/** `GET /v1/locks?prefix=&key=&sort=waiters|age|key&offset=&limit=&encoding=` */
export interface LockList {
  readonly time: number
  readonly locks: readonly ListedLock[]
  /** The totals of all matching locks that the caller may see. */
  readonly held: number
  readonly waiting: number
  /** The number of partitions whose leader did not answer. */
  readonly missingPartitions: number
}

export interface OpenTransaction {
  readonly id: string
  /** A `locking` transaction holds a pessimistic lock and has not begun to commit. */
  readonly state: 'locking' | 'pending' | 'committed' | 'aborted'
  readonly since: number
  readonly partitions: readonly number[]
  /**
   * Up to 16 of the keys that the transaction holds. Keys that the caller may not read are omitted.
   */
  readonly keys: readonly { readonly key: JsonKey; readonly access: 'read' | 'write' | 'lock' }[]
  readonly keyCount: number
  /**
   * The number of requests that wait for the transaction, and how long the first of them has
   * waited.
   */
  readonly blocked: number
  readonly blockedMs: number
}

/** `GET /v1/transactions?limit=`, oldest first. */
export interface TransactionList {
  readonly time: number
  readonly transactions: readonly OpenTransaction[]
  readonly missingPartitions: number
}

/** A number of keys. Large numbers are estimated from a sample of the partitions. */
export interface KeyCount {
  readonly keys: number
  readonly accuracy: 'exact' | 'estimate' | 'at-least'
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

/** `GET /v1/cluster/locate?key=&encoding=` */
export interface KeyLocation {
  readonly partition: number
  readonly leader: string | null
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
