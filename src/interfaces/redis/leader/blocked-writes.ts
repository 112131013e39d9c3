import type { Cancel, TimeDeps } from '../../../base/platform/clock.ts'
import { probe } from '../../../base/platform/code-probe.ts'
import { toBytes } from '../../../client/redis/byte-string.ts'
import { ORIGIN_DIGITS, POLL_MS } from '../../../client/redis/messages.ts'
import type { ByteString } from '../../../client/redis/reply.ts'
import type { Replica } from '../../../core/replication/replica.ts'
import { ok } from '../../../core/replication/replies.ts'
import { WaitLists } from './wait-lists.ts'
import type { Queued } from './write-request.ts'

/** A node that has not answered by then delays the partition's writes no longer. */
const CONFIRM_MS_MAX = 100

interface Confirmation {
  /** For each origin that has yet to answer, the request whose poll has been ended. */
  readonly asked: Map<string, Queued>
  readonly stopTimer: Cancel
  readonly done: () => void
}

const originOf = ({ id }: Queued): string => id.session.slice(0, ORIGIN_DIGITS)
const awaitedType = ({ program }: Queued) => program.runs[0]?.[0]?.resumes?.type

/**
 * The blocked writes of one partition. An element that is popped for a frozen node is lost, so the
 * call of another node is served only if that node has answered since the push arrived. To ask it,
 * the leader ends one of its polls, which a working node renews at once.
 */
export class BlockedWrites {
  readonly #replica: Replica
  readonly #deps: TimeDeps
  readonly #lists = new WaitLists<Queued>()
  readonly #byName = new Map<string, Queued>()
  /** The keys that have changed since their blocked calls were last tried. */
  readonly #readyKeys = new Set<ByteString>()
  /** Ready keys that must wait for the next confirmation. */
  readonly #deferredKeys = new Set<ByteString>()
  /** The origins that have answered the latest confirmation. */
  readonly #confirmed = new Set<string>()
  #confirmation: Confirmation | undefined
  #remoteCount = 0

  constructor(replica: Replica, deps: TimeDeps) {
    this.#replica = replica
    this.#deps = deps
  }

  get size(): number {
    return this.#lists.size
  }

  get hasReadyKeys(): boolean {
    return this.#readyKeys.size + this.#deferredKeys.size > 0
  }

  add(request: Queued, storedKeys: readonly ByteString[]): void {
    this.#lists.add(request, storedKeys)
    this.#byName.set(request.name, request)
    if (!request.isLocal) this.#remoteCount++
  }

  /** Returns whether a call waits for the key. */
  markReady(storedKey: ByteString): boolean {
    if (this.#lists.of(storedKey).length === 0) return false
    if (!this.#readyKeys.has(storedKey) && !this.#deferredKeys.has(storedKey))
      (this.#confirmation ? this.#deferredKeys : this.#readyKeys).add(storedKey)
    return true
  }

  /**
   * Call before each batch, with the keys that its writes name. Returns false if no node must be
   * asked. Otherwise calls `done` later, and the batch may have only requests that have arrived by
   * now.
   */
  confirm(namedKeys: () => Iterable<ByteString>, done: () => void): boolean {
    if (this.#confirmed.size > 0) this.#confirmed.clear()
    for (const storedKey of this.#deferredKeys) this.#readyKeys.add(storedKey)
    if (this.#deferredKeys.size > 0) this.#deferredKeys.clear()
    if (this.#remoteCount === 0) return false
    for (const storedKey of this.#readyKeys)
      if (this.#isEmpty(storedKey)) this.#readyKeys.delete(storedKey)
    const now = this.#deps.clock.monotonic()
    const asked = this.#oneOfEachOrigin(new Set([...this.#readyKeys, ...namedKeys()]), now)
    if (asked.size === 0) return false
    const stopTimer = this.#deps.timers.after(CONFIRM_MS_MAX, () => this.#endConfirmation())
    this.#confirmation = { asked, stopTimer, done }
    for (const request of [...asked.values()]) {
      request.receivedAt = now
      request.responder.respond(ok(0))
    }
    return true
  }

  /** Is offered each new request. Returns true if it renews a poll, and so need not run. */
  renews(request: Queued): boolean {
    const asked = this.#confirmation?.asked
    const earlier = asked?.get(originOf(request))
    if (asked === undefined || earlier?.name !== request.name) return false
    const isRenewal = request.program.runs.length > 0 && this.#byName.get(request.name) === earlier
    if (isRenewal) earlier.responder = request.responder
    asked.delete(originOf(request))
    this.#confirmed.add(originOf(request))
    if (asked.size === 0) this.#endConfirmation()
    return isRenewal
  }

  /**
   * Retries the calls of the ready keys until the batch is full. The rest are retried at their next
   * poll or at the key's next change, which may come from this batch. `serve` returns false if the
   * call still blocks.
   */
  serveReady(batch: { readonly isFull: boolean }, serve: (request: Queued) => boolean): void {
    for (const storedKey of this.#readyKeys) {
      if (batch.isFull) return
      // If a retried call blocks again, so would the others that wait for the same type of value,
      // so skip them. Streams are exempt, because their readers wait for different entries.
      const emptyTypes = new Set<string | undefined>()
      for (const request of [...this.#lists.of(storedKey)]) {
        const type = awaitedType(request)
        if (batch.isFull) break
        if (emptyTypes.has(type)) continue
        if (!request.isLocal && !this.#confirmed.has(originOf(request))) {
          this.#deferredKeys.add(storedKey)
          break
        }
        if (serve(request)) this.#remove(request)
        else if (type !== 'stream') emptyTypes.add(type)
      }
      this.#readyKeys.delete(storedKey)
    }
  }

  endEarlierCopy({ name }: Queued): void {
    const earlierCopy = this.#byName.get(name)
    if (earlierCopy !== undefined) this.#endPoll(earlierCopy)
  }

  endAll(): void {
    this.#readyKeys.clear()
    this.#deferredKeys.clear()
    for (const request of this.#lists.all()) this.#endPoll(request)
  }

  tick(now: number): void {
    for (const request of this.#lists.all()) {
      if (now - request.receivedAt >= POLL_MS || !this.#replica.mayServe) this.#endPoll(request)
    }
  }

  /** Whether no call can be served from the key. A reader of a deleted stream gets an error. */
  #isEmpty(storedKey: ByteString): boolean {
    const view = this.#replica.tryPeek()
    if (view === undefined || view.peekHead(toBytes(storedKey)) !== undefined) return false
    return this.#lists.of(storedKey).every((request) => awaitedType(request) !== 'stream')
  }

  #oneOfEachOrigin(storedKeys: Iterable<ByteString>, now: number): Map<string, Queued> {
    const chosen = new Map<string, Queued>()
    for (const storedKey of storedKeys) {
      for (const request of [...this.#lists.of(storedKey)]) {
        if (request.isLocal || chosen.has(originOf(request))) continue
        if (request.responder.isExpired(now)) this.#remove(request)
        else chosen.set(originOf(request), request)
      }
    }
    return chosen
  }

  /** Ends all polls of the nodes that have not answered. A slow one gets its turn as it renews. */
  #endConfirmation(): void {
    const { asked, stopTimer, done } = this.#confirmation as Confirmation
    this.#confirmation = undefined
    stopTimer()
    if (asked.size > 0) {
      probe('redis: a node with blocked calls does not answer')
      for (const request of this.#lists.all())
        if (asked.has(originOf(request))) this.#endPoll(request)
    }
    done()
  }

  #remove(request: Queued): void {
    if (this.#byName.get(request.name) !== request) return
    this.#lists.remove(request)
    this.#byName.delete(request.name)
    if (!request.isLocal) this.#remoteCount--
  }

  #endPoll(request: Queued): void {
    this.#remove(request)
    request.responder.respond(this.#replica.mayServe ? ok(0) : this.#replica.notLeader())
  }
}
