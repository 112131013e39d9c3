import type { Clock } from '../../../base/platform/clock.ts'
import { probe } from '../../../base/platform/code-probe.ts'
import type { LogId, NodeId } from '../../../base/protocol/ids.ts'
import { SETTLE_MS } from '../../../base/protocol/timing.ts'
import { holdsForMajority } from '../../raft/quorum.ts'
import type { Index } from '../../raft/types.ts'
import type { NodeLog } from '../../storage/log/log.ts'
import type { LogReplica } from '../log/log-replica.ts'
import type { NodeReplicas } from '../node-replicas.ts'

export interface TruncationOptions {
  readonly fatal: (fault: Error) => void
  /** A disconnected follower does not hold back truncation. */
  readonly isLinked: (node: NodeId) => boolean
  readonly hasIntactCopy: (node: NodeId, log: LogId) => boolean
  readonly logEntriesKept: number
  readonly logBytesMax: number
  readonly logAgeMsMax: number
  readonly segmentBytes: number
  readonly clock: Clock
  /** The size of the state of all groups on disk. */
  readonly stateBytes: () => number
}

/** The share of the disk's room by which a snapshot transfer may raise the log's size limit. */
const PINNED_ROOM_SHARE = 1 / 2
/** What transfers may keep on a low disk, where deletes and renewals must not end all of them. */
const PINNED_SEGMENTS_LOW = 3
/**
 * The fraction of the log's size limit up to which recent entries are kept for lagging followers.
 */
const RETAINED_RATIO = 0.5
/**
 * Entries older than `logAgeMsMax` are kept up to this fraction of the state's size. The larger the
 * state, the more a snapshot costs, and the longer an outage the log should cover.
 */
const STATE_RATIO = 1 / 8
/** A segment is ended early if this fraction of a full one could then be deleted. */
const EARLY_ROTATION_RATIO = 0.25
/**
 * While the log is too large, each tick copies live entries out of the oldest segments: twice as
 * many bytes as were appended since the last tick, so that the log shrinks under load. The amount
 * is clamped to these bounds; the maximum protects the event loop.
 */
const MOVED_BYTES_MIN = 256 * 1024
const MOVED_BYTES_MAX = 2 * 1024 * 1024
/**
 * The bytes of log entries to move per tick when the disk is full. The limit is low because moving
 * uses space before it frees any.
 */
const MOVED_BYTES_FULL = 64 * 1024

/**
 * Keeps the log within `logBytesMax` by dropping flushed entries. All groups share the segments, so
 * one group without a majority could pin them all with entries that it cannot apply. Such entries
 * are moved to the end of the log, a few at a time.
 */
export class LogTruncator {
  movedBytes = 0
  readonly #nodeReplicas: NodeReplicas
  readonly #durableIndex: (log: LogReplica) => Index
  readonly #options: TruncationOptions
  /** The snapshot indexes of transfers, by the id of their pin. */
  readonly #pins = new Map<number, { readonly group: LogId; readonly index: Index }>()
  /** `log.bytesWritten` over time, oldest first. Only the first can be older than `logAgeMsMax`. */
  readonly #history: { readonly at: number; readonly bytes: number }[] = []
  /**
   * The bytes written within `logAgeMsMax`. Unknown, and so Infinity, until that time has passed.
   */
  #recentBytes = Number.POSITIVE_INFINITY
  readonly #startedAt: number
  #isOverLimit = false
  #bytesAtLastTick = 0
  #unsyncedMoves = 0
  /** The segments below this number are to be deleted as soon as possible. */
  #firstWantedSegment = 0

  constructor(
    nodeReplicas: NodeReplicas,
    durableIndex: (log: LogReplica) => Index,
    options: TruncationOptions
  ) {
    this.#nodeReplicas = nodeReplicas
    this.#durableIndex = durableIndex
    this.#options = options
    this.#startedAt = options.clock.monotonic()
  }

  /** A receiver that is absent gets no more room than this. */
  get isOverUsualLimit(): boolean {
    return this.#nodeReplicas.log.bytes >= this.#usualBytesMax
  }

  /** Keeps the entries after `index`, which the follower will need once it has the snapshot. */
  pin(transfer: number, group: LogId, index: Index): void {
    this.#pins.set(transfer, { group, index })
  }

  unpin(transfer: number): void {
    this.#pins.delete(transfer)
  }

  /** Has all present segments deleted, once their entries are flushed and sent. */
  dropSegments(): void {
    this.#firstWantedSegment = this.#nodeReplicas.log.segmentRange()[1] + 1
  }

  /** Drops all flushed entries of the log, so that a follower that lacks any gets a snapshot. */
  dropFlushed(replica: LogReplica): void {
    this.#compactTo(replica, this.#durableIndex(replica))
  }

  /** Call after each flush. */
  truncate(): void {
    const { log } = this.#nodeReplicas
    this.#isOverLimit = log.bytes >= this.#bytesMax
    if (this.#isOverLimit) probe('replication: the log exceeds its size limit')
    this.#measureRecentBytes()
    let hasWritten = this.#rotateEarly()
    const old = log.oldEntries(this.#retainedBytes)
    for (const replica of this.#nodeReplicas.logs()) {
      if (this.#compact(replica, old.get(replica.group) ?? 0)) hasWritten = true
    }
    if (this.#nodeReplicas.diskSpace.level === 'ok' && log.checkpoint()) hasWritten = true
    // Sync the log now. Segments are deleted only after a sync, and an idle node might never sync
    // otherwise.
    if (hasWritten) this.#commit(log)
  }

  /**
   * If the log is too large, copies some entries that are still needed out of the oldest segments,
   * so that those segments can be deleted. Call a few times a second.
   */
  tick(): void {
    const { log, diskSpace } = this.#nodeReplicas
    for (const replica of this.#nodeReplicas.logs()) replica.isFull = this.#isFull(replica)
    const incomingBytes = log.bytesWritten - this.#bytesAtLastTick
    this.#bytesAtLastTick = log.bytesWritten
    if (!this.#isOverLimit || log.bytes < this.#bytesMax) return
    // Until its sync, a move has freed nothing, and the disk may not even show what it takes.
    if (this.#unsyncedMoves > 0 && diskSpace.level !== 'ok') return
    const isFull = diskSpace.level === 'full'
    const budget = isFull
      ? MOVED_BYTES_FULL
      : Math.min(MOVED_BYTES_MAX, Math.max(MOVED_BYTES_MIN, 2 * incomingBytes))
    const moved = log.moveOldest(this.#retainedBytes, budget, diskSpace.spareBytes / 2)
    if (moved === 0) return
    probe('replication: entries are moved out of an old segment')
    this.movedBytes += moved
    // Exclude the moved bytes from the next tick's `incomingBytes`.
    this.#bytesAtLastTick += moved
    this.#unsyncedMoves++
    this.#commit(log, () => this.#unsyncedMoves--)
  }

  /**
   * The log's size limit. It is 0 when disk space is low, so that no entries are kept for lagging
   * followers.
   */
  get #usualBytesMax(): number {
    return this.#nodeReplicas.diskSpace.level === 'ok' ? this.#options.logBytesMax : 0
  }

  /**
   * A snapshot transfer raises the limit by the size of the state, as far as the disk has room. Up
   * to there, the entries cost less than a second snapshot.
   */
  get #bytesMax(): number {
    const { diskSpace, log } = this.#nodeReplicas
    const usual = this.#usualBytesMax
    if (this.#pins.size === 0 || usual === 0 || log.bytes < usual) return usual
    const roomBytes = Math.max(0, diskSpace.measure() - diskSpace.lowBytes)
    return usual + Math.min(this.#options.stateBytes(), PINNED_ROOM_SHARE * roomBytes)
  }

  get #retainedBytes(): number {
    const { stateBytes, segmentBytes } = this.#options
    if (this.#nodeReplicas.log.segmentRange()[0] < this.#firstWantedSegment) return 0
    // The log keeps whole segments, and so up to one more than it is asked for.
    const wanted = Math.max(this.#recentBytes, stateBytes() * STATE_RATIO - segmentBytes)
    return Math.min(this.#usualBytesMax * RETAINED_RATIO, wanted)
  }

  #measureRecentBytes(): void {
    const { clock, logAgeMsMax } = this.#options
    const history = this.#history
    const now = { at: clock.monotonic(), bytes: this.#nodeReplicas.log.bytesWritten }
    const isOld = (index: number): boolean => now.at - (history[index] ?? now).at >= logAgeMsMax
    history.push(now)
    while (isOld(1)) history.shift()
    if (isOld(0)) this.#recentBytes = now.bytes - (history[0] ?? now).bytes
  }

  /** An idle node would otherwise keep its newest segment for ever. */
  #rotateEarly(): boolean {
    const { log, diskSpace } = this.#nodeReplicas
    const excessBytes = log.newestSegmentBytes - this.#retainedBytes
    const isWorthIt = excessBytes > this.#options.segmentBytes * EARLY_ROTATION_RATIO
    const isUnwanted = log.segmentRange()[1] < this.#firstWantedSegment
    if (!isUnwanted && (!isWorthIt || diskSpace.level === 'full')) return false
    probe('replication: a segment is ended early')
    log.rotate()
    return true
  }

  /**
   * Drops a group's flushed entries. Entries up to index `old` are in old segments. Keeps the last
   * `logEntriesKept` entries per partition unless they are old, so that a short outage needs no
   * snapshot. Keeps entries that a connected follower lacks, unless they are old and the log is too
   * large.
   */
  #compact(replica: LogReplica, old: Index): boolean {
    // The snapshot that repairs a replica may be older than the state that it replaces.
    if (replica.installing && replica.damage !== undefined) return false
    // Without a state, the entries are all that this replica has of what it acknowledged.
    if (replica.isDiscarded) return false
    const durable = this.#durableIndex(replica)
    const needed = this.#firstNeededIndex(replica) - 1
    const index = Math.min(
      durable,
      Math.max(durable - this.#options.logEntriesKept * replica.states.size, old),
      this.#isOverLimit ? Math.max(needed, old) : needed,
      this.#pinnedIndex(replica)
    )
    return this.#compactTo(replica, index)
  }

  #compactTo({ raft, group }: LogReplica, index: Index): boolean {
    const metadata = index < raft.status.firstIndex ? undefined : raft.snapshotMetadataAt(index)
    if (metadata === undefined) return false
    raft.step({ type: 'compact', snapshot: metadata })
    this.#nodeReplicas.log.compact(group, metadata)
    return true
  }

  /**
   * A damaged replica flushes nothing, so its entries are its only copy of what it acknowledged. It
   * keeps them, and stores no more once the log is at its limit. If its group has no majority
   * without it, it goes on for as long as that leaves room for a snapshot.
   */
  #isFull({ damage, raft, group, id, locations }: LogReplica): boolean {
    const { log, diskSpace } = this.#nodeReplicas
    if (damage === undefined || log.bytes < this.#bytesMax) return false
    if (diskSpace.measure() <= diskSpace.catchUpBytesMin) return true
    return holdsForMajority(
      raft.configuration,
      (node) => node !== locations.nodeOf(id) && this.#options.hasIntactCopy(node, group)
    )
  }

  /** Entries that transfers need may exceed the size limit by its usual value. */
  #pinnedIndex({ group, raft }: LogReplica): Index {
    // After a start, only the first reports tell whether a snapshot is on its way to a learner.
    const isUnknown =
      this.#options.clock.monotonic() - this.#startedAt < SETTLE_MS &&
      raft.configuration.members.some(({ voter }) => !voter)
    let from = isUnknown ? 0 : Number.POSITIVE_INFINITY
    for (const pin of this.#pins.values()) {
      if (pin.group === group) from = Math.min(from, pin.index)
    }
    if (from === Number.POSITIVE_INFINITY) return from
    const lowBytes =
      this.#nodeReplicas.diskSpace.level === 'low'
        ? PINNED_SEGMENTS_LOW * this.#options.segmentBytes
        : 0
    const fits = this.#nodeReplicas.log.bytes < this.#bytesMax + this.#usualBytesMax + lowBytes
    return fits ? from : Number.POSITIVE_INFINITY
  }

  /** The lowest index that a connected follower still needs. */
  #firstNeededIndex(replica: LogReplica): Index {
    if (!replica.isLeader) return Number.POSITIVE_INFINITY
    let from = Number.POSITIVE_INFINITY
    for (const { replica: id, node } of replica.raft.status.configuration.members) {
      if (id === replica.id || !this.#options.isLinked(node)) continue
      from = Math.min(from, (replica.raft.progress(id)?.match ?? 0) + 1)
    }
    return from
  }

  #commit(log: NodeLog, onSynced?: () => void): void {
    log.commit((fault) => {
      if (fault !== undefined) this.#options.fatal(fault)
      else onSynced?.()
    })
  }
}
