import type { Clock } from '../../../base/platform/clock.ts'
import type { Logger, LogLevel } from '../../../base/platform/logger.ts'
import { OperationMetrics } from '../../../base/platform/metrics.ts'
import { unlessMalformed } from '../../../base/protocol/bytes.ts'
import {
  decodeCommand,
  isPrepareType,
  operationBytes,
  operationTypeOf
} from '../../../base/protocol/commands/command.ts'
import { keyOf, partsOf } from '../../../base/protocol/commands/operations.ts'
import type { BatchedWrite } from '../../../base/protocol/commands/write-batch.ts'
import { LOG_READ } from '../../../base/protocol/commit/log-read.ts'
import { CODES } from '../../../base/protocol/errors.ts'
import { partitionOfGroup, SYSTEM_GROUP } from '../../../base/protocol/ids.ts'
import { keyFields, withoutUserData } from '../../../base/protocol/keys/redaction.ts'
import { REQUESTS, type Request } from '../../../base/protocol/links/request.ts'
import { KEYS } from '../../../base/protocol/reads/get-many.ts'
import { isScanOfMany } from '../../../base/protocol/reads/scan-batch.ts'
import { RECENT_MS } from '../../../base/protocol/timing.ts'
import { CALLS } from '../../../client/routing/calls/call-kinds.ts'
import type {
  CallOperation,
  CallOutcome,
  RequestOptions
} from '../../../client/routing/calls/types.ts'
import type { RequestRouter } from '../../../client/routing/request-router.ts'
import type { Caller } from '../../mesh/links/seed-and-member-links.ts'
import type { NodeReplicas } from '../../replication/node-replicas.ts'
import { answeredWrites, type ReplyContent } from '../../replication/replies.ts'
import { WORK } from './partition-work.ts'
import { RequestRecords } from './requests.ts'
import { COUNTED_KINDS } from './traffic.ts'
import { TransferImpact } from './transfer-impact.ts'

const BURST = 10
const REFILL_MS = 1_000

interface RequestLogOptions {
  readonly logger: Logger
  readonly clock: Clock
  /** Requests that take at least this long are logged; 0 disables that. */
  readonly slowMs: number
  readonly nodeReplicas: NodeReplicas
  readonly partitions: () => number
}

interface FinishedRequest {
  readonly caller: Caller
  readonly request: Request
  /** An error code, `ok`, or `given_up` if the request was cancelled. */
  readonly result: string
  readonly answer: ReplyContent
  readonly startedAt: number
  /** Set if the record stands for only this write of a batch. */
  readonly write?: BatchedWrite
}

type Fields = Readonly<Record<string, unknown>>

/** Every series starts at 0, or `rate()` would miss its first increase. */
export const noResults = (): Map<string, number> =>
  new Map(['ok', ...Object.keys(CODES)].map((code) => [code, 0]))

/**
 * Counts finished requests and logs the slow ones with a timing breakdown, or all of them at level
 * `debug`. Keys are logged only as hashes.
 */
export class RequestLog {
  readonly stats: Readonly<Record<Caller, OperationMetrics>> = {
    client: new OperationMetrics(),
    peer: new OperationMetrics(),
    self: new OperationMetrics()
  }
  /** What the callers of all interfaces got, without redirects and long polls. */
  readonly results = noResults()
  /** The number of requests and calls rejected as `overloaded`. */
  shed = 0
  /** The number of requests and calls that have ended. */
  finished = 0
  readonly transferImpact = new TransferImpact()
  readonly records: RequestRecords
  readonly #clock: Clock
  readonly #nodeReplicas: NodeReplicas
  readonly #logger: Logger
  readonly #slowRequests: ThrottledLog
  readonly #slowCalls: ThrottledLog
  readonly #slowMs: number
  readonly #verbose: boolean

  constructor({ logger, clock, slowMs, nodeReplicas, partitions }: RequestLogOptions) {
    this.records = new RequestRecords(partitions)
    this.#clock = clock
    this.#nodeReplicas = nodeReplicas
    this.#logger = logger
    this.#slowRequests = new ThrottledLog(logger, clock)
    this.#slowCalls = new ThrottledLog(logger, clock)
    this.#slowMs = slowMs > 0 ? slowMs : Number.POSITIVE_INFINITY
    this.#verbose = logger.isEnabled?.('debug') ?? false
  }

  #sample(record: FinishedRequest, now: number): void {
    const { request, write } = record
    const { kind, group } = request
    const keys = write ? [write.operation.key] : keysOfServed(request)
    const written = keys.length * WORK.write + bytesOf(record) * WORK.perWrittenByte
    this.records.addSample(keys, kind === 'mutate' ? written : keys.length * WORK.read, now)
    if (kind === 'scan') this.records.work.add(partitionOfGroup(group), WORK.page, undefined, now)
  }

  /** Each write of a batch counts as a request. A skipped one counts when it comes again. */
  record(record: FinishedRequest): void {
    const { request, answer } = record
    const now = this.#clock.monotonic()
    const kind = kindOf(request)
    const command =
      kind === 'write-batch' ? unlessMalformed(() => decodeCommand(request.body)) : undefined
    if (command?.operation.type !== 'write-batch') return this.#record(record, kind, now)
    for (const [write] of answeredWrites(command.operation, answer))
      this.#record({ ...record, write }, write.operation.type, now)
  }

  #record(record: FinishedRequest, kind: string, now: number): void {
    const { caller, request, result, startedAt } = record
    const { group } = record.write ?? request
    this.stats[caller].record(kind, result, now - startedAt)
    // Such a request covers many groups, and names only one of them.
    if (!isScanOfMany(request.kind)) this.records.load?.count(group, kind, result)
    // The coordinator of a transaction counts the keys of all its parts.
    if (this.records.keys.isDue() && result === 'ok' && !isPrepareType(kind))
      this.#sample(record, now)
    this.finished++
    if (result === 'overloaded') this.shed++
    const isTimed = !REQUESTS[request.kind].isLongPoll && kind !== 'inspect'
    if (isTimed && caller === 'client') this.#countResult(result)
    if (isTimed && group !== SYSTEM_GROUP) this.transferImpact.record(now - startedAt)
    if (isTimed && now - startedAt >= this.#slowMs) {
      this.#slowRequests.log('warn', 'slow request', () => {
        const fields = this.#requestFields(record, now)
        if (COUNTED_KINDS.has(kind)) this.records.addSlow(fields, keyOfRequest(record), now)
        return fields
      })
    } else if (this.#verbose) {
      this.#logger.log('debug', 'request', this.#requestFields(record, now))
    }
  }

  instrument(localClient: RequestRouter): RequestRouter['call'] {
    return (operation, call, done) => {
      const startedAt = this.#clock.monotonic()
      return localClient.call(operation, call, (outcome) => {
        // Do not log calls that the shutdown cancelled; they would look slow.
        if (localClient.isOpen) this.#recordCall(operation, call, outcome, startedAt)
        done(outcome)
      })
    }
  }

  #countResult(code: string): void {
    const count = this.results.get(code)
    if (count !== undefined) this.results.set(code, count + 1)
  }

  #recordCall(
    operation: CallOperation,
    call: RequestOptions,
    outcome: CallOutcome,
    startedAt: number
  ): void {
    if (operation.kind === 'write-batch') {
      for (const [i, write] of operation.operation.writes.entries()) {
        const own = outcome.ok && outcome.kind === 'write-batch' ? outcome.outcomes[i] : outcome
        if (write && own) this.#recordCall({ kind: 'mutate', ...write }, call, own, startedAt)
      }
      return
    }
    const tookMs = this.#clock.monotonic() - startedAt
    this.finished++
    if (!outcome.ok && outcome.failure.code === 'overloaded') this.shed++
    const { isLongPoll } = REQUESTS[CALLS[operation.kind].request]
    if (!isLongPoll) this.#countResult(outcome.ok ? 'ok' : outcome.failure.code)
    if (tookMs >= this.#slowMs && !isLongPoll) {
      this.#slowCalls.log('warn', 'slow call', () => {
        const fields = callFields(operation, call, outcome, tookMs)
        // Add only failed calls to `records`. A successful call is added by the node that served
        // it.
        if (!outcome.ok) this.records.addSlow(fields, keyOfCall(operation), startedAt + tookMs)
        return fields
      })
    } else if (this.#verbose) {
      this.#logger.log('debug', 'call', callFields(operation, call, outcome, tookMs))
    }
  }

  #requestFields(record: FinishedRequest, now: number): Fields {
    const { caller, request, result, startedAt, write } = record
    const { kind, trace, consistency } = request
    const { group } = write ?? request
    const isStrong = ['get', 'get-many', 'log-read'].includes(kind) && consistency === 'strong'
    const since = this.#nodeReplicas.counts.leaderSince.get(group)
    return {
      door: caller,
      kind: write?.operation.type ?? kindOf(request),
      group,
      ...keyFields(keyOfRequest(record)),
      bytes: bytesOf(record),
      code: result,
      ...(trace === '' ? {} : { trace }),
      tookMs: rounded(now - startedAt),
      ...(kind === 'mutate' ? this.#writeFields(startedAt, now) : {}),
      ...(isStrong ? this.#readFields(request, startedAt, now) : {}),
      ...(since !== undefined && now - since < RECENT_MS ? { ledMs: rounded(now - since) } : {})
    }
  }

  /**
   * Splits the latency of a write into the time before, during and after its log sync. That sync is
   * assumed to be the first one that began after the write arrived.
   */
  #writeFields(startedAt: number, now: number): Fields {
    const { syncAgeMs } = this.#nodeReplicas
    const sync = this.#nodeReplicas.counts.persistSpans.firstFrom(startedAt)
    const pendingSync = syncAgeMs > 0 ? { syncAgeMs: rounded(syncAgeMs) } : {}
    if (sync === undefined) return pendingSync
    const syncMs = rounded(sync.ended - sync.began)
    return {
      turnMs: rounded(sync.began - startedAt),
      syncMs,
      restMs: rounded(now - sync.ended),
      ...pendingSync
    }
  }

  #readFields({ allowsFollower }: Request, startedAt: number, now: number): Fields {
    const { spans } = allowsFollower
      ? this.#nodeReplicas.indexQueries
      : this.#nodeReplicas.readIndex
    const round = spans.firstFrom(startedAt)
    if (round === undefined) return {}
    const roundMs = rounded(round.ended - round.began)
    return { turnMs: rounded(round.began - startedAt), roundMs, restMs: rounded(now - round.ended) }
  }
}

function callFields(
  operation: CallOperation,
  { trace }: RequestOptions,
  outcome: CallOutcome,
  tookMs: number
): Fields {
  const command = 'operation' in operation ? operation.operation : undefined
  return {
    kind: command?.type ?? operation.kind,
    ...groupFields(operation, outcome),
    ...keyFields(keyOfCall(operation)),
    code: outcome.ok ? 'ok' : outcome.failure.code,
    ...(outcome.ok ? {} : { reason: withoutUserData(outcome.failure.message) }),
    ...(trace === undefined || trace === '' ? {} : { trace }),
    tookMs: rounded(tookMs)
  }
}

function keyOfCall(operation: CallOperation): Uint8Array | undefined {
  if ('key' in operation) return operation.key
  return 'operation' in operation ? keyOf(operation.operation) : undefined
}

/** A transaction is logged under its anchor group. */
function groupFields(operation: CallOperation, outcome: CallOutcome): Fields {
  const sizes =
    operation.kind === 'transact'
      ? { checks: operation.checks.length, writes: operation.writes.length }
      : {}
  if (!outcome.ok) return sizes
  if (outcome.kind === 'watch' || outcome.kind === 'merged-scan') return sizes
  if (outcome.kind !== 'transact') return { group: outcome.group }
  return { group: outcome.id.anchor, groups: outcome.groups.length, ...sizes }
}

function kindOf({ kind, consistency, body }: Request): string {
  if (kind === 'mutate') return operationTypeOf(body) ?? 'garbled'
  if (isScanOfMany(kind)) return 'scan'
  if (kind === 'evaluate') return 'evaluate-read'
  if (kind !== 'get' || consistency === 'strong') return kind
  return consistency === 'session' ? 'get-session' : 'get-eventual'
}

const bytesOf = ({ request, write }: FinishedRequest): number =>
  write ? operationBytes(write.operation) : request.body.length

function keyOfRequest({ request, write }: FinishedRequest): Uint8Array | undefined {
  const { kind, body } = request
  if (write !== undefined) return write.operation.key
  if (kind === 'get') return body
  return kind === 'mutate' ? unlessMalformed(() => keyOf(decodeCommand(body).operation)) : undefined
}

/** A request that was served is well-formed. */
function keysOfServed({ kind, body }: Request): readonly Uint8Array[] {
  if (kind === 'get') return [body]
  if (kind === 'get-many') return KEYS.decode(body)
  if (kind === 'log-read') return LOG_READ.decode(body).keys
  if (kind !== 'mutate') return []
  const { operation } = decodeCommand(body)
  const written = partsOf(operation).flatMap(({ writes }) => writes.map(({ key }) => key))
  const key = keyOf(operation)
  return key === undefined || written.length > 0 ? written : [key]
}

function rounded(ms: number): number {
  return Math.round(ms * 10) / 10
}

/** A logger limited by a token bucket. Each line reports how many were suppressed before it. */
export class ThrottledLog {
  readonly #logger: Logger
  readonly #clock: Clock
  #tokens = BURST
  #refilledAt: number
  #suppressed = 0

  constructor(logger: Logger, clock: Clock) {
    this.#logger = logger
    this.#clock = clock
    this.#refilledAt = clock.monotonic()
  }

  log(level: LogLevel, event: string, fields: () => Readonly<Record<string, unknown>>): void {
    const now = this.#clock.monotonic()
    this.#tokens = Math.min(BURST, this.#tokens + (now - this.#refilledAt) / REFILL_MS)
    this.#refilledAt = now
    if (this.#tokens < 1) {
      this.#suppressed++
      return
    }
    this.#tokens--
    const suppressed = this.#suppressed
    this.#suppressed = 0
    this.#logger.log(level, event, suppressed === 0 ? fields() : { ...fields(), suppressed })
  }
}
