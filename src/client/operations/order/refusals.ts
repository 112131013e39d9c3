import { equalBytes } from '../../../base/protocol/bytes.ts'
import { losslessText } from '../../../base/protocol/encoding/lossless-text.ts'
import { type Increment, isWithinBounds } from '../../../base/protocol/keys/operation.ts'
import { outOfBounds } from '../../../base/protocol/keys/out-of-bounds.ts'
import type {
  Condition,
  StepResult,
  TransactionOutcome,
  TransactionRequest
} from '../transactions/transaction-steps.ts'

/**
 * The state of one key that made a transaction write nothing. Returns the outcome of another
 * transaction if that state refuses it too.
 */
export type Refusal = (other: TransactionRequest) => TransactionOutcome | undefined

/** Undefined unless the outcome depends on no other key than `key`, and nothing was written. */
export function refusalOf(
  request: TransactionRequest,
  outcome: TransactionOutcome,
  key: Uint8Array
): Refusal | undefined {
  if (outcome.ok) return outcome.committed ? undefined : failedCondition(request, outcome, key)
  const { counter } = outcome.failure
  if (counter?.key !== losslessText(key) || !onlyIncrementOf(request, key)) return undefined
  const { value, expiresIn } = counter
  const expiry = expiresIn === undefined ? {} : { expiresInMs: expiresIn }
  return (other) => {
    const increment = onlyIncrementOf(other, key)
    const sum = value + (increment?.by ?? 0)
    if (!increment || !Number.isSafeInteger(sum) || isWithinBounds(sum, increment)) return undefined
    const failure = outOfBounds({ type: 'out-of-bounds', increment, value, ...expiry })
    return { ok: false, failure, id: undefined }
  }
}

/** The increment, if the transaction has no conditions and does nothing else with `key`. */
function onlyIncrementOf(request: TransactionRequest, key: Uint8Array): Increment | undefined {
  const [step, another] = request.steps.filter((each) => equalBytes(each.key, key))
  return request.if.length === 0 && !another && step?.type === 'increment' ? step : undefined
}

function failedCondition(
  request: TransactionRequest,
  outcome: TransactionOutcome & { readonly ok: true },
  key: Uint8Array
): Refusal | undefined {
  const readsOnlyKey = ({ if: conditions, otherwise }: TransactionRequest): boolean =>
    conditions.every((each) => each.type === 'lock' || equalBytes(each.key, key)) &&
    otherwise.every((step) => step.type === 'get' && equalBytes(step.key, key))
  if (!readsOnlyKey(request)) return undefined
  const own = copyOf(outcome)
  return (other) => {
    const isSame =
      other.otherwise.length === request.otherwise.length &&
      other.if.length === request.if.length &&
      other.if.every((condition, i) => isSameCondition(condition, request.if[i] as Condition))
    return isSame && readsOnlyKey(other) ? copyOf(own) : undefined
  }
}

function isSameCondition(a: Condition, b: Condition): boolean {
  if (!equalBytes(a.key, b.key) || a.isSameValue !== b.isSameValue) return false
  if (a.type === 'revision' && b.type === 'revision') return a.revision === b.revision
  if (a.type === 'exists' && b.type === 'exists') return a.exists === b.exists
  if (a.type === 'lock' && b.type === 'lock') return a.token === b.token
  return a.type === 'value' && b.type === 'value' && equalBytes(a.value, b.value)
}

/** Each caller may modify the arrays that it gets. */
function copyOf<O extends TransactionOutcome & { readonly ok: true }>(outcome: O): O {
  const copy = (result: StepResult): StepResult =>
    result.type === 'got' && result.record
      ? { ...result, record: { ...result.record, value: new Uint8Array(result.record.value) } }
      : result
  return { ...outcome, failed: [...outcome.failed], results: outcome.results.map(copy) }
}
