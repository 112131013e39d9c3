import { probe } from '../../../base/platform/code-probe.ts'
import { type PageEntry, ViewExpired } from '../../../base/platform/state-store.ts'
import type { TransferProgress } from '../../../base/protocol/health/report.ts'
import type { NodeId, ReplicaId } from '../../../base/protocol/ids.ts'
import { transferMsMax } from '../../../base/protocol/limits.ts'
import {
  encodeSnapshotChunk,
  encodeStatePage,
  type SnapshotReply
} from '../../../base/protocol/links/node-messages.ts'
import { ABSENT_MS, RETRY_MS } from '../../../base/protocol/timing.ts'
import type { Term } from '../../raft/types.ts'
import { StateDamaged } from '../../state/rows/damage.ts'
import type { GroupView } from '../../storage/cache/group-view.ts'
import type { LogReplica } from '../log/log-replica.ts'
import type { LinkTimes } from '../time/link-times.ts'
import { encodeManifest, type Manifest, SnapshotCheck } from './manifest.ts'
import type { TransferPace } from './transfer-pace.ts'

/**
 * A transfer resumes if its link returns within this time. Otherwise a large snapshot would never
 * complete over an unstable link. While the log is too large, ABSENT_MS applies instead.
 */
export const DISCONNECTED_MS_MAX = 60_000
/** Over a longer round trip, the window grows in proportion, up to WINDOW_FACTOR_MAX. */
const WINDOW_ROUND_TRIP_MS = 100
const WINDOW_FACTOR_MAX = 4
/**
 * The window also holds what was acknowledged in the last two ticks, up to this factor. So it grows
 * while replies are quick, and a thin link queues little ahead of Raft's messages.
 */
const FAST_WINDOW_FACTOR_MAX = 16

/** These limits apply only to the sender, so nodes may use different values. */
export interface SnapshotLimits {
  /** The unacknowledged bytes with which a transfer begins, on a short link. */
  readonly snapshotWindowBytes: number
  /** A chunk is closed once it reaches this size. */
  readonly snapshotChunkBytes: number
  /** Entries read from the store at once. */
  readonly snapshotPageEntries: number
}

interface SenderDeps {
  /** Returns false if the chunk was not sent; it is then resent after a timeout. */
  readonly send: (node: NodeId, parts: readonly Uint8Array[]) => boolean
  readonly isLinked: (node: NodeId) => boolean
  readonly links: Pick<LinkTimes, 'roundTripMs'>
  /** Whether the sending replica is still open. */
  readonly isOpen: () => boolean
  readonly isLogFull: () => boolean
  /** Whether the follower needs a later snapshot, which is smaller. */
  readonly isOutdated: () => boolean
  readonly pace: Pick<TransferPace, 'limiter' | 'costOf'>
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
  /** The leader that began or ordered the transfer, and its term. */
  readonly from: ReplicaId
  readonly term: Term
  readonly transfer: number
  readonly manifest: Manifest
  readonly view: Pick<GroupView, 'next' | 'release'>
}

type Position = Pick<TransferProgress, 'partitions' | 'bytes'>

interface Chunk {
  readonly sequence: number
  readonly last: boolean
  readonly page: Uint8Array
  readonly end: Position
}

/**
 * Streams one log's flushed state to one follower, using a sliding window. That state is committed,
 * so it stays valid under any later leader.
 */
export class SnapshotSender {
  readonly options: SenderOptions
  readonly #sent = { partitions: 0, bytes: 0 }
  #acknowledged: Position = { ...this.#sent }
  readonly #deps: SenderDeps
  readonly #metadata: Uint8Array
  readonly #check: SnapshotCheck
  #unacknowledged: Chunk[] = []
  #unacknowledgedBytes = 0
  #sequence = 0
  /** The first chunk that is still to be sent again. */
  #resendFrom = Number.POSITIVE_INFINITY
  /** Entries read from the store but not sent yet. */
  #waiting: PageEntry[] = []
  #waitingBytes = 0
  #isQueued = false
  #readAll = false
  #reading = false
  #lastSent = false
  /** The start of the reply timeout: the last reply, or the first send after an idle period. */
  #lastReplyAt: number
  #sentAt: number
  #disconnectedAt: number | undefined
  #ended = false
  #acknowledgedBytes = 0
  /** `#acknowledgedBytes` at the last three ticks, latest first. */
  #atTicks: readonly [number, number, number] = [0, 0, 0]

  constructor(options: SenderOptions, deps: SenderDeps) {
    this.options = options
    this.#deps = deps
    this.#metadata = encodeManifest(options.manifest)
    this.#check = new SnapshotCheck(options.replica.group, options.manifest)
    this.#lastReplyAt = deps.now()
    this.#sentAt = this.#lastReplyAt
    this.#fill()
  }

  get progress(): TransferProgress {
    const { index } = this.options.manifest
    return { index, acknowledgedBytes: this.#acknowledgedBytes, ...this.#acknowledged }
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
      const { page, end } = this.#unacknowledged.shift() as Chunk
      this.#unacknowledgedBytes -= page.length
      this.#acknowledgedBytes += page.length
      this.#acknowledged = end
    }
    this.#resendWindow()
    this.#fill()
  }

  tick(): void {
    if (this.#ended) return
    const { status } = this.options.replica.raft
    const now = this.#deps.now()
    this.#atTicks = [this.#acknowledgedBytes, this.#atTicks[0], this.#atTicks[1]]
    if (!this.#maySend) {
      probe('replication: a replica may no longer send its snapshot')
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

  get #maySend(): boolean {
    return this.options.replica.damage === undefined && this.#deps.isOpen()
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
    this.#resendFrom = 0
    this.#resendWindow()
  }

  /** The window has shrunk since the chunks were first sent, so some may wait for replies. */
  #resendWindow(): void {
    let bytes = 0
    for (const chunk of this.#unacknowledged) {
      if (bytes >= this.#windowBytes) return
      bytes += chunk.page.length
      if (chunk.sequence < this.#resendFrom) continue
      this.#resendFrom = chunk.sequence + 1
      this.#deps.pace.limiter.spend(chunk.page.length)
      this.#send(chunk)
    }
    this.#resendFrom = Number.POSITIVE_INFINITY
  }

  get #isStopped(): boolean {
    return this.#ended || this.#deps.isStopped() || this.options.replica.damage !== undefined
  }

  get #windowBytes(): number {
    const { snapshotWindowBytes: least } = this.#deps.limits
    const long = Math.min(WINDOW_FACTOR_MAX, this.#roundTripMs / WINDOW_ROUND_TRIP_MS)
    const fast = Math.min(FAST_WINDOW_FACTOR_MAX, (this.#atTicks[0] - this.#atTicks[2]) / least)
    return least * Math.max(1, long, fast)
  }

  /** Reads a full chunk from the store and queues it at the rate limiter. */
  #fill(): void {
    const { snapshotChunkBytes } = this.#deps.limits
    const isFull = this.#unacknowledgedBytes >= this.#windowBytes
    if (this.#isStopped || this.#lastSent || this.#isQueued || isFull) return
    if (this.#waitingBytes < snapshotChunkBytes && !this.#readAll) {
      this.#read()
      return
    }
    this.#isQueued = true
    this.#deps.pace.limiter.enqueue(() => {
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
      const entry = this.#waiting[count++] as PageEntry
      const endsPartition = entry[0].length === 0
      bytes += entryBytes(entry)
      this.#sent.partitions += Number(endsPartition)
      this.#sent.bytes = endsPartition ? 0 : this.#sent.bytes + entryBytes(entry)
    }
    const page = encodeStatePage(this.#waiting.splice(0, count))
    this.#waitingBytes -= bytes
    const last = this.#readAll && this.#waiting.length === 0
    const chunk = { sequence: this.#sequence++, last, page, end: { ...this.#sent } }
    this.#lastSent = last
    this.#sentAt = this.#deps.now()
    if (this.#unacknowledged.length === 0) this.#lastReplyAt = this.#sentAt
    this.#unacknowledged.push(chunk)
    this.#unacknowledgedBytes += page.length
    this.#send(chunk)
    return this.#deps.pace.costOf(page.length, count)
  }

  #send({ sequence, last, page }: Chunk): void {
    const { replica, from, to, term, node, transfer } = this.options
    const { group } = replica
    const chunk = { group, from, to, term, transfer, sequence, last, metadata: this.#metadata }
    this.#deps.send(node, encodeSnapshotChunk(chunk, page))
  }

  #read(): void {
    if (this.#reading) return
    this.#reading = true
    this.options.view.next(this.#deps.limits.snapshotPageEntries, (fault, entries) => {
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
      this.#readAll = entries.length === 0
      this.#fill()
    })
  }

  /**
   * Verifies the rows as the follower will, so that this replica is replaced instead of repeatedly
   * sending a snapshot that the follower refuses.
   */
  #findDamage(entries: readonly PageEntry[]): StateDamaged | undefined {
    const problem = this.#check.add(entries, entries.length === 0)
    return problem && new StateDamaged(this.options.replica.group, problem.message)
  }

  #end(ok: boolean): void {
    this.#ended = true
    this.options.view.release()
    this.#deps.onEnd(this, ok)
  }
}

const entryBytes = ([key, value]: PageEntry): number => key.length + value.length
