import type { Cancel } from '../../base/platform/clock.ts'
import { InputBudget } from '../../base/platform/input-budget.ts'
import { OutputBudget } from '../../base/platform/output-budget.ts'
import type { ClusterMap } from '../../base/protocol/cluster/map.ts'
import type { ClusterView } from '../../base/protocol/cluster/view.ts'
import { type Failed, failure } from '../../base/protocol/errors.ts'
import type { ClusterId, NodeId } from '../../base/protocol/ids.ts'
import type { ChangeFeed, FeedItem, FeedSpec } from '../../client/operations/changes/change-feed.ts'
import type { LockOutcome, LockSpec } from '../../client/operations/locks/lock-renewal.ts'
import type {
  FencedChange,
  FencedOutcome
} from '../../client/operations/transactions/fenced-write.ts'
import type {
  TransactionOutcome,
  TransactionRequest
} from '../../client/operations/transactions/transaction-steps.ts'
import type { OpenWatch, OpenWatchSpec } from '../../client/operations/watches/open-watch.ts'
import type { RequestOptions } from '../../client/routing/calls/types.ts'
import type { RequestRouter } from '../../client/routing/request-router.ts'
import type { Window } from '../../client/routing/window/window.ts'
import type { AccessControl } from '../../core/auth/access-control.ts'
import type { Caller } from '../../core/auth/caller.ts'
import type { SocketClients } from '../../core/server/access/socket-clients.ts'
import type { Shares } from '../../core/server/shares/shares.ts'
import type { ClusterDeps } from '../inspection/ports.ts'

/** The timeout covers the whole operation, including its retries. */
export type OperationOptions = Pick<RequestOptions, 'timeoutMs' | 'trace' | 'mayHold' | 'principal'>

/** A watch or a feed. Its `onUpdate` signals that an item or a failure may be available. */
export interface Source<Item> extends Omit<OpenWatch, 'take'> {
  take(): Item | undefined
}

export type OpenFeed = Source<FeedItem> & Pick<ChangeFeed, 'bufferedBytes'>

/** What a listener may call. */
export interface Backend extends NodeAccess, KeyAccess {}

/** The members that need a permission check. `guardBackend` must replace each of them. */
export interface KeyAccess {
  /** The caller whose permissions this backend enforces. Absent if it enforces none. */
  readonly caller?: Caller
  /** Takes over WebSockets and checks their permissions. Undefined until the node has a cluster. */
  sockets?(): SocketClients | undefined
  readonly call: RequestRouter['call']
  transact(
    request: TransactionRequest,
    options: OperationOptions,
    done: (outcome: TransactionOutcome) => void
  ): Cancel
  lock(spec: LockSpec, options: OperationOptions, done: (outcome: LockOutcome) => void): Cancel
  writeFenced(
    change: FencedChange,
    options: OperationOptions,
    done: (outcome: FencedOutcome) => void
  ): Cancel
  /** Creates a watch without starting it. Returns undefined while the node is starting. */
  watch(
    request: Omit<OpenWatchSpec, 'preferredNode'>,
    onUpdate: () => void,
    trace?: string
  ): OpenWatch | undefined
  /** Like `watch`, for a change feed. */
  changes(
    request: Omit<FeedSpec, 'preferredNode'>,
    onUpdate: () => void,
    trace?: string
  ): OpenFeed | undefined
}

/** The members that access no keys. HttpAccess checks the endpoints that expose their results. */
interface NodeAccess {
  /** Undefined while the node is starting. */
  readonly access?: AccessControl | undefined
  readonly window?: Window | undefined
  readonly shares?: Shares | undefined
  readonly nodeId?: NodeId | undefined
  readonly input: InputBudget
  readonly output: OutputBudget
  /**
   * Calls through `inspection` skip the permission checks, so the code that uses it must check
   * `caller`.
   */
  readonly inspection?: ClusterDeps | undefined
  readonly mergeableGroups: RequestRouter['mergeableGroups']
  /** Fails pending lock waits, so that they do not delay the shutdown. */
  onStopping(): void
  /** Counts a request that the window has refused. */
  readonly onRefused?: (() => void) | undefined
  /** Returns undefined until the node has a cluster map. */
  view(): ClusterView | undefined
  /** Cheaper than `view().map`. */
  map(): ClusterMap | undefined
  /** Adopts `map` if it is newer than the node's own. */
  updateMap(map: ClusterMap, done: () => void): void
  /** Empty until the node has a cluster map. */
  clusterId(): ClusterId
  /** The cluster time in ms since the Unix epoch. */
  time(): number
  /** What most wall clocks of the cluster show, in Unix ms. */
  date(): number
  notReadyReasons(forWrites?: boolean): readonly string[]
  /** The node's metrics in the Prometheus text format. */
  metrics(): string
  /** With `--processes`: the metrics of all processes that share the HTTP address. */
  readonly machineMetrics?: (() => Promise<string>) | undefined
}

export const NO_MAP = failure(
  'unavailable',
  'this node has not joined a cluster yet; retry later or use another node'
)

const STARTING = failure(
  'unavailable',
  'this node is still starting; retry shortly or use another node'
)

function refuse(_request: unknown, _options: unknown, done: (outcome: Failed) => void): Cancel {
  done({ ok: false, failure: STARTING })
  return () => {}
}

/** The backend in use while the node starts. It fails every operation with `unavailable`. */
export const STARTING_BACKEND: Backend = {
  // Nothing ever waits for an unlimited budget, so it needs no real clock.
  input: new InputBudget(Number.POSITIVE_INFINITY, { soon: () => {} }),
  output: new OutputBudget(Number.POSITIVE_INFINITY, { monotonic: () => 0 }, { soon: () => {} }),
  call: refuse,
  transact: (request, options, done) =>
    refuse(request, options, (failed) => done({ ...failed, id: undefined })),
  lock: refuse,
  writeFenced: refuse,
  mergeableGroups: () => [],
  watch: () => undefined,
  changes: () => undefined,
  onStopping: () => {},
  view: () => undefined,
  map: () => undefined,
  updateMap: () => {},
  clusterId: () => '',
  time: () => 0,
  date: () => 0,
  notReadyReasons: () => ['this node is starting'],
  metrics: () => ''
}
