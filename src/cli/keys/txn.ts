import {
  checkTransaction,
  readTransaction,
  stateOf,
  TRANSACTION_BODY_BYTES_MAX
} from '../../http/transaction-json.ts'
import { BadRequest } from '../../http/url-keys.ts'
import type { TransactionOutcome, TransactionRequest } from '../../operations/transaction-steps.ts'
import type { Cancel } from '../../platform/clock.ts'
import { utf8 } from '../../protocol/bytes.ts'
import { errorOf, type Failure, failure, UnknownOutcomeError } from '../../protocol/errors.ts'
import { type TransactionRef, transactionOf, transactionText } from '../../protocol/transaction.ts'
import { InvalidOptions } from '../../server/options.ts'
import { withDriver } from '../connection.ts'
import { bytesOfFile, bytesOfStdin } from '../input.ts'
import type { Answer, ClientCall } from '../result.ts'
import { jsonOf, textOf } from '../settings.ts'
import { readLines } from './txn-input.ts'
import { became, done } from './txn-output.ts'

const STDIN = '-'
const BOUND = { bytesMax: TRANSACTION_BODY_BYTES_MAX, what: 'a transaction' } as const
const OBJECT = '{'

/** The transaction may have happened: `id` is what to ask for. */
export class UnknownTransaction extends UnknownOutcomeError {
  readonly id: string

  constructor(failed: Failure, id: TransactionRef, options?: ErrorOptions) {
    const text = transactionText(id)
    const message = `${failed.message.replace(/\.$/, '')}; ask for it by: keymesh txn --id ${text}`
    super({ ...failed, message }, options)
    this.id = text
  }
}

/** `keymesh txn [FILE]`, or `keymesh txn --id ID`. */
export async function txn(call: ClientCall): Promise<Answer> {
  const { words, given, signal } = call
  const [file] = words
  const id = given.get('id') as string | undefined
  if (id !== undefined) {
    if (file !== undefined) throw new InvalidOptions('--id asks for another transaction: no FILE')
    return await ask(call, id)
  }
  const isStdin = file === undefined || file === STDIN
  const bytes = isStdin ? await bytesOfStdin(signal, BOUND) : bytesOfFile(file, BOUND)
  const isBase64url = given.get('base64url') === true
  const request = requestOf(bytes, isBase64url)
  return done(request, await run(call, request), isBase64url)
}

/** Lines, or the JSON of the HTTP API. Throws InvalidOptions or KeyMeshError. */
export function requestOf(bytes: Uint8Array, isBase64url: boolean): TransactionRequest {
  const text = textOf(bytes, 'the transaction')
  try {
    if (text.trimStart().startsWith(OBJECT)) {
      jsonOf(text, 'the transaction')
      return readTransaction(utf8(text), isBase64url ? 'base64url' : undefined)
    }
    const request = readLines(text, isBase64url)
    checkTransaction(request)
    return request
  } catch (error) {
    if (error instanceof BadRequest) throw errorOf(failure(error.code, error.message))
    throw error
  }
}

async function run(
  { connection, signal }: ClientCall,
  request: TransactionRequest
): Promise<TransactionOutcome & { ok: true }> {
  const { runTransaction } = await import('../../operations/transaction.ts')
  const { timeoutMs } = connection
  return await withDriver(connection, signal, async (driver) => {
    const outcome = await ended<TransactionOutcome>(signal, (end) =>
      runTransaction(driver, request, { timeoutMs }, end)
    )
    if (outcome.ok) return outcome
    throw failed(outcome.failure, outcome.id, signal)
  })
}

async function ask({ connection, signal }: ClientCall, text: string): Promise<Answer> {
  const of = transactionOf(text)
  if (of === undefined) throw new InvalidOptions(`--id: ${JSON.stringify(text)} is no transaction`)
  const { timeoutMs } = connection
  const outcome = await withDriver(connection, signal, (driver) =>
    ended<Parameters<Parameters<typeof driver.call>[2]>[0]>(signal, (end) =>
      driver.call({ kind: 'outcome', of }, { timeoutMs }, end)
    )
  )
  if (!outcome.ok) throw failed(outcome.failure, undefined, signal)
  const state = outcome.kind === 'outcome' ? stateOf(outcome.result) : undefined
  if (state === undefined) throw errorOf(failure('internal', 'an answer of another kind'))
  return became(text, state)
}

/** The end of what `begin` begins; an abort of `signal` gives it up. */
function ended<O>(signal: AbortSignal, begin: (end: (outcome: O) => void) => Cancel): Promise<O> {
  signal.throwIfAborted()
  return new Promise((resolve) => {
    let cancel: Cancel | undefined
    const giveUp = (): void => cancel?.()
    signal.addEventListener('abort', giveUp, { once: true })
    cancel = begin((outcome) => {
      signal.removeEventListener('abort', giveUp)
      resolve(outcome)
    })
  })
}

function failed(what: Failure, id: TransactionRef | undefined, signal: AbortSignal): unknown {
  const cause = signal.aborted ? { cause: signal.reason } : {}
  if (what.outcome === 'unknown') {
    return id === undefined ? errorOf(what, cause) : new UnknownTransaction(what, id, cause)
  }
  return signal.aborted ? signal.reason : errorOf(what)
}
