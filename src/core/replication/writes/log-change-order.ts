import { probe } from '../../../base/platform/code-probe.ts'
import { operationTypeOf } from '../../../base/protocol/commands/command.ts'
import type { Entry, Message } from '../../raft/types.ts'
import { decodeBody } from '../../state/log/log-entry.ts'
import type { LogPort } from '../partition/replica-port.ts'
import type { DiskSpace } from './disk-space.ts'

const changesLog = ({ kind, data }: Entry): boolean =>
  kind === 'command' &&
  decodeBody(data).commands.some((one) => one.length > 0 && operationTypeOf(one) === 'change-log')

/**
 * Cuts an append off before a split or merge, while the follower has yet to apply committed entries
 * that precede it. Once a follower has stored a split, no snapshot may skip that. The follower
 * would then have to apply all earlier entries, even if their history does not fit on its disk. The
 * leader sends the rest again, as after a lost message.
 */
export function withoutEarlyLogChange(
  log: LogPort & { readonly damage: string | undefined },
  message: Message,
  diskSpace: Pick<DiskSpace, 'isBehind'>
): Message {
  if (message.type !== 'append' || log.damage !== undefined) return message
  const { entries, previousIndex, commit } = message
  const isCatchingUp = commit > previousIndex || diskSpace.isBehind
  if (!isCatchingUp || !log.states.host.history.isRecording) return message
  const applied = log.states.applied.index
  const at = entries.findIndex(
    (entry) => applied < Math.min(entry.index - 1, commit) && changesLog(entry)
  )
  if (at < 0) return message
  probe('replication: a follower applies its backlog before it stores a split or merge')
  return { ...message, entries: entries.slice(0, at) }
}
