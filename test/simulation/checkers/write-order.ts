import { utf8Text } from '../../../src/base/protocol/bytes.ts'
import type { KeyResult } from '../../../src/base/protocol/commands/result.ts'
import type { DataOperation } from '../../../src/base/protocol/keys/operation.ts'

/** One write of a key. A write that certainly had no effect is left out. */
export interface OrderedWrite {
  readonly operation: DataOperation
  readonly result: KeyResult | 'unknown'
  /** For a transaction with a condition: whether it found the key. */
  readonly existed?: boolean | undefined
  /** Whether it belongs to a transaction that does nothing with the key but increment it. */
  readonly isShared?: boolean | undefined
}

/**
 * Checks the writes of a new key that only one client writes, given in the order of their calls.
 * Revisions must rise. Up to the first unknown outcome, each result must also be the one that this
 * order gives. Returns the first violation.
 */
export function checkWriteOrder(writes: readonly OrderedWrite[]): string | undefined {
  let value: string | undefined
  let isKnown = true
  let revision = 0
  for (const [i, { operation, result, existed }] of inOrderOfEffect(writes)) {
    if (result === 'unknown') {
      isKnown = false
      continue
    }
    const name = `write ${i} (${operation.type})`
    if ('revision' in result) {
      if (result.revision <= revision)
        return `${name} has revision ${result.revision}, but an earlier one has ${revision}`
      revision = result.revision
    }
    if (!isKnown) continue
    if (existed === (value === undefined)) return `the condition of ${name} saw the wrong state`
    const expected = run(operation, value)
    const actual = result.type === 'counted' ? `counted ${result.value}` : result.type
    if (actual !== expected.result) return `${name} got "${actual}", not "${expected.result}"`
    value = expected.value
  }
  return undefined
}

/** Consecutive shared increments may take effect in any order. Their revisions tell in which. */
function inOrderOfEffect(writes: readonly OrderedWrite[]): (readonly [number, OrderedWrite])[] {
  const steps: (readonly [number, OrderedWrite])[][] = []
  for (const [i, write] of writes.entries()) {
    if (write.isShared && writes[i - 1]?.isShared) steps.at(-1)?.push([i, write])
    else steps.push([[i, write]])
  }
  const revisionOf = ({ result }: OrderedWrite): number =>
    result !== 'unknown' && 'revision' in result ? result.revision : 0
  return steps.flatMap((step) => step.sort(([, a], [, b]) => revisionOf(a) - revisionOf(b)))
}

function run(write: DataOperation, value: string | undefined) {
  if (write.type === 'put') return { result: 'written', value: utf8Text(write.value) }
  if (write.type === 'increment') {
    const sum = Number(value ?? 0) + write.by
    if (Number.isNaN(sum)) return { result: 'not-a-number', value }
    if (sum > (write.max ?? sum)) return { result: 'out-of-bounds', value }
    return { result: `counted ${sum}`, value: String(sum) }
  }
  if (value === undefined) return { result: 'absent', value }
  return write.type === 'touch'
    ? { result: 'written', value }
    : { result: 'deleted', value: undefined }
}
