import type { KeyCheck } from '../../../base/protocol/commit/transaction.ts'
import { type DataOperation, keepsTtl } from '../../../base/protocol/keys/operation.ts'
import { nameOfKey } from './transaction-steps.ts'

/**
 * A put with `keepTtl` must not create its key, which would then never expire. The state machine
 * would, as it must for old log entries. So such a put commits with these checks.
 *
 * Returns undefined if an earlier write deletes the key, so that the put can never succeed.
 */
export function checksOfKeptTtls(writes: readonly DataOperation[]): KeyCheck[] | undefined {
  const checks: KeyCheck[] = []
  const lastWrites = new Map<string, DataOperation['type']>()
  for (const write of writes) {
    const { type, key } = write
    const name = nameOfKey(key)
    const before = lastWrites.get(name)
    lastWrites.set(name, type)
    if (!keepsTtl(write)) continue
    if (before === 'delete') return undefined
    if (before === undefined) checks.push({ type: 'exists', key, exists: true })
  }
  return checks
}
