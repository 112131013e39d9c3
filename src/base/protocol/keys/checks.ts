import { unreachable } from '../../platform/assert.ts'
import { equalBytes } from '../bytes.ts'
import type { KeyCheck } from '../commit/transaction.ts'
import type { ReadRecord } from '../reads/read.ts'

/** Clients and the state machine must decide a check alike. */
export function isSatisfied(
  check: KeyCheck,
  record: Pick<ReadRecord, 'revision' | 'value'> | undefined
): boolean {
  switch (check.type) {
    case 'revision':
      return (record?.revision ?? 0) === check.revision
    case 'exists':
      return (record !== undefined) === check.exists
    case 'value':
      return record !== undefined && equalBytes(record.value, check.value)
    default:
      return unreachable(check)
  }
}
