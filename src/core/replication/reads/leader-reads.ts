import { probe } from '../../../base/platform/code-probe.ts'
import { encodeRead } from '../../../base/protocol/read.ts'
import { encodePosition } from '../../../base/protocol/watch.ts'
import type { Index } from '../../raft/types.ts'
import type { KeyRecord } from '../../state/keys.ts'
import type { ChunkWaits } from '../redis/chunk-waits.ts'
import type { ExpiryPause } from '../redis/expiry-pause.ts'
import type { ReplicaView } from '../replica-view.ts'
import { ok, type ReplyContent, type Responder } from '../replies.ts'
import type { IntentWaits } from '../writes/intent-waits.ts'
import type { ReadIndex } from './read-index.ts'

interface LeaderReplica extends ReplicaView {
  readonly intentWaits: IntentWaits
  readonly chunkWaits: Pick<ChunkWaits, 'holds'>
  readonly expiryPause: ExpiryPause
  commitTime(responder: Responder): void
}

/**
 * The values of `applied` and `absentSince` when `key` was read. They are saved because the state
 * may advance while the read waits for a transaction's status.
 */
interface ReadSource {
  readonly key: Uint8Array
  readonly applied: Index
  readonly absentSince: Index
}

interface KeyResponder extends Responder {
  /** Gets the record just before the reply, which does not have all of its fields. */
  onRecord?(record: KeyRecord | undefined): void
}

export class LeaderReads {
  readonly #replica: LeaderReplica
  readonly #readIndex: ReadIndex

  constructor(replica: LeaderReplica, readIndex: ReadIndex) {
    this.#replica = replica
    this.#readIndex = readIndex
  }

  get(key: Uint8Array, responder: KeyResponder): void {
    this.confirm(responder, () => this.serve(key, responder))
  }

  /**
   * Replies with a position from which to start a watch. Every write acknowledged so far lies
   * before it.
   */
  position(responder: Responder): void {
    const respond = (): void => {
      const { applied, counter } = this.#replica.state
      responder.respond(ok(applied.index, encodePosition(counter)))
    }
    this.confirm(responder, () =>
      this.#replica.intentWaits.afterCommitted(responder, respond, () => this.position(responder))
    )
  }

  /** Calls `run` once ReadIndex shows that the state is current, or replies `not_leader`. */
  confirm(responder: Responder, run: () => void): void {
    this.#readIndex.request(this.#replica, {
      run: () => this.#waitsForChunks(responder, run) || run(),
      fail: () => responder.respond(this.#replica.notLeader()),
      isExpired: (now) => responder.isExpired(now)
    })
  }

  /** Returns true if a chunked write is pending. The read is then confirmed again after that. */
  #waitsForChunks(responder: Responder, run: () => void): boolean {
    if (this.#replica.state.chunks.pending === undefined) return false
    return this.#replica.chunkWaits.holds({ responder, resume: () => this.confirm(responder, run) })
  }

  /** Reads `key` from the local state without confirming leadership. */
  serve(key: Uint8Array, responder: KeyResponder): void {
    if (this.#waitsForChunks(responder, () => this.serve(key, responder))) return
    const { state, intentWaits, expiryPause } = this.#replica
    if (expiryPause.covers(key)) {
      expiryPause.wait(responder, () => this.get(key, responder))
      return
    }
    const old = state.read(key)
    const intent = state.transactions.intentOn(key)
    const mayBeAbsent = old === undefined || intent !== undefined
    const absentSince = mayBeAbsent ? state.absentSince(key) : 0
    const source = { key, applied: state.applied.index, absentSince }
    if (intent === undefined) {
      this.#respond(old, source, responder)
      return
    }
    intentWaits.read({ intent, old }, responder, {
      answer: (record) => this.#respond(record, source, responder),
      retry: () => this.get(key, responder)
    })
  }

  #respond(record: KeyRecord | undefined, source: ReadSource, responder: KeyResponder): void {
    const { state, clock } = this.#replica
    const now = record?.expiresAt === undefined ? state.time : clock.now()
    if (record?.expiresAt === undefined || now < record.expiresAt) {
      responder.onRecord?.(record)
      responder.respond(ok(source.applied, encodeRead(record, now, source.absentSince)))
      return
    }
    this.#expire(source.key, responder)
  }

  /**
   * Defers a read of an expired key until the current time is committed. Otherwise a later leader
   * with a slower clock could return a key that was already reported as expired. If a transaction
   * holds the key, the key cannot expire yet, so the read waits for the transaction instead.
   */
  #expire(key: Uint8Array, responder: KeyResponder): void {
    // This replica may have lost leadership while it queried a transaction's status. Reply now,
    // because a read queued on a follower would never finish.
    if (!this.#replica.isLeader) {
      responder.respond(this.#replica.notLeader())
      return
    }
    const holder = this.#replica.state.transactions.holderOf(key)
    if (holder === undefined) {
      const respond = (reply: ReplyContent): void => {
        if (reply.outcome === 'ok') this.#serveExpired(key, responder)
        else responder.respond(reply.outcome === 'unknown' ? this.#replica.notLeader() : reply)
      }
      this.#replica.commitTime({ respond, isExpired: () => false })
      return
    }
    probe('replication: a transaction holds an expired key')
    this.#replica.intentWaits.wait(holder, responder, () => this.get(key, responder))
  }

  #serveExpired(key: Uint8Array, responder: KeyResponder): void {
    if (this.#waitsForChunks(responder, () => this.serve(key, responder))) return
    const { state } = this.#replica
    if (state.transactions.holderOf(key) !== undefined) {
      this.#expire(key, responder)
      return
    }
    const record = state.read(key)
    responder.onRecord?.(record)
    const body = encodeRead(record, state.time, state.absentSince(key))
    responder.respond(ok(state.applied.index, body))
  }
}
