import { assert } from '../../../base/platform/assert.ts'
import type { Clock } from '../../../base/platform/clock.ts'
import { probe } from '../../../base/platform/code-probe.ts'
import type { DiskFault } from '../../../base/platform/disk.ts'
import { Histogram, RecentSpans } from '../../../base/platform/metrics.ts'
import type { StateWrite } from '../../../base/platform/state-store.ts'
import type { Index, SnapshotMetadata } from '../../raft/types.ts'
import type { LogPosition } from '../../state/log/log-layout.ts'
import type { WriteBackCache } from '../../storage/write-back-cache.ts'
import type { LogReplica } from '../log/log-replica.ts'
import type { NodeReplicas } from '../node-replicas.ts'
import { LogTruncator, type TruncationOptions } from './log-truncation.ts'

/**
 * Up to this part of `unflushedBytesMax`, blocks of the history do not bring a flush forward. They
 * are cheap to write, while each further flush writes all busy keys and open blocks again.
 */
const UNCOUNTED_BLOCKS_SHARE = 1 / 16

/** Node-wide records that are written together with a flush. */
export interface NodeRecordSource {
  /** Whether the records should be written even if no group has changes. */
  readonly due: boolean
  /** Returns the records that changed since the last call. */
  take(): readonly StateWrite[]
}

interface FlushOptions extends TruncationOptions {
  readonly clock: Clock
  readonly nodeRecords: NodeRecordSource
  readonly flushMs: number
  readonly flushBytes: number
  readonly unflushedBytesMax: number
  readonly onFlushed: () => void
}

/**
 * Writes the state of all replicas to the store, one synced batch at a time. The log is truncated
 * only up to the flushed index, because a restart replays the entries after it.
 */
export class Flusher {
  /** Flush durations in ms. */
  readonly latency = new Histogram()
  readonly spans = new RecentSpans()
  bytes = 0
  /** How many flushes have begun, including empty ones. */
  count = 0
  /** What the running flush copies of unread records. It takes no memory, and holds up no write. */
  copyingBytes = 0
  readonly truncator: LogTruncator
  readonly #nodeReplicas: NodeReplicas
  readonly #cache: WriteBackCache
  readonly #options: FlushOptions
  /** The applied position of each log in the store. */
  readonly #durable = new WeakMap<LogReplica, LogPosition>()
  #busy = false
  #writingBytes = 0
  #waiters: (() => void)[] = []
  #lastFlushAt = 0
  #lastFlushMs = 0

  constructor(nodeReplicas: NodeReplicas, cache: WriteBackCache, options: FlushOptions) {
    this.#nodeReplicas = nodeReplicas
    this.#cache = cache
    this.#options = options
    this.truncator = new LogTruncator(nodeReplicas, (log) => this.durableIndex(log), options)
  }

  /** The applied index of the flushed state, or 0 if the log was never flushed. */
  durableIndex(log: LogReplica): Index {
    return this.#durable.get(log)?.index ?? 0
  }

  /** Describes a snapshot of the flushed state. Requires `durableIndex(log) > 0`. */
  durableMetadata(log: LogReplica): SnapshotMetadata {
    const { group, raft } = log
    const durable = this.#durable.get(log)
    assert(durable !== undefined, `group ${group} has no durable state`)
    const metadata = raft.snapshotMetadataAt(durable.index)
    return metadata ?? { ...durable, configuration: raft.status.configuration }
  }

  /** Called at startup and after a snapshot is installed. */
  setDurable(log: LogReplica, applied: LogPosition): void {
    this.#durable.set(log, applied)
  }

  /** The approximate size of the changes that are not in the store yet. */
  get unflushedBytes(): number {
    return this.#cache.dirtyBytes + this.#writingBytes
  }

  get busy(): boolean {
    return this.#busy
  }

  /** The age of the flush in progress, or 0 if there is none. */
  get flushAgeMs(): number {
    return this.#busy ? this.#options.clock.monotonic() - this.#lastFlushAt : 0
  }

  /** The time of the last flush of any log, or the age of the one in progress if that is more. */
  get recentFlushMs(): number {
    return Math.max(this.#lastFlushMs, this.flushAgeMs)
  }

  tick(): void {
    this.truncator.tick()
    if (this.#busy) return
    const { clock, flushMs, flushBytes, unflushedBytesMax } = this.#options
    const { dirtyBytes, dirtyBlockBytes } = this.#cache
    const uncounted = Math.min(dirtyBlockBytes, UNCOUNTED_BLOCKS_SHARE * unflushedBytesMax)
    const due = clock.monotonic() - this.#lastFlushAt >= flushMs
    if (
      due ||
      this.#nodeReplicas.diskSpace.budget.wantsFlush ||
      dirtyBytes - uncounted >= flushBytes
    )
      this.#flush(() => {}, this.#options.nodeRecords.due)
  }

  /**
   * Flushes everything applied so far, after any flush in progress. If the node has stopped or the
   * disk is full, calls `done` without writing, and the entries stay in the log.
   */
  flush(done: () => void): void {
    this.#flush(done, true)
  }

  #flush(done: () => void, withNodeRecords: boolean): void {
    // The node may have stopped earlier in this turn, if the truncator failed to write to the log.
    if (this.#nodeReplicas.isStopped) {
      done()
      return
    }
    if (this.#busy) {
      probe('replication: a flush waits for the previous flush')
      this.#waiters.push(done)
      return
    }
    this.#lastFlushAt = this.#options.clock.monotonic()
    if (!this.#nodeReplicas.diskSpace.fits(this.#cache.flushSpaceBytes)) {
      this.truncator.truncate()
      done()
      return
    }
    this.#busy = true
    // A new group may not be durable in the log yet, so sync the log first. If startup finds a
    // group in the store but not in the log, it concludes that the log was lost.
    const hasNewGroup = this.#changedLogs().some(
      (log) => this.durableIndex(log) === 0 && !log.isDormant
    )
    if (!hasNewGroup) {
      this.#write(done, withNodeRecords)
      return
    }
    this.#nodeReplicas.log.commit((fault) => {
      if (fault !== undefined) this.#options.fatal(fault)
      // An earlier callback of the same sync may have stopped the node.
      else if (!this.#nodeReplicas.isStopped) this.#write(done, withNodeRecords)
    })
  }

  #write(done: () => void, withNodeRecords: boolean): void {
    const flushed = new Map(this.#changedLogs().map((log) => [log, log.states.applied]))
    for (const { states } of flushed.keys()) states.prepareFlush()
    // That has added rows, which may use up the margin. They stay in the cache only if they do not
    // fit even once, because no delete can free space without a flush.
    if (!this.#nodeReplicas.diskSpace.fits(this.#cache.dirtyDiskBytes / 2)) {
      this.#busy = false
      this.truncator.truncate()
      return this.#end(done)
    }
    const nodeRecords = withNodeRecords || flushed.size > 0 ? this.#options.nodeRecords.take() : []
    const startedAt = this.#options.clock.monotonic()
    this.#writingBytes = this.#cache.dirtyBytes
    this.copyingBytes = this.#cache.unreadBytes
    this.bytes += this.#writingBytes
    this.count++
    const onWritten = (fault: DiskFault | undefined): void => {
      if (fault !== undefined) {
        this.#options.fatal(fault)
        return
      }
      this.#busy = false
      this.#writingBytes = this.copyingBytes = 0
      const endedAt = this.#options.clock.monotonic()
      this.latency.observe(endedAt - startedAt)
      this.spans.record(startedAt, endedAt)
      if (flushed.size > 0) this.#lastFlushMs = endedAt - startedAt
      for (const [log, applied] of flushed) {
        if (applied.index > this.durableIndex(log)) this.#durable.set(log, applied)
      }
      // A split or a merge can start a flush after the final one, and the log closes meanwhile.
      if (!this.#nodeReplicas.isStopped) {
        this.#options.onFlushed()
        this.truncator.truncate()
      }
      this.#end(done)
    }
    this.#cache.flush(onWritten, nodeRecords)
  }

  #end(done: () => void): void {
    done()
    const waiting = this.#waiters
    this.#waiters = []
    if (waiting.length > 0) this.flush(() => waiting.forEach((waiter) => void waiter()))
  }

  /**
   * Includes the logs whose applied index is ahead of the store although their data is unchanged.
   * Otherwise an idle log's empty or configuration entries would pin the oldest segment forever.
   */
  #changedLogs(): readonly LogReplica[] {
    const dirty = new Set(this.#cache.dirtyGroups.map((group) => this.#nodeReplicas.logOf(group)))
    return [...this.#nodeReplicas.logs()].filter((log) => {
      // A flush would mix the old state of a log that is installing a snapshot into the new one.
      if (log.damage !== undefined || log.installing) return false
      const { index } = log.states.applied
      const isAhead =
        index > this.durableIndex(log) && (index >= log.raft.status.firstIndex || log.isDormant)
      return isAhead || dirty.has(log)
    })
  }
}

/** The replicas of a node, the cache that holds their rows, and what writes those to the store. */
export interface ReplicaStorage {
  readonly nodeReplicas: NodeReplicas
  readonly cache: WriteBackCache
  readonly flusher: Flusher
}
