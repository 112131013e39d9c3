import { utf8, utf8Text } from '../../../src/base/protocol/bytes.ts'
import type { KeyResult } from '../../../src/base/protocol/commands/result.ts'
import { partitionOf } from '../../../src/base/protocol/keys/partitioning.ts'
import type { Consistency } from '../../../src/base/protocol/links/request.ts'
import type { CallOperation, CallOutcome } from '../../../src/client/routing/calls/types.ts'
import { Violation } from '../../../src/testing/simulation/violation.ts'
import type { Operation } from '../../support/checkers/register/linearizable.ts'
import type { Answer, Call } from '../../support/checkers/register/register.ts'

/** Converts a call of the checker's model to a client operation. */
export function operationOf(key: string, call: Call, consistency: Consistency): CallOperation {
  const at = utf8(key)
  if (call.type === 'get') return { kind: 'get', key: at, consistency }
  const condition = call.ifRevision === undefined ? {} : { ifRevision: call.ifRevision }
  const { type } = call
  if (type === 'put') {
    const operation = { type, key: at, value: utf8(call.value), ...condition } as const
    return { kind: 'mutate', operation }
  }
  if (type === 'delete') return { kind: 'mutate', operation: { type, key: at, ...condition } }
  if (type === 'touch') return { kind: 'mutate', operation: { type, key: at, ...condition } }
  return { kind: 'mutate', operation: { type, key: at, by: call.by, ...condition } }
}

/** Converts a client outcome to the checker's model. Throws a Violation if it does not fit. */
export function outcomeOf(outcome: CallOutcome): Operation['outcome'] {
  if (!outcome.ok) {
    return outcome.failure.outcome === 'unknown' ? { type: 'unknown' } : { type: 'failed' }
  }
  if (outcome.kind === 'mutate') return { type: 'ok', answer: answerOf(outcome.result) }
  if (outcome.kind !== 'get') throw new Violation(`unexpected outcome kind ${outcome.kind}`)
  const { record } = outcome
  if (record === undefined) return { type: 'ok', answer: { type: 'absent' } }
  const value = utf8Text(record.value) ?? '(not text)'
  return { type: 'ok', answer: { type: 'value', value, revision: record.revision } }
}

function answerOf(result: KeyResult): Answer {
  const { type } = result
  if (type === 'done' || type === 'refused' || type === 'not-run' || type === 'out-of-bounds') {
    throw new Violation(`unexpected result ${JSON.stringify(result)}`)
  }
  return result
}

/**
 * Two keys with the prefix: one in the first partition, which anchors a transaction on both, and
 * one in the last.
 */
export function keysAtBothEnds(prefix: string, partitions: number): readonly [string, string] {
  const keyIn = (partition: number, name: string): string => {
    for (let i = 0; ; i++) {
      const key = `${prefix}${name}${i}`
      if (partitionOf(utf8(key), partitions) === partition) return key
    }
  }
  return [keyIn(0, 'first'), keyIn(partitions - 1, 'last')]
}
