import { unreachable } from '../../../base/platform/assert.ts'
import { probe } from '../../../base/platform/code-probe.ts'
import type { KeyRecord } from '../../../base/protocol/keys/record.ts'
import { encodeRead } from '../../../base/protocol/reads/read.ts'
import { POSITION } from '../../../base/protocol/reads/watch.ts'
import type { Index } from '../../raft/types.ts'
import { runUnlessDamaged } from '../../state/rows/damage.ts'
import { type ExpiryHolds, heldExpiryOf } from '../partition/expiry-holds.ts'
import type { HeldRequest } from '../partition/held-requests.ts'
import { lossRejection } from '../partition/lost-rows.ts'
import {
  isObstacle,
  type Reader,
  type ReadObstacle,
  type ReadView
} from '../partition/read-view.ts'
import type { LogPort, ReplicaPort } from '../partition/replica-port.ts'
import { ok, type ReplyContent, type Responder } from '../replies.ts'
import type { IntentWaits } from '../two-phase-commit/intent-waits.ts'
import type { ReadIndex } from './read-index.ts'

interface LeaderReplica extends ReplicaPort {
  readonly intentWaits: IntentWaits
  readonly expiryHolds: ExpiryHolds
  readonly log: LogPort & {
    readonly pessimisticLocks: { beforeRead(key: Uint8Array, holder: number): void }
  }
  readonly writes: { commitTime(responder: Responder): void }
  tryRead(): ReadView | undefined
  awaitView(request: HeldRequest): void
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
  /**
   * Called with the record just before the reply, for callers that need fields which that omits.
   */
  onRecord?(record: KeyRecord | undefined): void
}

/** The strong reads of one partition. */
export class LeaderReads {
  readonly #replica: LeaderReplica
  readonly #readIndex: ReadIndex

  constructor(replica: LeaderReplica, readIndex: ReadIndex) {
    this.#replica = replica
    this.#readIndex = readIndex
  }

  get(key: Uint8Array, responder: KeyResponder): void {
    this.confirm(responder, (view) => this.#serve(view, key, responder))
  }

  /**
   * Replies with a position from which to start a watch. Every write acknowledged so far lies
   * before it.
   */
  position(responder: Responder): void {
    this.confirmResolved(responder, ({ applied, position }) =>
      responder.respond(ok(applied, POSITION.encode(position)))
    )
  }

  /** Calls `run` once ReadIndex shows that the state is current, or replies `not_leader`. */
  confirm(responder: Responder, run: Reader): void {
    this.#readIndex.request(this.#replica, {
      run: () => this.resume(responder, run),
      fail: () => responder.respond(this.#replica.notLeader()),
      isExpired: (now) => responder.isExpired(now)
    })
  }

  /**
   * Continues a read that was confirmed earlier. It may see a newer state, which is safe. If it has
   * to wait for a view, it is confirmed again after that.
   */
  resume(responder: Responder, run: Reader): void {
    const view = this.#replica.tryRead()
    if (view !== undefined) run(view)
    else this.#replica.awaitView({ responder, resume: () => this.confirm(responder, run) })
  }

  /** Like `confirm`, but also waits for the parts of the transactions that have committed. */
  confirmResolved(responder: Responder, run: Reader): void {
    const done = (): void => void runUnlessDamaged(() => this.resume(responder, run))
    const retry = (): void => this.confirmResolved(responder, run)
    this.confirm(responder, () => this.#replica.intentWaits.afterCommitted(responder, done, retry))
  }

  /** Reads `key` from the local state without confirming leadership. */
  serve(key: Uint8Array, responder: KeyResponder): void {
    this.resume(responder, (view) => this.#serve(view, key, responder))
  }

  /** Calls `retry` once the obstacle has ended, or rejects the read. */
  waitFor(obstacle: ReadObstacle, responder: Responder, retry: () => void): void {
    const replica = this.#replica
    const redirect = (): void => responder.respond(replica.notLeader())
    if (!replica.isLeader) return redirect()
    switch (obstacle.type) {
      case 'expiry': {
        const resume = (): void => (replica.mayServe ? retry() : redirect())
        return replica.held.hold(obstacle, { responder, resume })
      }
      case 'lost':
        return responder.respond(lossRejection(replica, obstacle))
      case 'intent':
        return replica.intentWaits.wait(obstacle.intent.part.ref, responder, retry)
      default:
        unreachable(obstacle)
    }
  }

  #serve(view: ReadView, key: Uint8Array, responder: KeyResponder): void {
    const { holder } = responder
    if (holder !== undefined) this.#replica.log.pessimisticLocks.beforeRead(key, holder)
    const read = view.get(key, holder)
    const source = { key, applied: view.applied, absentSince: this.#replica.state.lastCreation }
    if (!isObstacle(read)) return this.#respond(read, source, responder)
    const retry = (): void => this.get(key, responder)
    if (read.type !== 'intent') return this.waitFor(read, responder, retry)
    const answer = (record: KeyRecord | undefined): void => this.#respond(record, source, responder)
    this.#replica.intentWaits.read(read, responder, { answer, retry })
  }

  #respond(record: KeyRecord | undefined, source: ReadSource, responder: KeyResponder): void {
    const { state, clock, expiryHolds } = this.#replica
    let now = record?.expiresAt === undefined ? state.time : clock.now()
    if (record?.expiresAt !== undefined && now >= record.expiresAt) {
      const { expiresAt } = record
      const held = heldExpiryOf(expiryHolds.all, source.key, expiresAt, responder.holder)
      if (held === 'show') now = expiresAt - 1
    }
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
      this.#replica.writes.commitTime({ respond, isExpired: () => false })
      return
    }
    probe('replication: a transaction holds an expired key')
    this.#replica.intentWaits.wait(holder, responder, () => this.get(key, responder))
  }

  /** Reads at the time just committed, so that a series of short TTLs cannot delay it for ever. */
  #serveExpired(key: Uint8Array, responder: KeyResponder): void {
    const { state } = this.#replica
    const view = this.#replica.tryRead()
    const read = view?.get(key)
    if (view === undefined || isObstacle(read)) this.serve(key, responder)
    else if (state.transactions.holderOf(key) !== undefined) this.#expire(key, responder)
    else {
      responder.onRecord?.(read)
      responder.respond(ok(view.applied, encodeRead(read, state.time, state.lastCreation)))
    }
  }
}
