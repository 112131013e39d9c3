import type { Random } from '../platform/random.ts'
import type { ClusterView } from '../protocol/cluster-map.ts'
import type { PlacementStatus } from '../protocol/cluster-operation.ts'
import type { Operation } from '../protocol/command.ts'
import type { Failure } from '../protocol/errors.ts'
import type { IdempotentTransaction } from '../protocol/idempotency.ts'
import type { GroupId, NodeId } from '../protocol/ids.ts'
import type { DataOperation } from '../protocol/key-operation.ts'
import type {
  Granted,
  LockEntryId,
  LockName,
  LockOperation,
  LockResult,
  LockView,
  Lost
} from '../protocol/lock.ts'
import type { ObservedExpiry, ReadRecord } from '../protocol/read.ts'
import type { Consistency, Reply, Request } from '../protocol/request.ts'
import type {
  AbortReason,
  KeyResult,
  NotRunResult,
  Result,
  StoredTransactionResult
} from '../protocol/result.ts'
import type { ScanPage, ScanRequest } from '../protocol/scan.ts'
import type { Check, TransactionRef } from '../protocol/transaction.ts'
import type { WatchPage } from '../protocol/watch.ts'
import type { DialFailure } from '../transport/transport.ts'

/** What a reader has seen of one group: no `session` read of it may show anything older. */
export interface MinApplied {
  /** The highest applied index that an answer came from. */
  readonly applied: number
  /** Keys that `eventual` reads found over by a clock alone. */
  readonly observedExpiry?: ObservedExpiry | undefined
}

/** What a call asks for. Keys and values must not change until its `complete`. */
export type CallOperation =
  | {
      readonly kind: 'get'
      readonly key: Uint8Array
      readonly consistency: Consistency
      /**
       * With `session`: what the reader has seen, by group; none: nothing. Absent: whatever this
       * machine was ever answered with.
       */
      readonly minApplied?: ReadonlyMap<GroupId, MinApplied>
    }
  /** One page of one group. */
  | {
      readonly kind: 'scan'
      readonly group: GroupId
      readonly scan: ScanRequest
      readonly consistency: Consistency
      /** As with `get`. */
      readonly minApplied?: ReadonlyMap<GroupId, MinApplied>
    }
  | {
      readonly kind: 'mutate'
      readonly operation: Operation
      /** Where to, for operations without a key. Absent: the partition of the key. */
      readonly group?: GroupId
    }
  /**
   * One attempt at a transaction over any keys; whose anchor is the lowest of their groups, or that
   * of the idempotency key.
   */
  | {
      readonly kind: 'transact'
      readonly checks: readonly Check[]
      /** In this order; later ones see earlier ones. */
      readonly writes: readonly DataOperation[]
      /** See the operation of that name. */
      readonly inOrder: boolean
      readonly idempotent?: IdempotentTransaction
    }
  /** A command made by somebody else, with its numbers: only between the parts of a transaction. */
  | { readonly kind: 'forward'; readonly group: GroupId; readonly command: Uint8Array }
  /** What became of a transaction. */
  | { readonly kind: 'outcome'; readonly of: TransactionRef }
  /** Takes, keeps or gives up places at locks, all of them of one group. */
  | { readonly kind: 'lock'; readonly operation: LockOperation }
  /** Who holds a lock. */
  | ({ readonly kind: 'lock-view' } & LockName)
  /** Ends when the place in the queue does: with a grant most often, and as late as that is. */
  | ({ readonly kind: 'await-grant' } & LockEntryId)
  /**
   * Asked of this very node, once: what it cannot tell, the caller asks another. `group` is one of
   * those in the question.
   */
  | {
      readonly kind: 'watch'
      readonly node: NodeId
      readonly group: GroupId
      readonly query: Uint8Array
    }
  /** How far a group has come. */
  | { readonly kind: 'position'; readonly group: GroupId }
  /** The cluster, and what is to come of it. */
  | { readonly kind: 'prospect' }

/** `group`, `applied` and `lapse` are for a Floor: who shows it elsewhere reads no older state. */
export type CallOutcome =
  | {
      readonly ok: true
      readonly kind: 'get'
      /** Undefined: there is no such key. */
      readonly record: ReadRecord | undefined
      readonly group: GroupId
      readonly applied: number
      /** The key is absent by this alone; only of `eventual` reads. */
      readonly observedExpiry?: ObservedExpiry | undefined
      /** How old an `eventual` answer may be; 0 for the others. */
      readonly stalenessMs: number
      /** See ReadAnswer. */
      readonly absentSince?: number
    }
  | {
      readonly ok: true
      readonly kind: 'scan'
      readonly page: ScanPage
      readonly group: GroupId
      readonly applied: number
      /** Of keys that the page passed over by the clock alone, if any. */
      readonly observedExpiry?: ObservedExpiry | undefined
      readonly stalenessMs: number
    }
  | {
      readonly ok: true
      readonly kind: 'mutate'
      readonly result: KeyResult
      readonly group: GroupId
      readonly applied: number
    }
  | {
      readonly ok: true
      readonly kind: 'transact'
      readonly id: TransactionRef
      readonly decision: Decision
      readonly groups: readonly ObservedGroup[]
    }
  /** What an idempotency key says in the place of what was asked for: nothing was run now. */
  | {
      readonly ok: true
      readonly kind: 'told'
      readonly result: StoredTransactionResult | NotRunResult
      readonly group: GroupId
      readonly applied: number
      /** Of the cluster: tells whose results the votes are. */
      readonly partitions: number
    }
  | {
      readonly ok: true
      readonly kind: 'forward' | 'outcome'
      readonly result: Result
      readonly group: GroupId
      readonly applied: number
    }
  | { readonly ok: true; readonly kind: 'watch'; readonly pages: readonly WatchPage[] }
  | {
      readonly ok: true
      readonly kind: 'prospect'
      readonly placement: PlacementStatus
      readonly group: GroupId
      readonly applied: number
    }
  | {
      readonly ok: true
      readonly kind: 'position'
      readonly position: number
      readonly group: GroupId
      readonly applied: number
    }
  | {
      readonly ok: true
      readonly kind: 'lock'
      readonly result: LockResult
      readonly group: GroupId
      readonly applied: number
    }
  | {
      readonly ok: true
      readonly kind: 'lock-view'
      readonly view: LockView
      readonly group: GroupId
      readonly applied: number
    }
  | {
      readonly ok: true
      readonly kind: 'await-grant'
      readonly result: Granted | Lost
      readonly group: GroupId
      readonly applied: number
    }
  | {
      readonly ok: false
      readonly failure: Failure
      /** Of a transaction whose outcome is unknown: what to ask for. */
      readonly id?: TransactionRef
    }

/** `aborted`: it changed nothing, and under this number never will. */
export type Decision =
  | {
      readonly type: 'committed'
      /** Of each write, in their order. */
      readonly results: readonly KeyResult[]
    }
  | { readonly type: 'aborted'; readonly why: AbortReason }

/** Who shows this to a session reads nothing older of that group. */
export interface ObservedGroup {
  readonly group: GroupId
  readonly applied: number
}

export type ClientInput =
  /** Every call gets exactly one `complete`. Requires: `call` never used before. */
  | {
      readonly type: 'call'
      readonly call: number
      readonly operation: CallOperation
      readonly timeoutMs: number
      readonly trace?: string
      readonly principal?: string
      /** `shedMs` let it pass already: it is not refused on this side any more. */
      readonly admitted?: boolean
      /** See DriverCall. */
      readonly queues?: boolean
    }
  /** The caller no longer waits. `complete` follows at once, unless it came already. */
  | { readonly type: 'cancel'; readonly call: number }
  /** `relays`: the node sends on requests for nodes that are out of reach. */
  | { readonly type: 'link-up'; readonly node: NodeId; readonly relays?: boolean }
  /** Nothing more will come from this link: requests sent on it stay unanswered. */
  | { readonly type: 'link-down'; readonly node: NodeId }
  /** `reason` in a few words, for messages. */
  | {
      readonly type: 'dial-failed'
      readonly address: string
      readonly reason?: string
      readonly failure?: DialFailure | 'wrong-cluster'
    }
  | { readonly type: 'reply'; readonly node: NodeId; readonly reply: Reply }
  /** The queue to the link of `node` was full: `request` did not leave. */
  | { readonly type: 'unsent'; readonly node: NodeId; readonly request: number }
  /** For a machine that lives in a node: what the node itself knows, whenever it changes. */
  | { readonly type: 'view'; readonly view: ClusterView }
  /** Likewise: since now `node` leads `group`, as `node` says itself. */
  | { readonly type: 'leader'; readonly group: GroupId; readonly node: NodeId }
  /** The time asked for with `wake-at` has come. Too early is harmless. */
  | { readonly type: 'wake' }

export type ClientEffect =
  /**
   * One that cannot be sent is to be answered with `link-down` or `unsent`. `link` is the linked
   * node that gets it: `node` itself, or one that is to send it on.
   */
  | {
      readonly type: 'send'
      readonly node: NodeId
      readonly link: NodeId
      readonly request: Request
    }
  /** Tells the node that request `id` was sent to that nobody waits for it any more. */
  | { readonly type: 'cancel'; readonly link: NodeId; readonly id: number }
  | { readonly type: 'complete'; readonly call: number; readonly outcome: CallOutcome }
  /** `link-up`, or `dial-failed` with this very address, is to follow. */
  | { readonly type: 'dial'; readonly address: string }
  /** Replaces the time asked for before: there is one alarm. */
  | { readonly type: 'wake-at'; readonly at: number }

export interface ClientOptions {
  /**
   * Session ids and back-off jitter are drawn from it. Two machines must never draw the same
   * session: it must be unpredictable outside a simulation.
   */
  readonly random: Random
  /** Addresses to find the cluster through. Empty for a machine that lives in a node. */
  readonly seeds: readonly string[]
  /**
   * The node this machine lives in: its replicas are the nearest, and the node keeps the links, so
   * the machine dials nobody. Absent: a client of its own.
   */
  readonly self?: NodeId
  /** Calls without an answer; more are refused with `overloaded`. Default 100,000. */
  readonly inFlightMax?: number
  /** Of those that queue: so many are under way at once. Default 1,024. */
  readonly concurrencyMax?: number
  /**
   * Of those that do not queue; more are refused with `overloaded`. Default: no bound of its own.
   */
  readonly unqueuedMax?: number
}

export interface RequestOptions {
  readonly timeoutMs: number
  readonly trace?: string
  readonly principal?: string
  /** `shedMs` let it pass already. */
  readonly admitted?: boolean
  /** It waits for its turn where many are under way. Nothing else may wait for it. */
  readonly queues?: boolean
}
