import type { ClearStep } from '../../../base/protocol/commands/clear.ts'
import { type Command, encodeCommand } from '../../../base/protocol/commands/command.ts'
import { VALUE_BYTES_MAX } from '../../../base/protocol/limits.ts'
import { SCAN_PAGE, type ScanPage } from '../../../base/protocol/reads/scan.ts'
import type { Scans } from '../../replication/multi-key-reads/scans.ts'
import { obstacleOf } from '../../replication/partition/obstacles.ts'
import type { Replica } from '../../replication/replica.ts'
import type { ReplyContent, Responder } from '../../replication/replies.ts'
import { copiedBytes } from '../../replication/writes/write-cost.ts'

/** Limits the keys of a step, if they are long. */
const PAGE_BYTES = 64 * 1024

export type ClearCommand = Command & { readonly operation: ClearStep }

/**
 * Lists the keys of a step with a strong scan, and passes the command with them to `submit`.
 *
 * Even a step without keys must enter the log. Another attempt may have deleted them, or may yet
 * be proposed with keys that are written later, and only the stored result settles both.
 */
export function listClearStep(
  { replica, scans, responder }: { replica: Replica; scans: Scans; responder: Responder },
  command: ClearCommand,
  submit: (bytes: Uint8Array) => void
): void {
  const { span, keysMax, revisionMax } = command.operation
  const size = { entriesMax: keysMax, bytesMax: PAGE_BYTES }
  const areKeysEnough = revisionMax === undefined
  const respond = (reply: ReplyContent): void => {
    if (reply.outcome !== 'ok') return responder.respond(reply)
    const listed = keysToDelete(replica, command, SCAN_PAGE.decode(reply.body))
    submit(encodeCommand({ ...command, operation: { ...command.operation, listed } }))
  }
  scans.answer({
    replica,
    request: { ...span, ...size, reverse: false, keysOnly: true, areKeysEnough },
    consistency: 'strong',
    index: 0,
    responder: {
      respond,
      isExpired: (now) => responder.isExpired(now),
      park: () => responder.park?.()
    }
  })
}

/**
 * A key that must wait is deleted alone, so that the others do not wait with it. And a step copies
 * no more into the history and backups than a single delete can, for which a low disk keeps room.
 */
function keysToDelete(
  replica: Replica,
  { operation: { revisionMax = Number.POSITIVE_INFINITY }, barrier }: ClearCommand,
  { entries, next }: ScanPage
): ClearStep['listed'] {
  const keys = entries.filter(({ revision }) => revision <= revisionMax).map(({ key }) => key)
  let bytes = 0
  const firstLeft = keys.findIndex((key) => {
    const work = { checks: [], writes: [{ type: 'delete', key }] } as const
    bytes += copiedBytes(replica, key)
    return bytes > VALUE_BYTES_MAX || obstacleOf(replica, { work, barrier }) !== undefined
  })
  if (firstLeft < 0) return { keys, next }
  const count = Math.max(1, firstLeft)
  return { keys: keys.slice(0, count), next: keys[count] ?? next }
}
