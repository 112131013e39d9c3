import { Buffer } from 'node:buffer'
import type {
  StepResult,
  TransactionRequest,
  TransactionStep
} from '../../../src/operations/transaction-steps.ts'
import type { ReadRecord } from '../../../src/protocol/read.ts'
import type { Check, LockCheck } from '../../../src/protocol/transaction.ts'

type Records = Map<string, ReadRecord>

interface TransactionResult {
  readonly committed: boolean
  readonly failed: readonly number[]
  readonly results: readonly StepResult[]
}

interface Tables {
  readonly table: Records
  readonly locks: { holds(check: LockCheck): boolean }
}

export function applyTransaction(
  tables: Tables,
  request: TransactionRequest,
  revision: () => number
): TransactionResult {
  const { table } = tables
  const failed = request.if.flatMap((check, i) => (holds(tables, check) ? [] : [i]))
  const steps = failed.length === 0 ? request.steps : request.otherwise
  const results = steps.map((step) => applyStep(table, step, revision))
  return { committed: failed.length === 0, failed, results }
}

function holds({ table, locks }: Tables, check: Check): boolean {
  if (check.type === 'lock') return locks.holds(check)
  const found = table.get(tableKey(check.key))
  if (check.type === 'revision') return check.revision === (found?.revision ?? 0)
  if (check.type === 'exists') return check.exists === (found !== undefined)
  return found !== undefined && Buffer.from(found.value).equals(check.value)
}

function applyStep(table: Records, step: TransactionStep, next: () => number): StepResult {
  const key = tableKey(step.key)
  const found = table.get(key)
  if (step.type === 'get') return { type: 'got', record: found }
  if (step.type === 'delete') {
    return table.delete(key) ? { type: 'deleted', revision: next() } : { type: 'absent' }
  }
  const revision = next()
  if (step.type === 'put') {
    const ttl = step.ttlMs === undefined ? {} : { expiresInMs: step.ttlMs }
    table.set(key, { value: step.value, revision, ...ttl })
    return { type: 'written', revision }
  }
  const value = Number(Buffer.from(found?.value ?? []).toString()) + step.by
  const expiry = found?.expiresInMs === undefined ? {} : { expiresInMs: found.expiresInMs }
  table.set(key, { value: Buffer.from(String(value)), revision, ...expiry })
  return { type: 'counted', value, revision, ...expiry }
}

const tableKey = (key: Uint8Array): string => Buffer.from(key).toString('latin1')
