import { Buffer } from 'node:buffer'
import { jsonOutcome, type TransactionState } from '../../http/transaction-json.ts'
import type {
  Step,
  StepResult,
  TransactionOutcome,
  TransactionRequest
} from '../../operations/transaction-steps.ts'
import { errorOf, failure } from '../../protocol/errors.ts'
import { type Check, transactionText } from '../../protocol/transaction.ts'
import { type Answer, EXIT } from '../result.ts'
import { type Column, shown, table } from '../table.ts'

// What `keymesh txn` says.

interface Row {
  readonly step: Step
  readonly result: StepResult
}

/** How a key is told. */
type Name = (key: Uint8Array) => string

const columnsWith = (name: Name): readonly Column<Row>[] => [
  { head: 'OPERATION', of: ({ step }) => step.type },
  { head: 'KEY', of: ({ step }) => name(step.key) },
  { head: 'REVISION', of: ({ result }) => revisionOf(result) },
  { head: 'RESULT', of: ({ result }) => resultOf(result) }
]

/**
 * What came of `request`, in which keys were base64url or not. Throws KeyMeshError if a partition
 * answered nothing of the kind.
 */
export function done(
  request: TransactionRequest,
  outcome: TransactionOutcome & { ok: true },
  isBase64url = false
): Answer {
  const name: Name = isBase64url ? (key) => Buffer.from(key).toString('base64url') : shown
  const json = jsonOutcome(outcome)
  if (json === undefined) throw errorOf(failure('internal', 'no operation gives that', 'unknown'))
  return {
    json: () => json,
    plain: () => [headOf(request, outcome, name), ...tableOf(request, outcome, name)].join('\n'),
    exitCode: outcome.committed ? EXIT.done : EXIT.no
  }
}

/** What became of the transaction that is called `id`. */
export function became(id: string, state: TransactionState): Answer {
  return { json: () => ({ id, state }), plain: () => SENTENCES[state], exitCode: EXITS[state] }
}

const SENTENCES: Readonly<Record<TransactionState, string>> = {
  pending: 'pending: not decided yet, ask again',
  committed: 'committed: all of it happened',
  aborted: 'aborted: it changed nothing, and never will',
  unknown: 'unknown: nobody remembers it; read the keys to find out'
}

const EXITS: Readonly<Record<TransactionState, number>> = {
  pending: EXIT.unknown,
  committed: EXIT.done,
  aborted: EXIT.no,
  unknown: EXIT.unknown
}

function headOf(
  { if: checks }: TransactionRequest,
  { committed, failed, id }: TransactionOutcome & { ok: true },
  name: Name
): string {
  if (committed) return id === undefined ? 'done' : `committed as ${transactionText(id)}`
  const count = failed.length === 1 ? 'a condition does' : `${failed.length} conditions do`
  const lines = failed.flatMap((i) => {
    const check = checks[i]
    return check === undefined ? [] : [`  if ${conditionOf(check, name)}`]
  })
  return [`not done: ${count} not hold`, ...lines].join('\n')
}

function tableOf(
  { steps, otherwise }: TransactionRequest,
  { committed, results }: TransactionOutcome & { ok: true },
  name: Name
): readonly string[] {
  const rows = (committed ? steps : otherwise).flatMap((step, i) => {
    const result = results[i]
    return result === undefined ? [] : [{ step, result }]
  })
  return rows.length === 0 ? [] : [table(columnsWith(name), rows)]
}

function conditionOf(check: Check, name: Name): string {
  const key = name(check.key)
  if (check.type === 'revision') return `${key} revision ${check.revision}`
  if (check.type === 'lock') return `${key} lock ${check.token}`
  if (check.type === 'value') return `${key} = ${shown(check.value)}`
  return `${key} ${check.exists ? 'exists' : 'absent'}`
}

function revisionOf(result: StepResult): string {
  if (result.type === 'got') return String(result.record?.revision ?? '')
  return 'revision' in result ? String(result.revision) : ''
}

function resultOf(result: StepResult): string {
  switch (result.type) {
    case 'written':
      return 'written'
    case 'deleted':
      return 'deleted'
    case 'absent':
      return 'was not there'
    case 'counted':
      return String(result.value)
    case 'got':
      return result.record === undefined ? 'is not there' : shown(result.record.value)
    default:
      return result.type
  }
}
