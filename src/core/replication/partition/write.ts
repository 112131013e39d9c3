import type { Command } from '../../../base/protocol/commands/command.ts'
import type { Result } from '../../../base/protocol/commands/result.ts'
import type { Responder } from '../replies.ts'

/** A command on its way into a log. It is decoded once, however often it has to wait. */
export interface Write {
  readonly bytes: Uint8Array
  readonly command: Command
  readonly responder: Responder
  /**
   * Whether a log has applied the command without effect, as it does after a partition has left.
   */
  readonly wasSkipped?: true
  /** The function that first received the write. It gets the write again after each wait. */
  readonly submit: (write: Write) => void
  /** Is called before the reply, if the write's own entry has produced the result. */
  readonly onResult?: (result: Result) => void
}
