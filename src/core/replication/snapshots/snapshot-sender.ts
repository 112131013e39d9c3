import type { Clock, Timers } from '../../../base/platform/clock.ts'
import { probe } from '../../../base/platform/code-probe.ts'
import { ViewExpired } from '../../../base/platform/state-store.ts'
import type { NodeId, ReplicaId } from '../../../base/protocol/ids.ts'
import { transferMsMax } from '../../../base/protocol/limits.ts'
import {
  encodeSnapshotChunk,
  encodeStatePage,
  type SnapshotReply,
  type StateEntry
} from '../../../base/protocol/node-messages.ts'
import { ABSENT_MS, RETRY_MS, TICK_MS } from '../../../base/protocol/timing.ts'
import type { Term } from '../../raft/types.ts'
import { StateDamaged } from '../../state/damage.ts'
import type { GroupView } from '../../storage/cache/group-view.ts'
import type { LogReplica } from '../log/log-replica.ts'
import type { LinkTimes } from '../time/link-times.ts'
import type { Manifest } from './manifest.ts'
import { encodeManifest, SnapshotCheck } from './manifest.ts'

const NOTHING = new Uint8Array(0)
/**
 * A transfer resumes if its link returns within this time. Otherwise a large snapshot would never
 * complete over an unstable link. While the log is too large, ABSENT_MS applies instead.
 */
export const DISCONNECTED_MS_MAX = 60_000
/** Over a longer round trip, the window grows in proportion, up to WINDOW_FACTOR_MAX. */
const WINDOW_ROUND_TRIP_MS = 100
const WINDOW_FACTOR_MAX = 4
/** An idle rate limiter saves up at most this many milliseconds' worth of bytes. */
const BURST_MS = 50
/**
 * For the rate limit, each row counts as at least this many bytes, because small rows cost more CPU
 * than their size suggests. At low rates it counts as less, to allow ROWS_PER_SECOND_MIN.
 */
const BYTES_PER_ROW = 2_048
const ROWS_PER_SECOND_MIN = 16_384

/** These limits apply only to the sender, so nodes may use different values. */
export interface SnapshotLimits {
  /** The maximum number of unacknowledged bytes per transfer, on a short link. */
  readonly snapshotWindowBytes: number
  /** A chunk is closed once it reaches this size. */
  readonly snapshotChunkBytes: number
  /** Entries read from the store at once. */
  readonly snapshotPageEntries: number
}

/** How far a transfer is: the partitions that it has sent, and the bytes of the next one. */
export interface TransferProgress {
  partitions: number
  bytes: number
}

interface SenderDeps {
  /** Returns false if the chunk was not sent; it is then resent after a timeout. */
  readonly send: (node: NodeId, parts: readonly Uint8Array[]) => boolean
  readonly isLinked: (node: NodeId) => boolean
  readonly links: Pick<LinkTimes, 'roundTripMs'>
  readonly isLogFull: () => boolean
  /** Whether the follower needs a later snapshot, which is smaller. */
  readonly isOutdated: () => boolean
  readonly limiter: RateLimiter
  readonly now: () => number
  readonly limits: SnapshotLimits
  readonly isStopped: () => boolean
  /** Called if the state is damaged or cannot be read. */
  readonly onFault: (fault: Error) => void
  /** Called once. `ok` is true if the follower has the whole snapshot. */
  readonly onEnd: (sender: SnapshotSender, ok: boolean) => void
}

interface SenderOptions {
  readonly replica: LogReplica
  readonly to: ReplicaId
  readonly node: NodeId
  readonly transfer: number
  readonly manifest: Manifest
  readonly view: GroupView
}

interface Chunk {
  readonly sequence: number
  readonly last: boolean
  readonly page: Uint8Array
}

interface RateLimiterOptions {
  readonly clock: Clock
  readonly timers: Timers
  readonly bytesPerSecond: () => number
}

/** Streams one log's flushed state to one follower, using a sliding window. */
export class SnapshotSender {
  readonly options: SenderOptions
  readonly progress: TransferProgress = { partitions: 0, bytes: 0 }
  readonly #deps: SenderDeps
  readonly #term: Term
  readonly #metadata: Uint8Array
  readonly #check: SnapshotCheck
  #unacknowledged: Chunk[] = []
  #unacknowledgedBytes = 0
  #sequence = 0
  /** Entries read from the store but not sent yet. */
  #waiting: StateEntry[] = []
  #waitingBytes = 0
  #isQueued = false
  #lastKey: Uint8Array | undefined
  #readAll = false
  #reading = false
  #lastSent = false
  /** The start of the reply timeout: the last reply, or the first send after an idle period. */
  #lastReplyAt: number
  #sentAt: number
  #disconnectedAt: number | undefined
  #ended = false
  acknowledgedBytes = 0

  constructor(options: SenderOptions, deps: SenderDeps) {
    this.options = options
    this.#deps = deps
    this.#term = options.replica.raft.status.term
    this.#metadata = encodeManifest(options.manifest)
    this.#check = new SnapshotCheck(options.replica.group, options.manifest)
    this.#lastReplyAt = deps.now()
    this.#sentAt = this.#lastReplyAt
    this.#fill()
  }

  /** Whether the follower is connected but does not reply. */
  get isStuck(): boolean {
    if (this.#unacknowledged.length === 0 || this.#disconnectedAt !== undefined) return false
    return this.#deps.now() - this.#lastReplyAt > RETRY_MS + this.#replyMs
  }

  get #roundTripMs(): number {
    return this.#deps.links.roundTripMs(this.options.node) ?? 0
  }

  /** How long the oldest chunk and its reply may be on their way. A chunk can exceed a megabyte. */
  get #replyMs(): number {
    return this.#roundTripMs + transferMsMax(this.#unacknowledged[0]?.page.length ?? 0)
  }

  onReply({ next, outcome }: SnapshotReply): void {
    if (this.#ended) return
    this.#lastReplyAt = this.#deps.now()
    if (outcome !== 'more') {
      if (outcome === 'refused') probe('replication: a follower refuses a snapshot')
      this.#end(outcome === 'done')
      return
    }
    while (this.#unacknowledged.length > 0 && (this.#unacknowledged[0]?.sequence ?? 0) < next) {
      const { length } = this.#unacknowledged.shift()?.page ?? NOTHING
      this.#unacknowledgedBytes -= length
      this.acknowledgedBytes += length
    }
    this.#fill()
  }

  tick(): void {
    if (this.#ended) return
    const { status } = this.options.replica.raft
    const now = this.#deps.now()
    if (status.role !== 'leader' || status.term !== this.#term) {
      probe('replication: a leader steps down while it sends a snapshot')
      this.#end(false)
    } else if (this.options.manifest.index + 1 < status.firstIndex) {
      // The entries after the snapshot are gone, so the follower would need a second snapshot.
      probe('replication: the log is truncated past a snapshot in transfer')
      this.#end(false)
    } else if (this.#deps.isOutdated() && !this.#lastSent) {
      probe('replication: a snapshot starts again with a shorter history')
      this.#end(false)
    } else if (!this.#deps.isLinked(this.options.node)) {
      this.#disconnectedAt ??= now
      const waitMs = this.#deps.isLogFull() ? ABSENT_MS : DISCONNECTED_MS_MAX
      if (now - this.#disconnectedAt > waitMs) this.#end(false)
    } else if (this.#disconnectedAt !== undefined) this.#resume(now)
    else if (this.#unacknowledged.length > 0) this.#checkTimeout(now)
  }

  #resume(now: number): void {
    this.#disconnectedAt = undefined
    this.#lastReplyAt = now
    probe('replication: a snapshot transfer resumes on a new link')
    this.#resend(now)
  }

  #checkTimeout(now: number): void {
    if (now - this.#lastReplyAt > ABSENT_MS + this.#replyMs) {
      probe('replication: a snapshot transfer times out')
      this.#end(false)
    } else if (now - Math.max(this.#lastReplyAt, this.#sentAt) > RETRY_MS + this.#replyMs) {
      probe('replication: snapshot chunks are resent')
      this.#resend(now)
    }
  }

  #resend(now: number): void {
    this.#sentAt = now
    for (const chunk of this.#unacknowledged) {
      this.#deps.limiter.spend(chunk.page.length)
      this.#send(chunk)
    }
  }

  get #isStopped(): boolean {
    return this.#ended || this.#deps.isStopped() || this.options.replica.damage !== undefined
  }

  /** Reads a full chunk from the store and queues it at the rate limiter. */
  #fill(): void {
    const { snapshotWindowBytes, snapshotChunkBytes } = this.#deps.limits
    const factor = Math.min(WINDOW_FACTOR_MAX, this.#roundTripMs / WINDOW_ROUND_TRIP_MS)
    const isFull = this.#unacknowledgedBytes >= snapshotWindowBytes * Math.max(1, factor)
    if (this.#isStopped || this.#lastSent || this.#isQueued || isFull) return
    if (this.#waitingBytes < snapshotChunkBytes && !this.#readAll) {
      this.#read()
      return
    }
    this.#isQueued = true
    this.#deps.limiter.enqueue(() => {
      this.#isQueued = false
      if (this.#isStopped) return 0
      const cost = this.#sendNext()
      this.#fill()
      return cost
    })
  }

  #sendNext(): number {
    const { snapshotChunkBytes } = this.#deps.limits
    let count = 0
    let bytes = 0
    while (count < this.#waiting.length && bytes < snapshotChunkBytes) {
      const entry = this.#waiting[count++] as StateEntry
      const endsPartition = entry[0].length === 0
      bytes += entryBytes(entry)
      this.progress.partitions += Number(endsPartition)
      this.progress.bytes = endsPartition ? 0 : this.progress.bytes + entryBytes(entry)
    }
    const page = encodeStatePage(this.#waiting.splice(0, count))
    this.#waitingBytes -= bytes
    const last = this.#readAll && this.#waiting.length === 0
    const chunk = { sequence: this.#sequence++, last, page }
    this.#lastSent = last
    this.#sentAt = this.#deps.now()
    if (this.#unacknowledged.length === 0) this.#lastReplyAt = this.#sentAt
    this.#unacknowledged.push(chunk)
    this.#unacknowledgedBytes += page.length
    this.#send(chunk)
    return this.#deps.limiter.costOf(page.length, count)
  }

  #send({ sequence, last, page }: Chunk): void {
    const { replica, to, node, transfer } = this.options
    const { group, id: from } = replica
    const term = this.#term
    const chunk = { group, from, to, term, transfer, sequence, last, metadata: this.#metadata }
    this.#deps.send(node, encodeSnapshotChunk(chunk, page))
  }

  #read(): void {
    if (this.#reading) return
    this.#reading = true
    this.options.view.page(
      this.#lastKey,
      this.#deps.limits.snapshotPageEntries,
      (fault, entries) => {
        this.#reading = false
        if (this.#ended) return
        const problem = fault ?? this.#findDamage(entries)
        if (problem !== undefined) {
          if (!(problem instanceof ViewExpired)) this.#deps.onFault(problem)
          if (!this.#deps.isStopped()) this.#end(false)
          return
        }
        for (const entry of entries) {
          this.#waiting.push(entry)
          this.#waitingBytes += entryBytes(entry)
        }
        this.#lastKey = entries.at(-1)?.[0]
        this.#readAll = entries.length === 0
        this.#fill()
      }
    )
  }

  /**
   * Verifies the rows as the follower will, so that this replica is replaced instead of repeatedly
   * sending a snapshot that the follower refuses.
   */
  #findDamage(entries: readonly StateEntry[]): StateDamaged | undefined {
    const problem = this.#check.add(entries, entries.length === 0)
    return problem && new StateDamaged(this.options.replica.group, problem.message)
  }

  #end(ok: boolean): void {
    this.#ended = true
    this.options.view.release()
    this.#deps.onEnd(this, ok)
  }
}

const entryBytes = ([key, value]: StateEntry): number => key.length + value.length

/** A token bucket shared by all transfers of a node, so that the rate holds for their sum. */
export class RateLimiter {
  readonly #options: RateLimiterOptions
  readonly #waiting: (() => number)[] = []
  /** The bytes that may be sent now. Negative after a chunk that exceeded the balance. */
  #balance = 0
  #refilledAt = Number.NEGATIVE_INFINITY
  #isRunning = false

  constructor(options: RateLimiterOptions) {
    this.#options = options
  }

  /**
   * Calls `send` when the rate allows, possibly at once. `send` must return the cost of the chunk
   * that it sent; see `costOf`.
   */
  enqueue(send: () => number): void {
    this.#waiting.push(send)
    if (!this.#isRunning) this.#run()
  }

  /**
   * The cost of a chunk against the rate limit, in bytes. A chunk of many small rows costs more
   * than its size.
   */
  costOf(bytes: number, rows: number): number {
    const perRow = Math.min(BYTES_PER_ROW, this.#options.bytesPerSecond() / ROWS_PER_SECOND_MIN)
    return Math.max(bytes, rows * perRow)
  }

  /** Counts bytes that bypassed the queue. */
  spend(bytes: number): void {
    this.#balance -= bytes
  }

  #run(): void {
    this.#isRunning = true
    while (this.#waiting.length > 0) {
      const waitMs = this.#waitMs()
      if (waitMs > 0) {
        // The wait is bounded, so that a new rate limit takes effect quickly.
        this.#options.timers.after(Math.min(waitMs, TICK_MS), () => this.#run())
        return
      }
      this.#balance -= this.#waiting.shift()?.() ?? 0
    }
    this.#isRunning = false
  }

  #waitMs(): number {
    const { clock, bytesPerSecond } = this.#options
    const now = clock.monotonic()
    const perMs = bytesPerSecond() / 1_000
    const refilled = this.#balance + (now - this.#refilledAt) * perMs
    this.#balance = Math.min(refilled, BURST_MS * perMs)
    this.#refilledAt = now
    return this.#balance >= 0 ? 0 : Math.ceil(-this.#balance / perMs)
  }
}
