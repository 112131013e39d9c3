import { withCallers } from './calls/callers.ts'
import '../base/platform/async-dispose.ts'
import { freeBufferOf } from '../base/platform/large-buffers.ts'
import { shareClasses } from '../base/platform/package-copies.ts'
import { WaitGroup } from '../base/platform/wait-group.ts'
import { equalBytes } from '../base/protocol/bytes.ts'
import type { KeyResult } from '../base/protocol/commands/result.ts'
import {
  CODES,
  ConflictError,
  errorOf,
  failure,
  failureAt,
  invalid,
  UndecodableError
} from '../base/protocol/errors.ts'
import { type DataOperation, keepsTtl } from '../base/protocol/keys/operation.ts'
import { outOfBounds, refusedIncrement } from '../base/protocol/keys/out-of-bounds.ts'
import type { ReadRecord } from '../base/protocol/reads/read.ts'
import type {
  Check,
  Cleared,
  ClearOptions,
  Consistency,
  Counted,
  CountOptions,
  Deleted,
  DeleteOptions,
  Fence,
  GetOptions,
  IncrementOptions,
  KeyMesh,
  LeasedPutOptions,
  Lock,
  LockOptions,
  LockStatus,
  Op,
  Page,
  PageOptions,
  PutOptions,
  ReadOptions,
  RedisDatabase,
  ResultOf,
  Runtime,
  ScanOptions,
  TouchOptions,
  TransactionOptions,
  Tx,
  TxnOp,
  TxnResult,
  Written
} from './api/api.ts'
import type { ChangeBatch, ChangesOptions } from './api/changes-api.ts'
import type { CallOptions, Codec, Entry, Key, KeyEntry } from './api/key-api.ts'
import type { Snapshot, SnapshotOptions } from './api/snapshot-api.ts'
import type { Change, InitialWatchOptions, WatchEvent, WatchOptions } from './api/watch-api.ts'
import { callAdmitted, runAdmitted } from './calls/admission.ts'
import {
  type CheckedOptions,
  COUNTER_OPTIONS,
  checkExpiry,
  checkIncrement,
  checkNames,
  checkOptions,
  checkTouch,
  checkValue,
  EXPIRY_OPTIONS,
  type OptionName
} from './calls/arguments.ts'
import { refuseInTransaction } from './calls/enclosing.ts'
import { type ClientInternals, type ClientLinks, INTERNALS } from './calls/internals.ts'
import { Namespace } from './calls/namespace.ts'
import { toPromise, unexpectedReply } from './calls/promises.ts'
import { runtimeOf } from './calls/runtime.ts'
import { traceCalls } from './calls/tracing.ts'
import { closeGracefully } from './close.ts'
import { jsonOrText } from './codecs/codecs.ts'
import { readPage } from './keys/page.ts'
import { BOUNDS, clearRange, countKeys, countOf } from './keys/ranges.ts'
import { RedisReader, type RedisReaderDeps } from './keys/redis.ts'
import {
  awaitMap,
  checkScan,
  iterateScan,
  partitionCount,
  scanDecoder,
  scanTarget
} from './keys/scan.ts'
import { openSnapshot } from './keys/snapshot.ts'
import { checkLockOptions, LockHandle, leaseCheck, lockCheck, lockStatusOf } from './locks/locks.ts'
import { type CallContext, createCallContext } from './operations/call-context.ts'
import {
  enclosingCallback,
  leftCallback,
  outsideTransactions
} from './operations/callback-context.ts'
import type { LockOutcome } from './operations/locks/lock-renewal.ts'
import { WriteOrder } from './operations/order/write-order.ts'
import { type ReadManyOutcome, readMany } from './operations/transactions/consistent-get.ts'
import {
  asPlainWrite,
  type FencedOutcome,
  fencedTransaction
} from './operations/transactions/fenced-write.ts'
import type {
  StepResult,
  TransactionOutcome,
  TransactionRequest
} from './operations/transactions/transaction-steps.ts'
import { KEY_COST } from './routing/calls/cost.ts'
import type { CallKind, CallOf, CallOutcome, OnOutcome } from './routing/calls/types.ts'
import type { RequestRouter } from './routing/request-router.ts'
import type { CallLimits } from './routing/window/waiting-call.ts'
import {
  enclosingAttempt,
  joinRead,
  joinScan,
  joinTxn,
  runNested
} from './transactions/joined-calls.ts'
import {
  countedOf,
  type ParsedStep,
  parseChecks,
  parseSteps
} from './transactions/transaction-arguments.ts'
import { type Attempt, TxView } from './transactions/transaction-attempt.ts'
import { runCallback } from './transactions/transaction-callback.ts'
import { iterateChanges } from './watches/changes.ts'
import { iterateWatch } from './watches/watch.ts'

export interface Defaults {
  readonly timeoutMs: number
  readonly consistency: Consistency
  readonly retryOverloaded?: boolean | undefined
}

const READ_OPTIONS: readonly OptionName[] = ['signal', 'timeout', 'consistency']
const GET_OPTIONS: readonly OptionName[] = [...READ_OPTIONS, 'retryOverloaded']
const CALL_OPTIONS: readonly OptionName[] = ['signal', 'timeout']
const TXN_OPTIONS: readonly OptionName[] = [...CALL_OPTIONS, 'allowLowDisk']
const TRANSACTION_OPTIONS: readonly OptionName[] = [...TXN_OPTIONS, 'fence']
const WRITE_OPTIONS: readonly OptionName[] = [
  ...CALL_OPTIONS,
  'ifRevision',
  'fence',
  'retryOverloaded'
]
const PUT_OPTIONS: readonly OptionName[] = [...WRITE_OPTIONS, ...EXPIRY_OPTIONS, 'lease']
const INCREMENT_OPTIONS: readonly OptionName[] = [...WRITE_OPTIONS, ...COUNTER_OPTIONS]
/** The default timeout of `kv.transaction`, for all attempts together. */
const CALLBACK_TIMEOUT_MS = 30_000
const CLOSED = failure('closed', 'the client is closed; connect again')

/** Provided by `connect` for a remote client, and by `createNode` for an embedded node. */
interface ClientBackend extends ClientLinks, Pick<RequestRouter, 'close'> {
  readonly context: CallContext
}

export function backendOf(router: RequestRouter): ClientBackend {
  return { router, context: createCallContext(router), close: router.closeWithSession.bind(router) }
}

/** Builds the public API on a started backend. Closing the client closes the backend. */
export function openKeyMesh<V = unknown>(
  backend: ClientBackend,
  defaults: Defaults,
  codec: Codec<V> = jsonOrText<V>()
): KeyMesh<V> {
  const { context } = backend
  const pending = new WaitGroup()
  const watches: Client<V>['watches'] = new Set()
  let isClosed = false
  return new KeyMeshClient({
    context,
    defaults,
    links: backend,
    namespace: new Namespace(codec),
    timeoutMs: defaults.timeoutMs,
    pending,
    watches,
    writes: new WriteOrder(context, pending),
    runtime: runtimeOf(context),
    isClosed: () => isClosed,
    checkOpen: () => {
      if (isClosed) throw errorOf(CLOSED)
    },
    close: () => {
      isClosed = true
      for (const watch of watches) void watch.return()
      return closeGracefully({ context, backend, locks: context.locks, pending }, CLOSED)
    }
  })
}

/** The namespaces of a client differ only in `namespace`. */
interface Client<V> extends ClientInternals<V> {
  readonly defaults: Defaults
  readonly writes: WriteOrder
  readonly runtime: Runtime
  close(): Promise<void>
}

/** The `Pick` makes the compiler ask for a public method for each type of write. */
class KeyMeshClient<V> implements KeyMesh<V>, Pick<KeyMesh<V>, DataOperation['type']> {
  readonly #client: Client<V>
  readonly #context: CallContext
  readonly #namespace: Namespace<V>
  readonly #isView: boolean

  constructor(client: Client<V>, isView = false) {
    this.#isView = isView
    this.#client = client
    this.#context = client.context
    this.#namespace = client.namespace
  }

  get [INTERNALS](): ClientInternals<V> {
    return this.#client
  }

  get runtime(): Runtime {
    return this.#client.runtime
  }

  async get<T extends V = V>(key: Key, options?: GetOptions): Promise<T | undefined> {
    const decoder = this.#namespace.decoderFor(key)
    return await this.#read(key, options, (record) => decoder.value<T>(record))
  }

  async getEntry<T extends V = V>(key: Key, options?: GetOptions): Promise<Entry<T> | undefined> {
    const decoder = this.#namespace.decoderFor(key)
    return await this.#read(key, options, (record) => decoder.entry<T>(record))
  }

  async getMany<T extends V = V>(
    keys: readonly Key[],
    options?: ReadOptions
  ): Promise<(T | undefined)[]> {
    const checked = this.#checkOptions(options, READ_OPTIONS)
    if (!Array.isArray(keys)) throw invalid('keys must be an array')
    const decoders = keys.map((key) => this.#namespace.decoderFor(key))
    const records = await this.#readMany(
      keys.map((key) => this.#namespace.fullKey(key)),
      checked
    )
    return decoders.map((decoder, i) => records[i] && decoder.value<T>(records[i]))
  }

  async has(key: Key, options?: GetOptions): Promise<boolean> {
    return (await this.#read(key, options, () => true)) ?? false
  }

  async put<T extends V>(
    key: Key,
    value: T,
    options?: PutOptions | LeasedPutOptions
  ): Promise<Written> {
    const checked = this.#checkOptions(options, PUT_OPTIONS)
    const fullKey = this.#namespace.fullKey(key)
    const bytes = checkValue(this.#namespace.codec, value)
    const operation = {
      type: 'put',
      key: fullKey,
      value: bytes,
      ...condition(checked),
      ...checkExpiry(options)
    } as const
    const result = await this.#mutate(operation, checked)
    freeBufferOf(bytes)
    return writtenOf(result)
  }

  async delete(key: Key, options?: DeleteOptions): Promise<Deleted> {
    const checked = this.#checkOptions(options, WRITE_OPTIONS)
    const fullKey = this.#namespace.fullKey(key)
    const operation = { type: 'delete', key: fullKey, ...condition(checked) } as const
    const result = await this.#mutate(operation, checked)
    if (result.type === 'absent') return { existed: false }
    if (result.type !== 'deleted') throw unexpectedReply(result.type)
    return { existed: true, revision: result.revision }
  }

  async increment(
    key: Key,
    ...rest: [by?: number, options?: IncrementOptions | undefined]
  ): Promise<Counted> {
    const [by, options] = rest.length === 0 ? [1] : rest
    const checked = this.#checkOptions(options, INCREMENT_OPTIONS)
    const increment = checkIncrement(this.#namespace.fullKey(key), by, options ?? {})
    const result = await this.#mutate({ ...increment, ...condition(checked) }, checked)
    if (result.type !== 'counted') throw unexpectedReply(result.type)
    return countedOf(result)
  }

  async touch(key: Key, ttl: number | null, options?: TouchOptions): Promise<Written> {
    const checked = this.#checkOptions(options, WRITE_OPTIONS)
    const operation = { ...checkTouch(this.#namespace.fullKey(key), ttl), ...condition(checked) }
    return writtenOf(await this.#mutate(operation, checked))
  }

  async batch<const O extends readonly Op<V>[]>(
    ops: O,
    options?: TransactionOptions
  ): Promise<{ [I in keyof O]: ResultOf<O[I], V> }> {
    const checked = this.#checkOptions(options, TRANSACTION_OPTIONS)
    const prepared = parseSteps(this.#namespace, ops, { allowGets: false })
    const steps = stepsOf(prepared)
    const fences = checked.fence ? [lockCheck(this.#namespace, checked.fence)] : []
    const request = { if: fences, steps, otherwise: [], allowsLowDisk: checked.allowLowDisk }
    refuseInTransaction(this.#context, 'batch')
    const { committed, results } = await this.#transact(request, checked)
    if (!committed) this.#namespace.rethrow(errorOf(failureAt(fences[0]?.key, 'fenced')))
    return decodeResults(prepared, results) as { [I in keyof O]: ResultOf<O[I], V> }
  }

  async txn<const O extends readonly TxnOp<V>[], const E extends readonly TxnOp<V>[] = []>(
    request: { if?: readonly Check<V>[]; ops: O; else?: E | undefined },
    options?: Omit<TransactionOptions, 'fence'>
  ): Promise<TxnResult<O, E, V>> {
    const checked = this.#checkOptions(options, TXN_OPTIONS)
    checkNames(request, ['if', 'ops', 'else'])
    const checks = parseChecks(this.#namespace, 'if' in request ? request.if : [])
    const prepared = parseSteps(this.#namespace, request.ops, { allowGets: true })
    const otherwise = parseSteps(this.#namespace, request.else === undefined ? [] : request.else, {
      allowGets: true
    })
    const steps = { steps: stepsOf(prepared), otherwise: stepsOf(otherwise) }
    const parsed = { if: checks, ...steps, allowsLowDisk: checked.allowLowDisk }
    const attempt = enclosingAttempt(this.#context)
    if (attempt && !onlyReadsKeys(parsed)) refuseInTransaction(this.#context, 'txn')
    const outcome = await (attempt
      ? joinTxn(attempt, parsed, checked)
      : this.#transact(parsed, checked))
    const { committed, failed } = outcome
    const results = decodeResults(committed ? prepared : otherwise, outcome.results)
    // The compiler cannot infer that each result has the type that its operation implies.
    if (committed) return { committed, results } as unknown as TxnResult<O, E, V>
    return { committed, failed, results } as unknown as TxnResult<O, E, V>
  }

  async transaction<R>(run: (tx: Tx<V>) => Promise<R>, options?: TransactionOptions): Promise<R> {
    const checked = this.#checkOptions(options, TRANSACTION_OPTIONS)
    const { signal, timeout, allowLowDisk: allowsLowDisk } = checked
    if (typeof run !== 'function')
      throw invalid('the first argument of transaction() must be a function')
    const fence = checked.fence && lockCheck(this.#namespace, checked.fence)
    const callback = (attempt: Attempt) => {
      if (fence) attempt.require(fence)
      return run(new TxView(attempt, this.#namespace))
    }
    const parent = enclosingAttempt(this.#context)
    const rethrow = (error: unknown) => this.#namespace.rethrow(withCallers(error))
    if (parent) return await runNested(parent, callback, { signal, timeout }).catch(rethrow)
    const shared = { signal, allowsLowDisk, isPatient: timeout === undefined }
    const start = (timeoutMs: number): Promise<R> =>
      runCallback(this.#context, callback, { ...shared, timeoutMs }).catch(rethrow)
    const limits = { ...this.#limitsOf(checked, CALLBACK_TIMEOUT_MS), queues: true }
    return await this.#client.pending.track(() =>
      runAdmitted(this.#context.window, limits, signal, start)
    )
  }

  outsideTransaction<R>(run: () => R): R {
    if (typeof run === 'function') return outsideTransactions(run)
    throw invalid('the argument of outsideTransaction() must be a function')
  }

  scan<T extends V = V>(
    options?: ScanOptions & { keysOnly?: false }
  ): AsyncIterableIterator<Entry<T>>
  scan(options: ScanOptions & { keysOnly: true }): AsyncIterableIterator<KeyEntry>
  scan<T extends V = V>(options: ScanOptions = {}): AsyncIterableIterator<Entry<T> | KeyEntry> {
    this.#client.checkOpen()
    const { signal, timeout, consistency, ...scanOptions } = checkScan(options)
    const range = { ...options }
    const queryOf = () => ({
      ...scanOptions,
      ...scanTarget(this.#namespace, range, partitionCount(this.#context)),
      consistency: consistency ?? this.#client.defaults.consistency
    })
    const decode = scanDecoder<V, T>(this.#namespace, scanOptions.keysOnly)
    const attempt = this.#attemptFor(consistency)
    if (attempt) return joinScan(attempt, queryOf(), { signal, timeout, decode })
    const timeoutMs = timeout ?? this.#client.timeoutMs
    const query = this.#context.map
      ? queryOf()
      : () => awaitMap(this.#context, { timeoutMs, signal }).then(queryOf)
    const isPatient = timeout === undefined
    return iterateScan(this.#context, query, { timeoutMs, isPatient, signal, decode })
  }

  scanPage<T extends V = V>(options: PageOptions = {}): Promise<Page<T>> {
    return readPage<V, T>(this, this.#namespace, options)
  }

  async count(options: CountOptions = {}): Promise<number> {
    if (this.#attemptFor(options?.consistency) === undefined)
      return await countKeys(this.#client, options, this.#client.defaults.consistency)
    checkNames(options, [...BOUNDS, ...READ_OPTIONS])
    return await countOf(this.scan({ ...options, keysOnly: true }))
  }

  async snapshot(options: SnapshotOptions = {}): Promise<Snapshot<V>> {
    refuseInTransaction(this.#context, 'snapshot')
    return await openSnapshot(this.#client, options)
  }

  async clear(options: ClearOptions): Promise<Cleared> {
    refuseInTransaction(this.#context, 'clear')
    const checkOf = (fence: Fence) => lockCheck(this.#namespace, fence)
    return await this.#client.pending.track(() => clearRange(this.#client, options, checkOf))
  }

  namespace<W = V>(prefix: Key, options?: { codec?: Codec<W> }): KeyMesh<W> {
    const namespace = this.#namespace.child(prefix, options)
    return new KeyMeshClient({ ...this.#client, namespace }, true)
  }

  redis(database?: number): RedisDatabase {
    const deps: RedisReaderDeps = {
      context: this.#context,
      timeoutMs: this.#client.timeoutMs,
      pagingCall: `kv.redis(${database ?? ''}).pages(key)`,
      fullKey: (key) => this.#namespace.fullKey(key),
      checkOptions: (options) => this.#checkOptions(options, CALL_OPTIONS)
    }
    return new RedisReader(deps, database)
  }

  async lock(key: Key, options?: LockOptions): Promise<Lock> {
    this.#client.checkOpen()
    const { signal, timeout, request, within } = checkLockOptions(options)
    const fullKey = this.#namespace.fullKey(key)
    const keyCopy = typeof key === 'string' ? key : new Uint8Array(key)
    if (within !== undefined) {
      if (equalBytes(within.fullKey, fullKey)) return within.share()
      throw invalid('the option "within" must be a lock on the same key')
    }
    const call = { timeoutMs: timeout ?? this.#client.timeoutMs, isPatient: !timeout }
    const { locks } = this.#context
    const { grant } = await toPromise(signal, (done: (outcome: LockOutcome) => void) =>
      locks.acquire({ ...request, key: fullKey }, call, (outcome) =>
        done(
          outcome.ok ? outcome : { ...outcome, failure: locks.explain(fullKey, outcome.failure) }
        )
      )
    )
    return new LockHandle(keyCopy, locks.hold(grant, call))
  }

  async lockStatus(key: Key, options?: CallOptions): Promise<LockStatus> {
    const checked = this.#checkOptions(options, CALL_OPTIONS)
    const lock = { key: this.#namespace.fullKey(key), isInternal: false }
    return lockStatusOf((await this.#call({ kind: 'lock-view', ...lock }, checked)).view)
  }

  watch<T extends V = V>(
    options: WatchOptions & { initial?: false }
  ): AsyncIterableIterator<Change<T>>
  watch<T extends V = V>(options: InitialWatchOptions): AsyncIterableIterator<WatchEvent<T>>
  watch<T extends V = V>(options: WatchOptions): AsyncIterableIterator<WatchEvent<T>> {
    return iterateWatch(this.#client, options)
  }

  changes<T extends V = V>(options: ChangesOptions = {}): AsyncIterableIterator<ChangeBatch<T>> {
    return iterateChanges(this.#client, options)
  }

  close(): Promise<void> {
    return this.#client.close()
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.#isView ? Promise.resolve() : this.close()
  }

  /** Validates the options, and throws `closed` if the client has been closed. */
  #checkOptions(options: ReadOptions | undefined, names: readonly OptionName[]): CheckedOptions {
    this.#client.checkOpen()
    return checkOptions(options, names)
  }

  /** The transaction that a read joins. */
  #attemptFor(consistency = this.#client.defaults.consistency): Attempt | undefined {
    return consistency === 'strong' ? enclosingAttempt(this.#context) : undefined
  }

  get #writes(): WriteOrder {
    return this.#client.writes.within(leftCallback(this.#context))
  }

  /** `decode` must keep no view of the record. */
  async #read<T>(
    key: Key,
    options: GetOptions | undefined,
    decode: (record: ReadRecord) => T
  ): Promise<T | undefined> {
    const checked = this.#checkOptions(options, GET_OPTIONS)
    const consistency = checked.consistency ?? this.#client.defaults.consistency
    const fullKey = this.#namespace.fullKey(key)
    const attempt = this.#attemptFor(consistency)
    const record = attempt
      ? (await joinRead(attempt, [fullKey], checked))[0]
      : (await this.#call({ kind: 'get', key: fullKey, consistency }, checked)).record
    if (record === undefined) return undefined
    const decoded = decode(record)
    // A transaction keeps its reads.
    if (!attempt) freeBufferOf(record.value)
    return decoded
  }

  /** Sends a write, and throws if the state machine rejected it. */
  async #mutate(operation: DataOperation, checked: CheckedOptions): Promise<KeyResult> {
    refuseInTransaction(this.#context, operation.type)
    try {
      return acceptedResult(operation, (await this.#sendWrite(operation, checked)).result)
    } catch (error) {
      return this.#namespace.rethrow(error)
    }
  }

  #sendWrite(operation: DataOperation, checked: CheckedOptions): Promise<{ result: KeyResult }> {
    const { lease, fence = lease, signal } = checked
    const limits = this.#limitsOf(checked)
    const writes = this.#writes
    if (fence !== undefined || keepsTtl(operation)) {
      const check = fence === undefined ? undefined : lockCheck(this.#namespace, fence)
      const change = { fence: lease && check ? leaseCheck(check, operation.key) : check, operation }
      const start = (done: (outcome: FencedOutcome) => void): (() => void) =>
        writes.transact(fencedTransaction(change), limits, (outcome) =>
          done(asPlainWrite(change, outcome))
        )
      return toPromise(signal, start)
    }
    const start = (done: OnOutcome<'mutate'>): (() => void) =>
      writes.mutate(operation, limits, done)
    return toPromise(signal, start, !limits.queues)
  }

  async #readMany(
    keys: readonly Uint8Array[],
    checked: CheckedOptions
  ): Promise<readonly (ReadRecord | undefined)[]> {
    const { signal, timeout, consistency = this.#client.defaults.consistency } = checked
    const attempt = this.#attemptFor(consistency)
    if (attempt) return await joinRead(attempt, keys, { signal, timeout })
    const limits = { ...this.#limitsOf(checked), queues: true }
    const read = (timeoutMs: number, done: (read: ReadManyOutcome) => void): (() => void) =>
      readMany(
        this.#context,
        { keys, consistency },
        { timeoutMs, isPatient: timeout === undefined },
        done
      )
    const start = (done: (read: ReadManyOutcome) => void): (() => void) =>
      this.#context.window.run<ReadManyOutcome>(limits, keys.length * KEY_COST, read, done)
    return (await this.#client.pending.track(() => toPromise(signal, start))).records
  }

  #transact(
    request: TransactionRequest,
    checked: CheckedOptions
  ): Promise<Extract<TransactionOutcome, { ok: true }>> {
    const limits = this.#limitsOf(checked)
    return toPromise(checked.signal, (done: (outcome: TransactionOutcome) => void) =>
      this.#writes.transact(request, limits, done)
    ).catch(this.#namespace.rethrow)
  }

  #call<Kind extends CallKind>(
    operation: CallOf<Kind>,
    checked: CheckedOptions
  ): Promise<Extract<CallOutcome<Kind>, { ok: true }>> {
    return callAdmitted(this.#context, operation, this.#limitsOf(checked), checked.signal)
  }

  #limitsOf(
    { timeout, retryOverloaded }: CheckedOptions,
    defaultMs = this.#client.timeoutMs
  ): CallLimits {
    const queues = retryOverloaded ?? this.#client.defaults.retryOverloaded ?? true
    const hasFixedDeadline = timeout !== undefined
    const isNested = (enclosingCallback(this.#context) ?? leftCallback(this.#context)) !== undefined
    return { timeoutMs: timeout ?? defaultMs, queues, hasFixedDeadline, isNested }
  }
}

shareClasses({ KeyMeshClient })

traceCalls(KeyMeshClient.prototype, {
  iterators: ['scan', 'watch', 'changes'],
  except: ['namespace', 'redis', 'outsideTransaction']
})

function onlyReadsKeys({ if: checks, steps, otherwise }: TransactionRequest): boolean {
  const isRead = [...steps, ...otherwise].every(({ type }) => type === 'get')
  return isRead && checks.every(({ type }) => type !== 'lock')
}

function acceptedResult(operation: DataOperation, result: KeyResult): KeyResult {
  switch (result.type) {
    case 'conflict':
      throw new ConflictError(result.revision, operation.ifRevision, undefined, operation.key)
    case 'not-a-number':
      throw errorOf(failureAt(operation.key, 'not_a_number'))
    case 'out-of-bounds':
      throw errorOf(outOfBounds(refusedIncrement(operation, result)))
    case 'refused':
      throw invalid(result.reason)
    default:
      return result
  }
}

function writtenOf(result: KeyResult): Written {
  if (result.type === 'absent') throw errorOf(failure('not_found', CODES.not_found.advice))
  if (result.type !== 'written') throw unexpectedReply(result.type)
  return { revision: result.revision }
}

function stepsOf(prepared: readonly ParsedStep[]): TransactionRequest['steps'] {
  return prepared.map(({ step }) => step)
}

/** Throws UndecodableError. */
function decodeResults(prepared: readonly ParsedStep[], results: readonly StepResult[]): unknown {
  try {
    return prepared.map(({ decode }, i) => decode(results[i] as StepResult))
  } catch (error) {
    const hasWrites = prepared.some(({ step }) => step.type !== 'get')
    throw hasWrites && error instanceof UndecodableError ? error.afterWrites() : error
  }
}

function condition({ ifRevision }: CheckedOptions): { ifRevision?: number } {
  return ifRevision === undefined ? {} : { ifRevision }
}
