import { type Check, formatTransactionId } from '../../base/protocol/commit/transaction.ts'
import { errorOf, failure } from '../../base/protocol/errors.ts'
import type {
  StepResult,
  TransactionOutcome,
  TransactionRequest,
  TransactionStep
} from '../../client/operations/transactions/transaction-steps.ts'
import { jsonOutcome, type TransactionState } from '../../interfaces/http/transaction-json.ts'
import { type CommandResult, doneWith, EXIT } from '../result.ts'
import { base64url, type Columns, formatCell, formatTable } from '../table.ts'

interface Row {
  readonly step: TransactionStep
  readonly result: StepResult
}

type KeyFormatter = (key: Uint8Array) => string

const columnsWith = (formatKey: KeyFormatter): Columns<Row> => ({
  OPERATION: ({ step }) => step.type,
  KEY: ({ step }) => formatKey(step.key),
  REVISION: ({ result }) => formatRevision(result),
  RESULT: ({ result }) => formatResult(result)
})

/** Throws KeyMeshError if a result has a type that no transaction step produces. */
export function transactionResult(
  request: TransactionRequest,
  outcome: TransactionOutcome & { ok: true },
  isBase64url = false
): CommandResult {
  const formatKey: KeyFormatter = isBase64url ? base64url : formatCell
  const json = jsonOutcome(outcome)
  if (json === undefined)
    throw errorOf(failure('internal', 'the cluster returned an unexpected result type', 'unknown'))
  const headline = formatHeadline(request, outcome, formatKey)
  const lines = [headline, ...formatSteps(request, outcome, formatKey)]
  return doneWith(json, lines.join('\n'), outcome.committed)
}

export function transactionStateResult(id: string, state: TransactionState): CommandResult {
  return {
    json: () => ({ id, state }),
    plain: () => STATE_TEXTS[state],
    exitCode: STATE_EXIT_CODES[state]
  }
}

const STATE_TEXTS: Readonly<Record<TransactionState, string>> = {
  pending: 'pending: the transaction is not decided yet; check again later',
  committed: 'committed: all writes were applied',
  aborted: 'aborted: nothing was written',
  unknown:
    'unknown: the cluster has no record of the transaction; read its keys to see if it committed'
}

const STATE_EXIT_CODES: Readonly<Record<TransactionState, number>> = {
  pending: EXIT.unknown,
  committed: EXIT.done,
  aborted: EXIT.no,
  unknown: EXIT.unknown
}

function formatHeadline(
  { if: checks }: TransactionRequest,
  { committed, failed, id }: TransactionOutcome & { ok: true },
  formatKey: KeyFormatter
): string {
  if (committed) return id === undefined ? 'done' : `committed as ${formatTransactionId(id)}`
  const count = failed.length === 1 ? 'a condition does' : `${failed.length} conditions do`
  const lines = failed.flatMap((i) => {
    const check = checks[i]
    return check === undefined ? [] : [`  if ${formatCheck(check, formatKey)}`]
  })
  return [`not done: ${count} not hold`, ...lines].join('\n')
}

function formatSteps(
  { steps, otherwise }: TransactionRequest,
  { committed, results }: TransactionOutcome & { ok: true },
  formatKey: KeyFormatter
): readonly string[] {
  const rows = (committed ? steps : otherwise).flatMap((step, i) => {
    const result = results[i]
    return result === undefined ? [] : [{ step, result }]
  })
  return rows.length === 0 ? [] : [formatTable(rows, columnsWith(formatKey))]
}

function formatCheck(check: Check, formatKey: KeyFormatter): string {
  const key = formatKey(check.key)
  if (check.type === 'revision') return `${key} revision ${check.revision}`
  if (check.type === 'lock') return `${key} lock ${check.token}`
  if (check.type === 'value') return `${key} = ${formatCell(check.value)}`
  return `${key} ${check.exists ? 'exists' : 'absent'}`
}

function formatRevision(result: StepResult): string {
  if (result.type === 'got') return String(result.record?.revision ?? '')
  return 'revision' in result ? String(result.revision) : ''
}

function formatResult(result: StepResult): string {
  switch (result.type) {
    case 'absent':
      return 'was not there'
    case 'counted':
      return String(result.value)
    case 'got':
      return result.record === undefined ? 'is not there' : formatCell(result.record.value)
    default:
      return result.type
  }
}
