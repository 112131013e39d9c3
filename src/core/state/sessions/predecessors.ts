import type { Command } from '../../../base/protocol/commands/command.ts'
import type { Result } from '../../../base/protocol/commands/result.ts'
import type { GroupId } from '../../../base/protocol/ids.ts'
import type { Session } from './sessions.ts'

/**
 * Whether the command would overtake one of its predecessors in `group`. Only clients of 0.6.0 name
 * any, because they send a write before the earlier ones of its keys have ended. The command is then
 * aborted, and so are its successors. To abort needlessly is safe, because its sender repeats it.
 */
export function isOutOfOrder({ predecessors }: Command, group: GroupId, session: Session): boolean {
  if (predecessors === undefined) return false
  return predecessors.some((one) => one.group === group && !hasRun(session.results.get(one.seq)))
}

/** A failed condition of a single write counts too, because that write is never repeated. */
export function hasRun(result: Result | undefined): boolean {
  if (result?.type === 'ended') return result.committed
  return result !== undefined && result.type !== 'aborted' && result.type !== 'refused'
}
