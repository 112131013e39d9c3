import { Buffer } from 'node:buffer'
import { assert } from '../../../../src/base/platform/assert.ts'
import { silentLogger } from '../../../../src/base/platform/logger.ts'
import { compareBytes } from '../../../../src/base/protocol/bytes.ts'
import type { ClusterMap } from '../../../../src/base/protocol/cluster/map.ts'
import type { ClusterChange } from '../../../../src/base/protocol/cluster/operation.ts'
import type { ClusterView } from '../../../../src/base/protocol/cluster/view.ts'
import type { Operation } from '../../../../src/base/protocol/commands/command.ts'
import type {
  KeyResult,
  NotRunResult,
  Result,
  StoredTransactionResult
} from '../../../../src/base/protocol/commands/result.ts'
import type {
  Check,
  LockCheck,
  TransactionRef
} from '../../../../src/base/protocol/commit/transaction.ts'
import { type Failure, failure, failureAt } from '../../../../src/base/protocol/errors.ts'
import { groupOfPartition } from '../../../../src/base/protocol/ids.ts'
import { isDataOperation } from '../../../../src/base/protocol/keys/operation.ts'
import { partitionOf } from '../../../../src/base/protocol/keys/partitioning.ts'
import type { ReadRecord } from '../../../../src/base/protocol/reads/read.ts'
import {
  keyAfter,
  type ScanEntry,
  type ScanPage
} from '../../../../src/base/protocol/reads/scan.ts'
import type { LockOutcome, LockSpec } from '../../../../src/client/operations/locks/lock-renewal.ts'
import type {
  FencedChange,
  FencedOutcome
} from '../../../../src/client/operations/transactions/fenced-write.ts'
import type {
  StepResult,
  TransactionOutcome,
  TransactionRequest,
  TransactionStep
} from '../../../../src/client/operations/transactions/transaction-steps.ts'
import type {
  CallOperation,
  CallOutcome,
  ObservedGroup,
  OnOutcome,
  RequestOptions
} from '../../../../src/client/routing/calls/types.ts'
import type { Window } from '../../../../src/client/routing/window/window.ts'
import { applyClusterChange } from '../../../../src/core/state/cluster-map/cluster.ts'
import { MultisetHash } from '../../../../src/core/state/rows/multiset-hash.ts'
import {
  IDEMPOTENCY_LIMITS,
  IdempotencyKeys
} from '../../../../src/core/state/sessions/idempotency-keys.ts'
import type { Backend, OperationOptions } from '../../../../src/interfaces/backend/backend.ts'
import { STARTING_BACKEND } from '../../../../src/interfaces/backend/backend.ts'
import { type HttpServer, startHttpServer } from '../../../../src/interfaces/http/server.ts'
import { NOTHING_KNOWN, SETTINGS } from '../../../support/state/cluster-maps.ts'
import { MapTable } from '../../../support/state/fixture.ts'
import { ModelLocks } from '../../client/model-locks.ts'

/** The id of every transaction that writes. */
export const TRANSACTION: TransactionRef = {
  session: '000102030405060708090a0b0c0d0e0f',
  seq: 7,
  anchor: 3
}

const UNKNOWN_HOLDER = { owner: '', heldMs: 0 }

const CANCELLED: TransactionOutcome = {
  ok: false,
  failure: failure('unknown_outcome', 'cancelled', 'unknown'),
  id: TRANSACTION
}

/** Without this cache, a wide scan would hash every key once per partition. */
const groupCache = new Map<string, { partitions: number; group: number }>()

type Records = Map<string, ReadRecord>

interface TransactionResult {
  readonly committed: boolean
  readonly failed: readonly number[]
  readonly results: readonly StepResult[]
}

interface Tables {
  readonly table: Records
  readonly locks: { holds(check: LockCheck): boolean }
}

/** An in-memory backend that records requests. Tests set the `forced*` fields to inject results. */
export class FakeBackend implements Backend {
  input = STARTING_BACKEND.input
  output = STARTING_BACKEND.output
  readonly table = new Map<string, ReadRecord>()
  readonly locks = new ModelLocks(() => this.now)
  readonly timeouts: number[] = []
  /** The `waitMs` of each lock request. */
  readonly waits: number[] = []
  readonly traces: string[] = []
  /** Thrown by `call`. */
  forcedError: Error | undefined
  forcedFailure: Failure | undefined
  /** While set, requests wait in `pending` until the test calls `complete`. */
  isPaused = false
  forcedResult: KeyResult | undefined
  /** Returned instead of storing a response. */
  forcedStoreResult: NotRunResult | undefined
  reasons: readonly string[] = []
  window: Window | undefined
  now = 1_000_000
  cancelCount = 0
  readonly pending: (() => void)[] = []
  #revision = 0
  readonly #idempotencyKeys = new IdempotencyKeys(
    new MapTable(),
    new MultisetHash(),
    IDEMPOTENCY_LIMITS
  )

  call(
    operation: CallOperation,
    { timeoutMs, trace = '' }: RequestOptions,
    onOutcome: (outcome: never) => void
  ): () => void {
    const done = onOutcome as OnOutcome
    this.timeouts.push(timeoutMs)
    this.traces.push(trace)
    if (this.forcedError !== undefined) throw this.forcedError
    if (this.forcedFailure !== undefined) done({ ok: false, failure: this.forcedFailure })
    else if (this.isPaused) this.pending.push(() => done(this.#serve(operation)))
    else done(this.#serve(operation))
    return () => {
      this.cancelCount++
      done({ ok: false, failure: failure('unknown_outcome', 'cancelled', 'unknown') })
    }
  }

  transact(
    request: TransactionRequest,
    { timeoutMs, trace = '' }: OperationOptions,
    done: (outcome: TransactionOutcome) => void
  ): () => void {
    this.timeouts.push(timeoutMs)
    this.traces.push(trace)
    this.transactions.push(request)
    const outcome = this.forcedTransactionOutcome ?? this.#transact(request)
    if (this.isPaused) this.pending.push(() => done(outcome))
    else done(outcome)
    return () => {
      this.cancelCount++
      done(CANCELLED)
    }
  }

  /** Never queues for a held lock, whatever `waitMs` is. */
  lock(
    { waitMs, ...spec }: LockSpec,
    { timeoutMs }: OperationOptions,
    done: (outcome: LockOutcome) => void
  ): () => void {
    this.timeouts.push(timeoutMs)
    this.waits.push(waitMs)
    const run = (): void => {
      const result = this.locks.apply({ type: 'acquire', ...spec, wait: false })
      if (result.type === 'granted') {
        const grant = { ...spec, token: result.token, group: this.group, since: 0 }
        done({ ok: true, grant, groups: this.groups })
      } else {
        const { owner, heldMs } = result.type === 'locked' ? result.holder : UNKNOWN_HOLDER
        const holder = { owner, since: this.now - heldMs }
        const failed = { ...failure('locked', `held by ${owner}`), holder }
        done({ ok: false, failure: failed, groups: this.groups })
      }
    }
    if (this.forcedFailure !== undefined) done({ ok: false, failure: this.forcedFailure })
    else if (this.isPaused) this.pending.push(run)
    else run()
    return () => {
      this.cancelCount++
      done({ ok: false, failure: failure('unavailable', 'cancelled') })
    }
  }

  writeFenced(
    { fence, operation }: FencedChange,
    { timeoutMs }: OperationOptions,
    done: (outcome: FencedOutcome) => void
  ): () => void {
    this.timeouts.push(timeoutMs)
    if (fence && !this.locks.holds(fence)) {
      const revision = this.table.get(tableKey(operation.key))?.revision ?? 0
      done({
        ok: false,
        failure: { ...failureAt(fence.key, 'fenced'), revision },
        groups: this.groups
      })
    } else done({ ok: true, result: asKeyResult(this.#change(operation)), groups: this.groups })
    return () => {}
  }

  #transact(request: TransactionRequest): TransactionOutcome {
    const first = this.#revision
    const result = applyTransaction(this, request, () => ++this.#revision)
    const { session, seq, anchor } = TRANSACTION
    const id = this.#revision === first ? undefined : { session, seq, anchor }
    return { ok: true, id, ...result, groups: this.groups }
  }

  mergeableGroups(): [] {
    return []
  }

  forcedTransactionOutcome: TransactionOutcome | undefined
  outcome: Result = { type: 'gone' }
  groups: readonly ObservedGroup[] = [{ group: 1, applied: 1 }]
  readonly transactions: TransactionRequest[] = []

  complete(index: number): void {
    this.pending.splice(index, 1)[0]?.()
  }

  /** The group, applied index and staleness that replies report. */
  group = 1
  applied = 1
  stalenessMs = 0
  readonly operations: CallOperation[] = []

  clusterId(): string {
    return '0123456789abcdef0123456789abcdef'
  }

  clusterView: ClusterView | undefined

  view(): ClusterView | undefined {
    return this.clusterView
  }

  map(): ClusterMap | undefined {
    return this.clusterView?.map
  }

  watch(): undefined {}

  changes(): undefined {}

  onStopping(): void {}

  metrics(): string {
    return ''
  }

  date(): number {
    return Date.now()
  }

  time(): number {
    return this.now
  }

  notReadyReasons(): readonly string[] {
    return this.reasons
  }

  readonly receivedMaps: ClusterMap[] = []
  /** A node with a hung disk never adopts a map. */
  isDiskHung = false

  updateMap(map: ClusterMap, done: () => void): void {
    this.receivedMaps.push(map)
    if (!this.isDiskHung) done()
  }

  #changeCluster(change: ClusterChange): KeyResult {
    assert(this.clusterView !== undefined, 'a cluster change needs clusterView')
    const { map } = this.clusterView
    const changed = applyClusterChange(map, change)
    if (typeof changed === 'string') return { type: 'refused', reason: changed }
    if (changed !== map)
      this.clusterView = { ...this.clusterView, map: { ...changed, epoch: map.epoch + 1 } }
    return { type: 'done' }
  }

  #serve(operation: CallOperation): CallOutcome {
    this.operations.push(operation)
    const source = { ok: true, group: this.group, applied: this.applied } as const
    if (operation.kind === 'await-map') return { ...source, kind: 'await-map' }
    if (operation.kind === 'position')
      return { ...source, kind: 'position', group: operation.group, position: this.#revision }
    if (operation.kind === 'prospect') {
      assert(this.clusterView !== undefined, 'the placement status needs clusterView')
      const placement = { view: this.clusterView, waiting: [], isSettled: true }
      return { ...source, kind: 'prospect', placement }
    }
    if (operation.kind === 'mutate' || operation.kind === 'claim') {
      const result = this.forcedResult ?? this.#change(operation.operation)
      if (result.type === 'known') return { ...source, kind: 'stored', result, partitions: 1 }
      return { ...source, kind: 'mutate', result }
    }
    if (operation.kind === 'history-status') {
      const version = this.clusterView?.map.history?.version ?? 0
      return { ...source, kind: 'history-status', status: { version, bytes: 0, oldest: Infinity } }
    }
    if (operation.kind === 'transact') return this.#storeResponse(operation)
    if (operation.kind === 'mutate-lock') {
      return { ...source, kind: 'mutate-lock', result: this.locks.apply(operation.operation) }
    }
    if (operation.kind === 'lock-view') {
      return { ...source, kind: 'lock-view', view: this.locks.view(operation) }
    }
    if (operation.kind === 'outcome') return { ...source, kind: 'outcome', result: this.outcome }
    if (operation.kind === 'scan') {
      const { group } = operation
      const page = pageOf(this.table, operation, this.clusterView?.map.settings.partitions ?? 1)
      return { ...source, kind: 'scan', page, group, stalenessMs: this.stalenessMs }
    }
    assert(operation.kind === 'get', `FakeBackend does not support ${operation.kind}`)
    const record = this.table.get(tableKey(operation.key))
    return { ...source, kind: 'get', record, stalenessMs: this.stalenessMs }
  }

  /** The only transaction sent through `call` is the empty one that stores a response. */
  #storeResponse({ idempotent }: CallOperation & { readonly kind: 'transact' }): CallOutcome {
    assert(idempotent !== undefined, 'the transaction has no response to store')
    const { session, seq, anchor } = TRANSACTION
    const claim =
      this.forcedStoreResult ?? this.#idempotencyKeys.claimForTransaction(idempotent, this.now)
    if (claim?.type === 'known' || claim?.type === 'not-run') {
      const source = { group: this.group, applied: this.applied, partitions: 1 }
      return { ok: true, kind: 'stored', result: claim, ...source }
    }
    this.#idempotencyKeys.begin(idempotent)
    this.#idempotencyKeys.commit(idempotent.idempotency, { session, seq, votes: [] })
    const decision = { type: 'committed', results: [] } as const
    return { ok: true, kind: 'transact', id: { session, seq, anchor }, decision, groups: [] }
  }

  #change(operation: Operation): KeyResult | StoredTransactionResult {
    if (operation.type === 'change-cluster') return this.#changeCluster(operation.change)
    if (operation.type === 'claim') {
      const result = this.#idempotencyKeys.claim(operation.idempotency, this.now)
      assert(result.type !== 'anchored', 'no claim of this backend names an anchor')
      return result
    }
    if (operation.type === 'once') {
      const run = (): KeyResult => asKeyResult(this.#change(operation.operation))
      return this.#idempotencyKeys.runOnce(operation.idempotency, this.now, run) as KeyResult
    }
    if (!isDataOperation(operation)) return { type: 'refused', reason: 'not a data operation' }
    const key = tableKey(operation.key)
    const found = this.table.get(key)
    const { ifRevision } = operation
    if (ifRevision !== undefined && ifRevision !== (found?.revision ?? 0)) {
      return { type: 'conflict', revision: found?.revision ?? 0 }
    }
    const revision = ++this.#revision
    if (operation.type === 'delete') {
      return this.table.delete(key) ? { type: 'deleted', revision } : { type: 'absent' }
    }
    if (operation.type === 'increment') {
      const value = Number(Buffer.from(found?.value ?? Buffer.from('0')).toString()) + operation.by
      if (!Number.isSafeInteger(value)) return { type: 'not-a-number' }
      const { expiresInMs } = found ?? {}
      const expiry = expiresInMs === undefined ? {} : { expiresInMs }
      this.table.set(key, { value: Buffer.from(String(value)), revision, ...expiry })
      return { type: 'counted', value, revision, ...expiry }
    }
    if (operation.type === 'touch' && found === undefined) return { type: 'absent' }
    const value = operation.type === 'put' ? operation.value : (found?.value as Uint8Array)
    const ttl = operation.ttlMs === undefined ? {} : { expiresInMs: operation.ttlMs }
    this.table.set(key, { value, revision, ...ttl })
    return { type: 'written', revision }
  }
}

function asKeyResult(result: KeyResult | StoredTransactionResult): KeyResult {
  assert(result.type !== 'known', 'a single write returned a stored transaction result')
  return result
}

const tableKey = (key: Uint8Array): string => Buffer.from(key).toString('latin1')

export function viewOf(
  backend: Pick<Backend, 'clusterId'>,
  partitions: number,
  clusterVersion = 1
): ClusterView {
  return {
    map: {
      clusterId: backend.clusterId(),
      epoch: 1,
      clusterVersion,
      settings: { ...SETTINGS, partitions, replicas: 1 },
      nodes: [],
      placements: [],
      firstReplicas: 0,
      nextReplica: 1
    },
    leaders: [],
    ...NOTHING_KNOWN
  }
}

function groupOf(name: string, partitions: number): number {
  const cached = groupCache.get(name)
  if (cached?.partitions === partitions) return cached.group
  const group = groupOfPartition(partitionOf(Buffer.from(name, 'latin1'), partitions))
  groupCache.set(name, { partitions, group })
  return group
}

/** Returns one group's page. `table` holds the keys of all groups as Latin-1 strings. */
function pageOf(
  table: ReadonlyMap<string, ReadRecord>,
  { group, scan }: Extract<CallOperation, { readonly kind: 'scan' }>,
  partitions: number
): ScanPage {
  const { start, end, reverse, keysOnly, entriesMax, bytesMax } = scan
  const found = [...table]
    .filter(([name]) => groupOf(name, partitions) === group)
    .map(
      ([name, record]): ScanEntry => ({
        ...record,
        key: new Uint8Array(Buffer.from(name, 'latin1'))
      })
    )
    .filter(({ key }) => compareBytes(key, start) >= 0 && (!end || compareBytes(key, end) < 0))
    .sort((a, b) => (reverse ? -1 : 1) * compareBytes(a.key, b.key))
  let bytes = 0
  let count = 0
  for (const { key, value } of found) {
    bytes += key.length + (keysOnly ? 0 : value.length)
    if (count === entriesMax || (count > 0 && bytes > bytesMax)) break
    count++
  }
  const next = found[count]?.key
  const included = found.slice(0, count)
  const entries = keysOnly
    ? included.map((entry) => ({ ...entry, value: new Uint8Array(0) }))
    : included
  return { entries, next: next && reverse ? keyAfter(next) : next }
}

function applyTransaction(
  tables: Tables,
  request: TransactionRequest,
  revision: () => number
): TransactionResult {
  const { table } = tables
  const failed = request.if.flatMap((check, i) => (holds(tables, check) ? [] : [i]))
  const steps = failed.length === 0 ? request.steps : request.otherwise
  const results = steps.map((step) => applyStep(table, step, revision))
  return { committed: failed.length === 0, failed, results }
}

function holds({ table, locks }: Tables, check: Check): boolean {
  if (check.type === 'lock') return locks.holds(check)
  const found = table.get(tableKey(check.key))
  if (check.type === 'revision') return check.revision === (found?.revision ?? 0)
  if (check.type === 'exists') return check.exists === (found !== undefined)
  return found !== undefined && Buffer.from(found.value).equals(check.value)
}

function applyStep(table: Records, step: TransactionStep, next: () => number): StepResult {
  const key = tableKey(step.key)
  const found = table.get(key)
  if (step.type === 'get') return { type: 'got', record: found }
  if (step.type === 'delete') {
    return table.delete(key) ? { type: 'deleted', revision: next() } : { type: 'absent' }
  }
  const revision = next()
  if (step.type === 'put' || step.type === 'touch') {
    const { value } = step.type === 'put' ? step : (found as ReadRecord)
    const ttl = step.ttlMs === undefined ? {} : { expiresInMs: step.ttlMs }
    table.set(key, { value, revision, ...ttl })
    return { type: 'written', revision }
  }
  const value = Number(Buffer.from(found?.value ?? []).toString()) + step.by
  const expiry = found?.expiresInMs === undefined ? {} : { expiresInMs: found.expiresInMs }
  table.set(key, { value: Buffer.from(String(value)), revision, ...expiry })
  return { type: 'counted', value, revision, ...expiry }
}

/** Starts an HTTP server with a `FakeBackend` on a free loopback port. */
export async function startTestServer(): Promise<{ server: HttpServer; backend: FakeBackend }> {
  const backend = new FakeBackend()
  const address = { host: '127.0.0.1', port: 0 }
  const server = await startHttpServer({ address, token: undefined, logger: silentLogger })
  server.serve(backend)
  return { server, backend }
}
