import type { FastifyReply, FastifyRequest } from 'fastify'
import type { TransactionOutcome } from '../../operations/transaction-steps.ts'
import type { Cancel } from '../../platform/clock.ts'
import { failure } from '../../protocol/errors.ts'
import type { Result } from '../../protocol/result.ts'
import {
  formatTransactionId,
  parseTransactionId,
  type TransactionRef
} from '../../protocol/transaction.ts'
import type { ObservedGroup } from '../../routing/types.ts'
import { API } from '../api/table.ts'
import type { Calls } from '../backend.ts'
import type { Bodies } from '../body.ts'
import { digestOfTransaction, repeatableBy, transactOnce } from '../idempotency.ts'
import { reader, restOf } from '../request.ts'
import { beginSession, fail, raiseSession, runFor, type Seen } from '../response.ts'
import { traceOf } from '../tracing.ts'
import {
  jsonOutcome,
  readTransaction,
  stateOf,
  TRANSACTION_BODY_BYTES_MAX
} from '../transaction-json.ts'
import { BadRequest } from '../url-keys.ts'

const READ = { txn: reader(API.txn), txnState: reader(API.txnState) } as const

/** Only a node of another kind than ours would say that. */
const STRANGE = 'a partition answered what no transaction gives'

/** `/v1/txn`. */
export class TransactionRoutes {
  readonly #calls: () => Calls
  readonly #bodies: Bodies

  constructor(calls: () => Calls, bodies: Bodies) {
    this.#calls = calls
    this.#bodies = bodies
  }

  run(request: FastifyRequest, reply: FastifyReply): void {
    const { query, headers, timeoutMs } = READ.txn(request)
    // Its time to run counts from the head of the request on.
    const repeatable = repeatableBy(request, headers, () => this.#calls().time())
    const limits = { bytesMax: TRANSACTION_BODY_BYTES_MAX, timeoutMs }
    this.#bodies.read(request, reply, limits, (body, leftMs) => {
      const transaction = readTransaction(body, query.encoding)
      const calls = this.#calls()
      const seen = beginSession(reply, calls)
      const call = { timeoutMs: leftMs, trace: traceOf(request) }
      const run = (end: (outcome: TransactionOutcome) => void): Cancel => {
        if (repeatable === undefined) return calls.transact(transaction, call, end)
        const digest = digestOfTransaction(transaction)
        return transactOnce(calls, { transaction, repeatable, digest }, call, end)
      }
      runFor(reply, run, (outcome) => answer(reply, outcome, seen))
    })
  }

  state(request: FastifyRequest, reply: FastifyReply): void {
    const { timeoutMs } = READ.txnState(request)
    const of = refOf(restOf(request))
    const calls = this.#calls()
    const seen = beginSession(reply, calls)
    const partitions = calls.view()?.map.settings.partitions
    if (partitions !== undefined && of.anchor > partitions) {
      throw new BadRequest(`no transaction of this cluster has this id: it has no such partition`)
    }
    const call = { timeoutMs, trace: traceOf(request) }
    const begin = (end: Parameters<Calls['call']>[2]) =>
      calls.call({ kind: 'outcome', of }, call, end)
    runFor(reply, begin, (outcome) => {
      if (!outcome.ok) fail(reply, outcome.failure)
      else if (outcome.kind === 'outcome') answerState(reply, outcome, { of, seen })
    })
  }
}

function answer(reply: FastifyReply, outcome: TransactionOutcome, seen: Seen): void {
  if (!outcome.ok) {
    const { failure: failed, id, groups = [] } = outcome
    raiseSession(reply, seen, groups)
    fail(reply, failed, failed.outcome === 'unknown' ? id : undefined)
    return
  }
  const json = jsonOutcome(outcome)
  if (json === undefined) {
    fail(reply, failure('internal', STRANGE, 'unknown'), outcome.id)
    return
  }
  raiseSession(reply, seen, outcome.groups)
  reply.send(json)
}

function refOf(text: string): TransactionRef {
  const ref = parseTransactionId(text)
  if (ref !== undefined) return ref
  throw new BadRequest('this is no id of a transaction: send it as it was answered, whole')
}

function answerState(
  reply: FastifyReply,
  outcome: ObservedGroup & { readonly result: Result },
  { of, seen }: { readonly of: TransactionRef; readonly seen: Seen }
): void {
  const state = stateOf(outcome.result)
  if (state === undefined) {
    fail(reply, failure('internal', STRANGE))
    return
  }
  raiseSession(reply, seen, [outcome])
  reply.send({ id: formatTransactionId(of), state })
}
