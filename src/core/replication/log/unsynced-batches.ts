import { assert } from '../../../base/platform/assert.ts'
import type { Index, Message, Ready, Term } from '../../raft/types.ts'

const NONE: readonly Message[] = []

/** What one Ready wrote to the log, and the messages to send once that is durable. */
export interface PersistBatch {
  readonly hardState: Ready['hardState']
  readonly index: Index
  readonly term: Term
  readonly messages: Message[]
}

/** The batches that one replica wrote to the log and that are not durable yet, oldest first. */
export class UnsyncedBatches {
  readonly #batches: PersistBatch[] = []

  add({ reset, entries, hardState, messagesAfterPersist }: Ready): PersistBatch | undefined {
    if (reset === undefined && entries.length === 0 && hardState === undefined) return undefined
    const last = entries.at(-1) ?? reset
    const batch: PersistBatch = {
      hardState,
      index: last?.index ?? 0,
      term: last?.term ?? 0,
      messages: [...messagesAfterPersist]
    }
    this.#batches.push(batch)
    return batch
  }

  /**
   * Attaches `messages` to the newest unsynced batch, because they may acknowledge its contents. If
   * every batch is synced, returns them for immediate sending.
   */
  deferUntilSynced(messages: readonly Message[]): readonly Message[] {
    const last = this.#batches.at(-1)
    if (last === undefined) return messages
    last.messages.push(...messages)
    return NONE
  }

  onSynced(batch: PersistBatch): void {
    const first = this.#batches.shift()
    assert(first === batch, 'a batch was synced before an earlier one')
  }
}
