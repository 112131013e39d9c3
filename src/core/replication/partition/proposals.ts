import type { Command } from '../../../base/protocol/commands/command.ts'
import type { GroupId } from '../../../base/protocol/ids.ts'
import type { Index, Term } from '../../raft/types.ts'
import {
  type EntryHead,
  encodeBody,
  encodeSharedBody,
  keepCommands
} from '../../state/log/log-entry.ts'
import { SKIPPED } from '../../state/one-entry-commit.ts'
import { keyText } from '../../state/rows/row-keys.ts'
import type { ApplyResult } from '../../state/state-machine.ts'
import type { ReplyContent, Responder } from '../replies.ts'
import type { Write } from './write.ts'
import { writtenKeysOf } from './written-keys.ts'

const NO_COMMAND = new Uint8Array(0)
const TIME_COMMITTED: ApplyResult = { type: 'result', result: { type: 'done' } }

/** The partition for which a command is proposed. */
export interface Proposer {
  readonly group: GroupId
  onResult(result: ApplyResult, responder: Responder, write: Write | undefined): void
}

interface Item {
  readonly proposer: Proposer
  readonly responder: Responder
  readonly write: Write | undefined
}

/** The commands of one log entry and their callers, from arrival until the replies are sent. */
export class Proposal {
  /** The size of the commands, plus that of the stored values which they copy into intents. */
  bytes = 0
  /** The session and sequence number of each batch of writes. */
  batches: Set<string> | undefined
  readonly term: Term
  /** `index` and `proposedAt` are set when Raft appends the entry. */
  index: Index = 0
  proposedAt = 0
  /** Whether the entry is applied, or its callers have been told that it may never be. */
  isDone = false
  /** False as long as all its commands are deferred. */
  isDue = false
  #items: Item[] = []
  /** The callers without a command, which only need the entry's time. They come last. */
  readonly #timeItems: Item[] = []
  /** Those of the first `count` items. */
  #written: { count: number; keys: Map<string, Uint8Array> | undefined } | undefined

  constructor(term: Term) {
    this.term = term
  }

  /** The keys that the commands may change, by `keyText`. Undefined if they may change any. */
  get writtenKeys(): ReadonlyMap<string, Uint8Array> | undefined {
    this.#written ??= { count: 0, keys: new Map() }
    const written = this.#written
    for (; written.keys && written.count < this.#items.length; written.count++) {
      const { write } = this.#items[written.count] as Item
      const own = writtenKeysOf((write as Write).command.operation)
      if (own === undefined) written.keys = undefined
      else for (const { key } of own) written.keys.set(keyText(key), key)
    }
    return written.keys
  }

  get commands(): readonly Command[] {
    return this.#items.map(({ write }) => (write as Write).command)
  }

  get size(): number {
    return this.#items.length
  }

  get isEmpty(): boolean {
    return this.#items.length + this.#timeItems.length === 0
  }

  add(proposer: Proposer, responder: Responder, write?: Write): void {
    const items = write === undefined ? this.#timeItems : this.#items
    items.push({ proposer, responder, write })
    this.bytes += write?.bytes.length ?? 0
  }

  /** Removes the commands of expired requests. Allowed only before the entry is appended. */
  dropExpired(now: number): void {
    const { length } = this.#items
    this.#items = this.#items.filter(({ responder }) => !responder.isExpired(now))
    if (this.#items.length < length) this.#written = undefined
  }

  encode(head: EntryHead, isShared: boolean): Uint8Array {
    const items = isShared ? this.#all : this.#items
    const commands = items.map(({ write }) => write?.bytes ?? NO_COMMAND)
    const groups = isShared ? items.map(({ proposer }) => proposer.group) : undefined
    const bytes = groups
      ? encodeSharedBody(head, groups, commands)
      : encodeBody(head.time, commands, head.clusterVersion, head.stamp)
    keepCommands(
      bytes,
      items.map(({ write }) => write?.command)
    )
    return bytes
  }

  /** Sends the replies of the applied entry. `results` has one element per encoded command. */
  complete(results: readonly ApplyResult[], isReleased = false): void {
    this.isDone = true
    let i = 0
    for (const { proposer, responder, write } of this.#all)
      proposer.onResult(results[i++] ?? (isReleased ? SKIPPED : TIME_COMMITTED), responder, write)
    this.#release()
  }

  respondAll(replyFor: (group: GroupId) => ReplyContent): void {
    this.isDone = true
    for (const { proposer, responder } of this.#all) responder.respond(replyFor(proposer.group))
    this.#release()
  }

  get #all(): readonly Item[] {
    return this.#timeItems.length === 0 ? this.#items : [...this.#items, ...this.#timeItems]
  }

  /**
   * Frees the requests, which would otherwise stay in memory: a partition keeps its last proposal.
   */
  #release(): void {
    this.#items = []
    this.#written = undefined
    this.#timeItems.length = 0
  }
}
