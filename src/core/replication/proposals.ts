import type { Index, Term } from '../raft/types.ts'
import type { ApplyResult } from '../state/state-machine.ts'
import type { Blocker } from '../state/transactions.ts'
import { commandReply, ok, type ReplyContent, type Responder } from './commands.ts'

export type OnBlocked = (blocker: Blocker, command: Uint8Array, responder: Responder) => void

/** The commands of one log entry and their callers, from arrival until the replies are sent. */
export class Proposal {
  readonly commands: Uint8Array[] = []
  bytes = 0
  /** Whether all commands are RESOLVEs, whose effect strong reads see before it is applied. */
  onlyResolves = true
  /** `index` and `term` are set when Raft appends the entry. */
  index: Index = 0
  term: Term = 0
  readonly #responders: Responder[] = []

  /** A proposal without commands, which only commits the current time. */
  static empty(responder: Responder): Proposal {
    const proposal = new Proposal()
    proposal.#responders.push(responder)
    return proposal
  }

  add(command: Uint8Array, responder: Responder): void {
    this.commands.push(command)
    this.#responders.push(responder)
    this.bytes += command.length
  }

  /** Removes the commands of expired requests. Allowed only before the entry is appended. */
  dropExpired(now: number): void {
    const { commands } = this
    const responders = this.#responders
    let count = 0
    for (let i = 0; i < commands.length; i++) {
      const responder = responders[i] as Responder
      if (responder.isExpired(now)) continue
      commands[count] = commands[i] as Uint8Array
      responders[count++] = responder
    }
    if (count === commands.length) return
    commands.length = count
    responders.length = count
  }

  /** Sends the replies of the applied entry. `results` has one element per command. */
  complete(results: readonly ApplyResult[], onBlocked: OnBlocked): void {
    const { commands, index } = this
    if (commands.length === 0) this.respondAll(ok(index))
    for (let i = 0; i < commands.length; i++) {
      const result = results[i] as ApplyResult
      const responder = this.#responders[i] as Responder
      if (result.type === 'blocked') onBlocked(result.by, commands[i] as Uint8Array, responder)
      else responder.respond(commandReply(index, result))
    }
  }

  respondAll(reply: ReplyContent): void {
    for (const responder of this.#responders) responder.respond(reply)
  }
}
