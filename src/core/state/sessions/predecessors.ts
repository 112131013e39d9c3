import { probe } from '../../../base/platform/code-probe.ts'
import type { Command } from '../../../base/protocol/commands/command.ts'
import type { Result } from '../../../base/protocol/commands/result.ts'
import type { GroupId } from '../../../base/protocol/ids.ts'
import type { Session } from './sessions.ts'

/**
 * Whether the command would overtake one of its predecessors in `group`. It is then aborted, and so
 * are its own successors. To abort needlessly is safe, because the sender repeats the write.
 */
export function isOutOfOrder({ predecessors }: Command, group: GroupId, session: Session): boolean {
  if (predecessors === undefined) return false
  if (predecessors.every((one) => one.group !== group || hasRun(session.results.get(one.seq))))
    return false
  probe('state: a write arrives before its predecessor has run')
  return true
}

/** A failed condition of a single write counts too, because that write is never repeated. */
export function hasRun(result: Result | undefined): boolean {
  if (result?.type === 'ended') return result.committed
  return result !== undefined && result.type !== 'aborted' && result.type !== 'refused'
}
