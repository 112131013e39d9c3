import type { KeyResult } from '../../base/protocol/commands/result.ts'
import { invalid } from '../../base/protocol/errors.ts'
import type { Check, Counted, TxnOp } from '../api/api.ts'
import type { Key } from '../api/key-api.ts'
import {
  COUNTER_OPTIONS,
  checkExpiry,
  checkFence,
  checkIncrement,
  checkInteger,
  checkNames,
  checkValue,
  EXPIRY_OPTIONS
} from '../calls/arguments.ts'
import type { Namespace } from '../calls/namespace.ts'
import { unexpectedReply } from '../calls/promises.ts'
import { lockCheck } from '../locks/locks.ts'
import type {
  Condition,
  StepResult,
  TransactionStep
} from '../operations/transactions/transaction-steps.ts'

/** A transaction step, with the function that converts its result to the public form. */
export interface ParsedStep {
  readonly step: TransactionStep
  readonly decode: (result: StepResult) => unknown
}

const WRITE_FIELDS = {
  put: ['put', 'value', ...EXPIRY_OPTIONS],
  delete: ['delete'],
  increment: ['increment', 'by', ...COUNTER_OPTIONS]
}
const READ_FIELDS = { get: ['get'] }
const CHECK_FIELDS = ['revision', 'exists', 'value'] as const

export function parseSteps<V>(
  namespace: Namespace<V>,
  ops: readonly TxnOp<V>[],
  { allowGets }: { readonly allowGets: boolean }
): readonly ParsedStep[] {
  if (!Array.isArray(ops)) throw invalid('the operations must be an array')
  return ops.map((op: unknown) =>
    parseStep(namespace, op, allowGets ? { ...WRITE_FIELDS, ...READ_FIELDS } : WRITE_FIELDS)
  )
}

function parseStep<V>(
  namespace: Namespace<V>,
  op: unknown,
  kinds: Readonly<Record<string, readonly string[]>>
): ParsedStep {
  const input = checkObject(op, 'an operation')
  const names = Object.keys(kinds).filter((kind) => kind in input)
  const [kind] = names
  if (names.length !== 1 || kind === undefined) {
    throw invalid(`an operation must have exactly one of ${Object.keys(kinds).join(', ')}`)
  }
  checkNames(input, kinds[kind] ?? [])
  const userKey = input[kind] as Key
  const key = namespace.fullKey(userKey)
  switch (kind) {
    case 'put': {
      const value = checkValue(namespace.codec, input.value as V)
      return { step: { type: 'put', key, value, ...checkExpiry(input) }, decode: decodeWriteResult }
    }
    case 'delete':
      return { step: { type: 'delete', key }, decode: decodeWriteResult }
    case 'increment':
      return {
        step: checkIncrement(key, 'by' in input ? input.by : 1, input),
        decode: decodeWriteResult
      }
    default: {
      const decoder = namespace.decoderFor(userKey)
      return { step: { type: 'get', key }, decode: (result) => decoder.entry(recordOf(result)) }
    }
  }
}

export function parseChecks<V>(
  namespace: Namespace<V>,
  checks: readonly Check<V>[]
): readonly Condition[] {
  if (!Array.isArray(checks)) throw invalid('"if" must be an array of conditions')
  return checks.map((check: unknown) => parseCheck(namespace, check))
}

export function parseCheck<V>(namespace: Namespace<V>, check: unknown): Condition {
  const input = checkObject(check, 'a condition')
  if ('lock' in input) {
    checkNames(input, ['lock', 'token'])
    return lockCheck(namespace, checkFence({ key: input.lock, token: input.token }))
  }
  checkNames(input, ['key', ...CHECK_FIELDS])
  const names = CHECK_FIELDS.filter((name) => name in input)
  const [name] = names
  if (names.length !== 1 || name === undefined) {
    throw invalid(
      'a condition must have either "lock" and "token", or "key" and exactly one of ' +
        `${CHECK_FIELDS.join(', ')}`
    )
  }
  const key = namespace.fullKey(input.key as Key)
  switch (name) {
    case 'revision': {
      const revision = checkInteger(input.revision, 'revision', 0)
      if (revision === undefined)
        throw invalid('revision is undefined; use 0 for a key that must not exist')
      return { type: 'revision', key, revision }
    }
    case 'exists':
      if (typeof input.exists !== 'boolean') throw invalid('exists must be true or false')
      return { type: 'exists', key, exists: input.exists }
    default: {
      const value = checkValue(namespace.codec, input.value as V)
      return { type: 'value', key, value, isSameValue: namespace.isSameValue }
    }
  }
}

function checkObject(value: unknown, subject: string): Readonly<Record<string, unknown>> {
  if (typeof value === 'object' && value !== null) return value as Record<string, unknown>
  throw invalid(`${subject} must be an object`)
}

function recordOf(result: StepResult): (StepResult & { type: 'got' })['record'] {
  if (result.type !== 'got') throw unexpectedReply(result.type)
  return result.record
}

export function countedOf({
  value,
  revision,
  expiresInMs
}: KeyResult & { type: 'counted' }): Counted {
  return expiresInMs === undefined
    ? { value, revision }
    : { value, revision, expiresIn: expiresInMs }
}

function decodeWriteResult(result: StepResult): unknown {
  switch (result.type) {
    case 'written':
      return { revision: result.revision }
    case 'deleted':
      return { existed: true, revision: result.revision }
    case 'absent':
      return { existed: false }
    case 'counted':
      return countedOf(result)
    default:
      throw unexpectedReply(result.type)
  }
}
