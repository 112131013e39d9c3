import type { Command } from '../../base/protocol/commands/command.ts'
import type { BatchedResult } from '../../base/protocol/commands/result.ts'
import {
  attemptInOrder,
  type BatchedWrite,
  type WriteBatch
} from '../../base/protocol/commands/write-batch.ts'
import { SKIPPED } from './one-entry-commit.ts'
import type { ApplyResult, StateMachine } from './state-machine.ts'

/**
 * Runs a batch once. Every attempt goes to the same anchor, whose session follows it from log to
 * log. So the first attempt that is applied decides for good which writes are skipped.
 */
export function runWriteBatch(
  command: Command,
  batch: WriteBatch,
  anchor: StateMachine,
  run: (write: BatchedWrite) => BatchedResult | undefined
): ApplyResult {
  if (anchor.chunks.pending) return SKIPPED
  const admission = anchor.admit(command)
  if ('type' in admission) return admission
  const result = { type: 'batched', results: attemptInOrder(batch, run) } as const
  anchor.storeResult(admission, command.seq, result)
  return { type: 'result', result }
}
