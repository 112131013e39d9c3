import type { Cancel } from '../../../base/platform/clock.ts'
import {
  formatTransactionId,
  parseTransactionId
} from '../../../base/protocol/commit/transaction.ts'
import { type Failure, failure } from '../../../base/protocol/errors.ts'
import { partitionOfGroup } from '../../../base/protocol/ids.ts'
import type { TransactionOutcome } from '../../../client/operations/transactions/transaction-steps.ts'
import { costOfAll } from '../../../client/routing/calls/cost.ts'
import type { CallOutcome, MayHold } from '../../../client/routing/calls/types.ts'
import { admit } from '../admission.ts'
import { BadRequest, quoteValue } from '../bad-request.ts'
import type { EndpointCall } from '../endpoint-call.ts'
import { type HttpReply, JSON_TYPE } from '../exchange.ts'
import { transactIdempotent } from '../idempotency.ts'
import { jsonBytes } from '../json-bytes.ts'
import { BudgetedRead } from '../output/budgeted-read.ts'
import { jsonStream } from '../output/json-stream.ts'
import { type OutputTarget, ResponseOutput, targetOf } from '../output/response-output.ts'
import {
  advanceSession,
  type HttpSession,
  readSession,
  runCancellable,
  sendError
} from '../response.ts'
import { jsonOutcome, readTransaction, stateOf } from '../transaction-json.ts'

/** With more bytes of values, the response is serialized as the client reads it. */
const STREAMED_BYTES_MIN = 256 * 1024

type OnOutcome = (outcome: TransactionOutcome) => void

const UNEXPECTED_RESULT = 'the partition returned an unexpected result for a transaction'

export const TRANSACTION_ROUTES = { txn, txnState }

function txn(call: EndpointCall<'txn'>): void {
  const { reply, backend, idempotencyKey } = call
  const { timeoutMs: remainingMs, trace } = call.options
  const transaction = readTransaction(call.body, call.query.encoding)
  const session = readSession(reply, backend)
  const start = (timeoutMs: number, mayHold: MayHold, end: OnOutcome): Cancel =>
    transactIdempotent(backend, { transaction, idempotencyKey }, { timeoutMs, trace, mayHold }, end)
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
}

function txnState({ reply, backend, options }: EndpointCall<'txnState'>): void {
  const text = reply.request.parameter
  const of = parseTransactionId(text)
  if (of === undefined)
    throw new BadRequest(
      `${quoteValue(text)} is not a transaction id; send the id exactly as it was returned`
    )
  const session = readSession(reply, backend)
  const partitions = backend.map()?.settings.partitions
  if (partitions !== undefined && of.anchor > partitions) {
    throw new BadRequest(
      `the transaction id names partition ${partitionOfGroup(of.anchor)}, but there are only ` +
        `${partitions} partitions; check that the id is from this cluster`
    )
  }
  const begin = (finish: (outcome: CallOutcome<'outcome'>) => void) =>
    backend.call({ kind: 'outcome', of }, options, finish)
  runCancellable(reply, begin, (outcome) => {
    if (!outcome.ok) return sendError(reply, outcome.failure)
    const state = stateOf(outcome.result)
    if (state === undefined) return sendError(reply, failure('internal', UNEXPECTED_RESULT))
    advanceSession(reply, session, [outcome])
    reply.send({ id: formatTransactionId(of), state })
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
  if (json === undefined)
    return sendError(reply, failure('internal', UNEXPECTED_RESULT, 'unknown'), outcome.id)
  advanceSession(reply, session, outcome.groups)
  if (isStreamed) ResponseOutput.of(target).growTo(valueBytes)
  reply.type(JSON_TYPE).send(isStreamed ? jsonStream(json) : json)
}
