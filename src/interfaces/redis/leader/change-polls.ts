import { toBytes } from '../../../client/redis/byte-string.ts'
import { POLL_MS, type StoredRevision } from '../../../client/redis/messages.ts'
import type { ByteString } from '../../../client/redis/reply.ts'
import type { Replica } from '../../../core/replication/replica.ts'
import { ok, type Responder } from '../../../core/replication/replies.ts'
import { WaitLists } from './wait-lists.ts'

interface Poll {
  /** When the poll arrived, on the monotonic clock. */
  readonly since: number
  readonly responder: Responder
}

/**
 * The `await-change` queries of one partition, which wait for keys to change. A reply only tells
 * the sender to retry its blocked command; the keys may be unchanged.
 */
export class ChangePolls {
  readonly #replica: Replica
  readonly #polls = new WaitLists<Poll>()

  constructor(replica: Replica) {
    this.#replica = replica
  }

  get size(): number {
    return this.#polls.size
  }

  add(keys: readonly StoredRevision[], responder: Responder, now: number): void {
    const poll = { since: now, responder }
    const view = this.#replica.tryPeek()
    const isUnchanged = keys.every(({ storedKey, revision }) => {
      return view !== undefined && (view.peekHead(toBytes(storedKey))?.revision ?? 0) === revision
    })
    if (isUnchanged)
      this.#polls.add(
        poll,
        keys.map(({ storedKey }) => storedKey)
      )
    else this.#answer(poll)
  }

  onChange(storedKey: ByteString): void {
    for (const poll of [...this.#polls.of(storedKey)]) this.#answer(poll)
  }

  tick(now: number): void {
    for (const poll of this.#polls.all()) {
      if (now - poll.since >= POLL_MS || !this.#replica.mayServe) this.#answer(poll)
    }
  }

  #answer(poll: Poll): void {
    const replica = this.#replica
    this.#polls.remove(poll)
    poll.responder.respond(replica.mayServe ? ok(0) : replica.notLeader())
  }
}
