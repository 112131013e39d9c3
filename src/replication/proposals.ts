import { assert } from '../platform/assert.ts'
import { probe } from '../platform/code-probe.ts'
import type { Index, Term } from '../raft/types.ts'
import type { ApplyResult } from '../state/state-machine.ts'
import type { Blocker } from '../state/transactions.ts'
import { commandReply, type ReplyContent, type Responder } from './commands.ts'

/** A command, and who waits for its answer. */
export interface PendingCommand {
  readonly bytes: Uint8Array
  readonly responder: Responder
}

/** Commands that came in one turn, to be proposed as one entry. */
export class Gathering {
  #gathered: PendingCommand[] = []
  #bytes = 0

  get bytes(): number {
    return this.#bytes
  }

  add(bytes: Uint8Array, responder: Responder): void {
    this.#gathered.push({ bytes, responder })
    this.#bytes += bytes.length
  }

  /** What came since the last call from those who still wait; undefined: nothing. */
  take(now: number): Taken | undefined {
    if (this.#gathered.length === 0) return undefined
    const waiting = this.#gathered.filter(({ responder }) => !responder.isExpired(now))
    this.#gathered = []
    this.#bytes = 0
    if (waiting.length > 0) return new Taken(waiting)
    probe('partition: nobody waits any more for what was to be proposed')
    return undefined
  }
}

/** The commands of one entry, and those who wait for their answers: each hears exactly one. */
export class Taken {
  readonly #gathered: readonly PendingCommand[]

  constructor(gathered: readonly PendingCommand[]) {
    this.#gathered = gathered
  }

  get commands(): readonly Uint8Array[] {
    return this.#gathered.map(({ bytes }) => bytes)
  }

  /**
   * The entry was applied at `index`; `answers` are in the order of the commands. Who is blocked
   * goes to `blocked` instead, with the command.
   */
  answer(
    index: Index,
    answers: readonly ApplyResult[],
    blocked: (by: Blocker, command: Uint8Array, responder: Responder) => void
  ): void {
    for (const [i, { bytes, responder }] of this.#gathered.entries()) {
      const answer = answers[i] as ApplyResult
      if (answer.type === 'blocked') blocked(answer.by, bytes, responder)
      else responder.respond(commandReply(index, answer))
    }
  }

  answerAll(answer: ReplyContent): void {
    for (const { responder } of this.#gathered) responder.respond(answer)
  }
}

/** What waits for one entry. `applied` gets the answers to its commands, in their order. */
export interface Waiting {
  applied(index: Index, answers: readonly ApplyResult[]): void
  /** We no longer lead: the entry may or may not be applied, and we will not learn it in time. */
  lost(): void
}

/** Entries that this leader appended and that have not been applied yet. */
export class Pending {
  readonly #byIndex = new Map<Index, { readonly term: Term; readonly waiting: Waiting }>()

  add(index: Index, term: Term, waiting: Waiting): void {
    assert(!this.#byIndex.has(index), `two entries wait at ${index}`)
    this.#byIndex.set(index, { term, waiting })
  }

  /** The entry at `index` was applied with `term`. */
  settle(index: Index, term: Term, answers: readonly ApplyResult[]): void {
    const found = this.#byIndex.get(index)
    if (found === undefined) return
    this.#byIndex.delete(index)
    // Where another entry takes its place we fell before, a sync at least, and `loseAll` came then.
    assert(found.term === term, `another entry at ${index} was applied, and we still lead`)
    found.waiting.applied(index, answers)
  }

  /** Design §5 rule 9: what was appended and not applied is unknown, never failed. */
  loseAll(): void {
    const all = [...this.#byIndex.values()]
    this.#byIndex.clear()
    if (all.length > 0) probe('partition: a leader falls with writes it cannot answer')
    for (const { waiting } of all) waiting.lost()
  }
}
