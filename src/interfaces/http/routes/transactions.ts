import type { Cancel } from '../../../base/platform/clock.ts'
import type { Result } from '../../../base/protocol/commands/result.ts'
import {
  formatTransactionId,
  parseTransactionId,
  type TransactionRef
} from '../../../base/protocol/commit/transaction.ts'
import { type Failure, failure } from '../../../base/protocol/errors.ts'
import { partitionOfGroup } from '../../../base/protocol/ids.ts'
import type { TransactionOutcome } from '../../../client/operations/transactions/transaction-steps.ts'
import { costOfAll } from '../../../client/routing/calls/cost.ts'
import type { CallOutcome, MayHold, ObservedGroup } from '../../../client/routing/calls/types.ts'
import { admit } from '../admission.ts'
import { API } from '../api/table.ts'
import { BadRequest, quoteValue } from '../bad-request.ts'
import { readBody } from '../body.ts'
import type { HttpReply, HttpRequest } from '../exchange.ts'
import { digestOfTransaction, readIdempotencyKey, transactIdempotent } from '../idempotency.ts'
import { jsonBytes } from '../json-bytes.ts'
import { BudgetedRead } from '../output/budgeted-read.ts'
import { jsonStream } from '../output/json-stream.ts'
import { type OutputTarget, ResponseOutput, targetOf } from '../output/response-output.ts'
import { requestReader } from '../request.ts'
import {
  advanceSession,
  type HttpSession,
  readSession,
  runCancellable,
  sendError
} from '../response.ts'
import { traceOf } from '../tracing.ts'
import {
  jsonOutcome,
  readTransaction,
  stateOf,
  TRANSACTION_BODY_BYTES_MAX
} from '../transaction-json.ts'

const READERS = { txn: requestReader(API.txn), txnState: requestReader(API.txnState) } as const

/** With more bytes of values, the response is serialized as the client reads it. */
const STREAMED_BYTES_MIN = 256 * 1024

type OnOutcome = (outcome: TransactionOutcome) => void

const UNEXPECTED_RESULT = 'the partition returned an unexpected result for a transaction'

export const TRANSACTION_HANDLERS = { txn, txnState }

function txn(request: HttpRequest, reply: HttpReply): void {
  const { query, headers, timeoutMs } = READERS.txn(request)
  // Parse the idempotency key before reading the body, so that its deadline counts from the
  // arrival of the headers.
  const idempotencyKey = readIdempotencyKey(request, headers)
  const limits = { bytesMax: TRANSACTION_BODY_BYTES_MAX, timeoutMs }
  readBody(reply, limits, (body, remainingMs) => {
    const transaction = readTransaction(body, query.encoding)
    const backend = request.backend()
    const session = readSession(reply, backend)
    const trace = traceOf(request)
    const start = (timeoutMs: number, mayHold: MayHold, end: OnOutcome): Cancel => {
      const options = { timeoutMs, trace, mayHold }
      if (idempotencyKey === undefined) return backend.transact(transaction, options, end)
      const digest = digestOfTransaction(transaction)
      return transactIdempotent(backend, { transaction, idempotencyKey, digest }, options, end)
    }
    const target = targetOf(backend.output, reply.raw)
    const read = (timeoutMs: number, finish: OnOutcome): Cancel =>
      new BudgetedRead(target, {
        timeoutMs,
        start,
        mayHaveWritten: (outcome) => outcome.ok || outcome.failure.outcome !== 'not_applied',
        done: finish,
        fail: (failed) => finish(failedOutcome(failed))
      }).start()
    const cost = costOfAll([...transaction.steps, ...transaction.otherwise])
    const work = { timeoutMs: remainingMs, cost, start: read, isRefusal, failed: failedOutcome }
    const run = (finish: OnOutcome): Cancel => admit(backend, work, finish)
    runCancellable(reply, run, (outcome) => sendOutcome(reply, outcome, session, target))
  })
}

function txnState(request: HttpRequest, reply: HttpReply): void {
  const { timeoutMs } = READERS.txnState(request)
  const of = readTransactionId(request.parameter)
  const backend = request.backend()
  const session = readSession(reply, backend)
  const partitions = backend.map()?.settings.partitions
  if (partitions !== undefined && of.anchor > partitions) {
    throw new BadRequest(
      `the transaction id names partition ${partitionOfGroup(of.anchor)}, but there are only ` +
        `${partitions} partitions; check that the id is from this cluster`
    )
  }
  const options = { timeoutMs, trace: traceOf(request) }
  const begin = (finish: (outcome: CallOutcome<'outcome'>) => void) =>
    backend.call({ kind: 'outcome', of }, options, finish)
  runCancellable(reply, begin, (outcome) => {
    if (!outcome.ok) sendError(reply, outcome.failure)
    else sendState(reply, outcome, { of, session })
  })
}

const failedOutcome = (failed: Failure): TransactionOutcome => ({
  ok: false,
  failure: failed,
  id: undefined
})

const isRefusal = (outcome: TransactionOutcome): boolean =>
  !outcome.ok && outcome.failure.code === 'overloaded'

function sendOutcome(
  reply: HttpReply,
  outcome: TransactionOutcome,
  session: HttpSession,
  target: OutputTarget
): void {
  if (!outcome.ok) {
    const { failure: failed, id, groups = [] } = outcome
    advanceSession(reply, session, groups)
    sendError(reply, failed, failed.outcome === 'unknown' ? id : undefined)
    return
  }
  let valueBytes = 0
  for (const result of outcome.results)
    if (result.type === 'got') valueBytes += result.record?.value.length ?? 0
  const isStreamed = valueBytes > STREAMED_BYTES_MIN
  const json = jsonOutcome(outcome, isStreamed ? (value) => value : jsonBytes)
  if (json === undefined) {
    sendError(reply, failure('internal', UNEXPECTED_RESULT, 'unknown'), outcome.id)
    return
  }
  advanceSession(reply, session, outcome.groups)
  if (!isStreamed) {
    reply.send(json)
    return
  }
  ResponseOutput.of(target).growTo(valueBytes)
  reply.type('application/json; charset=utf-8').send(jsonStream(json))
}

function readTransactionId(text: string): TransactionRef {
  const ref = parseTransactionId(text)
  if (ref !== undefined) return ref
  throw new BadRequest(
    `${quoteValue(text)} is not a transaction id; send the id exactly as it was returned`
  )
}

function sendState(
  reply: HttpReply,
  outcome: ObservedGroup & { readonly result: Result },
  { of, session }: { readonly of: TransactionRef; readonly session: HttpSession }
): void {
  const state = stateOf(outcome.result)
  if (state === undefined) {
    sendError(reply, failure('internal', UNEXPECTED_RESULT))
    return
  }
  advanceSession(reply, session, [outcome])
  reply.send({ id: formatTransactionId(of), state })
}
