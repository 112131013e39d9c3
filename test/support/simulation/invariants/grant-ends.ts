import type { Operation } from '../../../../src/base/protocol/commands/command.ts'
import type { Result } from '../../../../src/base/protocol/commands/result.ts'

/**
 * The fencing tokens that are invalid from this command on. The state after an entry does not show
 * which of its commands ended a grant.
 */
export function endedTokens(operation: Operation, result: Result): readonly number[] {
  if (operation.type === 'release') return result.type === 'released' ? [operation.token] : []
  return (result.type === 'done' && result.expiredTokens) || []
}
