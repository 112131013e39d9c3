import type { FencedChange, FencedOutcome } from '../operations/fenced-write.ts'
import type { LockOutcome, LockSpec } from '../operations/lock-renewal.ts'
import type { TransactionOutcome, TransactionRequest } from '../operations/transaction-steps.ts'
import type { OpenWatch, WatchSpec } from '../operations/watcher.ts'
import type { Cancel } from '../platform/clock.ts'
import type { ClusterMap, ClusterView } from '../protocol/cluster-map.ts'
import { failure } from '../protocol/errors.ts'
import type { ClusterId, NodeId } from '../protocol/ids.ts'
import type { CallOperation, CallOutcome, RequestOptions } from '../routing/types.ts'

/** Of a whole transaction, with all its attempts. */
export type OperationOptions = Pick<RequestOptions, 'timeoutMs' | 'trace' | 'principal'>

/** What the doors of a node ask of what is behind them. */
export interface Backend {
  /** See ClientDriver.call. */
  call(operation: CallOperation, call: RequestOptions, done: (outcome: CallOutcome) => void): Cancel
  /** See runTransaction. */
  transact(
    request: TransactionRequest,
    call: OperationOptions,
    done: (outcome: TransactionOutcome) => void
  ): Cancel
  /** See LockKeeper.request. */
  lock(spec: LockSpec, call: OperationOptions, done: (outcome: LockOutcome) => void): Cancel
  /** See writeFenced. */
  writeFenced(
    change: FencedChange,
    call: OperationOptions,
    done: (outcome: FencedOutcome) => void
  ): Cancel
  /** A watch that was not started; `onNews`: see Watcher. Absent: there is none. */
  watch?(request: Omit<WatchSpec, 'near'>, onUpdate: () => void): OpenWatch
  /** The door is about to close: whoever waits in line for others is told so now. */
  onStopping?(): void
  /** Whether some node refuses calls just now; absent: none ever does. */
  isShedding?(): boolean
  /**
   * How long to wait before a call that only the leader of `key` can answer, in ms; 0: it may be
   * made now, and then has to say that it was `admitted`.
   */
  shedMs?(kind: 'get' | 'mutate', key: Uint8Array): number
  /** What is known of the cluster; undefined before the node has a map. */
  view(): ClusterView | undefined
  /** Its map alone, which costs nothing to look at. Absent: that of the view. */
  map?(): ClusterMap | undefined
  /** A map that may be newer than the one of the view. Absent: it comes by itself. */
  updateMap?(map: ClusterMap): void
  /** Of the cluster the node belongs to; empty before it has a map. */
  clusterId(): ClusterId
  /** What the nodes agree it is, ms since 1970; see ClusterClock. */
  time(): number
  /** Why the node is not ready; empty when it is. */
  notReadyReasons(): readonly string[]
  /** Whether `node` was linked to this one a moment ago; absent: not known, so every node is. */
  isReachable?(node: NodeId): boolean
  /** The figures of the node as Prometheus reads them; absent: none but those of HTTP. */
  metrics?(): string
}

const STARTING = failure('unavailable', 'this node is starting')

/** Stands in until the node behind the door is there. */
export const STARTING_BACKEND: Backend = {
  call: (_operation, _options, done) => {
    done({ ok: false, failure: STARTING })
    return () => {}
  },
  transact: (_request, _options, done) => {
    done({ ok: false, failure: STARTING, id: undefined })
    return () => {}
  },
  lock: (_spec, _options, done) => {
    done({ ok: false, failure: STARTING })
    return () => {}
  },
  writeFenced: (_change, _options, done) => {
    done({ ok: false, failure: STARTING })
    return () => {}
  },
  view: () => undefined,
  clusterId: () => '',
  time: () => 0,
  notReadyReasons: () => [STARTING.message]
}
