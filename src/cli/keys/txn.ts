import type { Cancel } from '../../base/platform/clock.ts'
import { utf8 } from '../../base/protocol/bytes.ts'
import {
  formatTransactionId,
  parseTransactionId,
  type TransactionRef
} from '../../base/protocol/commit/transaction.ts'
import { errorOf, type Failure, failure, UnknownOutcomeError } from '../../base/protocol/errors.ts'
import { toPromise } from '../../client/calls/promises.ts'
import { createCallContext } from '../../client/operations/call-context.ts'
import type {
  TransactionOutcome,
  TransactionRequest
} from '../../client/operations/transactions/transaction-steps.ts'
import type { CallOutcome } from '../../client/routing/calls/types.ts'
import { TRANSACTION_BODY_BYTES_MAX } from '../../interfaces/http/api/transactions.ts'
import { BadRequest } from '../../interfaces/http/bad-request.ts'
import {
  checkTransaction,
  readTransaction,
  stateOf
} from '../../interfaces/http/transaction-json.ts'
import { InvalidOptions } from '../../node/options.ts'
import { withRouter } from '../connection.ts'
import { readInputFile, readStdin } from '../input.ts'
import type { CommandResult, Invocation } from '../result.ts'
import { decodeTextFile, parseJson } from '../text-files.ts'
import { parseLines } from './txn-input.ts'
import { transactionResult, transactionStateResult } from './txn-output.ts'

const STDIN = '-'
const INPUT_LIMIT = { bytesMax: TRANSACTION_BODY_BYTES_MAX, subject: 'a transaction' } as const
const JSON_START = '{'

/** Thrown if a transaction's outcome is unknown. Pass `id` to `keymesh txn --id` to look it up. */
export class UnknownTransactionError extends UnknownOutcomeError {
  readonly id: string

  constructor(failed: Failure, id: TransactionRef, options?: ErrorOptions) {
    const text = formatTransactionId(id)
    const reason = failed.message.replace(/\.$/, '')
    const message = `${reason}; check the outcome with: keymesh txn --id ${text}`
    super({ ...failed, message }, options)
    this.id = text
  }
}

export async function txn(invocation: Invocation): Promise<CommandResult> {
  const { args, values, signal } = invocation
  const [file] = args
  const id = values.get('id') as string | undefined
  if (id !== undefined) {
    if (file !== undefined) throw new InvalidOptions('FILE and --id cannot be combined')
    return await queryState(invocation, id)
  }
  const isStdin = file === undefined || file === STDIN
  const bytes = isStdin ? await readStdin(signal, INPUT_LIMIT) : readInputFile(file, INPUT_LIMIT)
  const isBase64url = values.get('base64url') === true
  const request = parseTransaction(bytes, isBase64url)
  return transactionResult(request, await run(invocation, request), isBase64url)
}

/** Accepts the text format or the JSON of the HTTP API. Throws InvalidOptions or KeyMeshError. */
export function parseTransaction(bytes: Uint8Array, isBase64url: boolean): TransactionRequest {
  const text = decodeTextFile(bytes, 'the transaction')
  try {
    if (text.trimStart().startsWith(JSON_START)) {
      parseJson(text, 'the transaction')
      return readTransaction(utf8(text), isBase64url ? 'base64url' : undefined)
    }
    const request = parseLines(text, isBase64url)
    checkTransaction(request)
    return request
  } catch (error) {
    if (error instanceof BadRequest) throw errorOf(failure(error.code, error.message))
    throw error
  }
}

async function run(
  { connection, signal }: Invocation,
  request: TransactionRequest
): Promise<TransactionOutcome & { ok: true }> {
  const { runTransaction } = await import('../../client/operations/transactions/transaction.ts')
  const { timeoutMs } = connection
  return await withRouter(connection, signal, async (router) => {
    const outcome = await awaitOutcome<TransactionOutcome>(signal, (done) =>
      runTransaction(createCallContext(router), request, { timeoutMs }, done)
    )
    if (outcome.ok) return outcome
    throw toError(outcome.failure, outcome.id, signal)
  })
}

async function queryState(
  { connection, signal }: Invocation,
  text: string
): Promise<CommandResult> {
  const of = parseTransactionId(text)
  if (of === undefined)
    throw new InvalidOptions(`--id: ${JSON.stringify(text)} is not a transaction id`)
  const { timeoutMs } = connection
  const outcome = await withRouter(connection, signal, (router) =>
    awaitOutcome<CallOutcome<'outcome'>>(signal, (done) =>
      router.call({ kind: 'outcome', of }, { timeoutMs }, done)
    )
  )
  if (!outcome.ok) throw toError(outcome.failure, undefined, signal)
  const state = stateOf(outcome.result)
  if (state === undefined)
    throw errorOf(failure('internal', 'the cluster returned an unexpected reply type'))
  return transactionStateResult(text, state)
}

/** Unlike `toPromise`, also resolves with a failed outcome, which carries the transaction id. */
async function awaitOutcome<O>(
  signal: AbortSignal,
  start: (done: (outcome: O) => void) => Cancel
): Promise<O> {
  const { outcome } = await toPromise<{ ok: true; outcome: O }>(signal, (done) =>
    start((outcome) => done({ ok: true, outcome }))
  )
  return outcome
}

function toError(reason: Failure, id: TransactionRef | undefined, signal: AbortSignal): unknown {
  const cause = signal.aborted ? { cause: signal.reason } : {}
  if (reason.outcome === 'unknown') {
    return id === undefined
      ? errorOf(reason, cause)
      : new UnknownTransactionError(reason, id, cause)
  }
  return signal.aborted ? signal.reason : errorOf(reason)
}
