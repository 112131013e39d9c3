import { assert } from '../../base/platform/assert.ts'
import type { Clock } from '../../base/platform/clock.ts'
import { probe } from '../../base/platform/code-probe.ts'
import type { DiskFault } from '../../base/platform/disk.ts'
import { Histogram, RecentSpans } from '../../base/platform/metrics.ts'
import type { StateWrite } from '../../base/platform/state-store.ts'
import type { GroupId } from '../../base/protocol/ids.ts'
import type { Index, SnapshotMetadata, Term } from '../raft/types.ts'
import type { WriteBackCache } from '../storage/cache/write-back-cache.ts'
import { LogTruncator, type TruncationOptions } from './log-truncation.ts'
import type { Replica } from './replica.ts'
import type { ReplicaHost } from './replica-host.ts'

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
}

interface AppliedPosition {
  readonly index: Index
  readonly term: Term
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
  readonly truncator: LogTruncator
  readonly #host: ReplicaHost
  readonly #cache: WriteBackCache
  readonly #options: FlushOptions
  /** The applied position of each group in the store. */
  readonly #durable = new Map<GroupId, AppliedPosition>()
  #busy = false
  #writingBytes = 0
  #waiters: (() => void)[] = []
  #lastFlushAt = 0

  constructor(host: ReplicaHost, cache: WriteBackCache, options: FlushOptions) {
    this.#host = host
    this.#cache = cache
    this.#options = options
    this.truncator = new LogTruncator(host, (group) => this.durableIndex(group), options)
  }

  /** The applied index of the flushed state, or 0 if the group was never flushed. */
  durableIndex(group: GroupId): Index {
    return this.#durable.get(group)?.index ?? 0
  }

  /** Describes a snapshot of the flushed state. Requires `durableIndex(group) > 0`. */
  durableMetadata({ group, raft }: Replica): SnapshotMetadata {
    const durable = this.#durable.get(group)
    assert(durable !== undefined, `group ${group} has no durable state`)
    const metadata = raft.snapshotMetadataAt(durable.index)
    return metadata ?? { ...durable, configuration: raft.status.configuration }
  }

  /** Called at startup and after a snapshot is installed. */
  setDurable(group: GroupId, applied: AppliedPosition): void {
    this.#durable.set(group, applied)
  }

  forget(group: GroupId): void {
    this.#durable.delete(group)
  }

  /** The approximate memory used by changes that are not in the store yet. */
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

  tick(): void {
    this.truncator.tick()
    if (this.#busy) return
    const { clock, flushMs, flushBytes } = this.#options
    const due = clock.monotonic() - this.#lastFlushAt >= flushMs
    if (due || this.#cache.dirtyBytes >= flushBytes)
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
    if (this.#host.isStopped) {
      done()
      return
    }
    if (this.#busy) {
      probe('replication: a flush waits for the previous flush')
      this.#waiters.push(done)
      return
    }
    this.#lastFlushAt = this.#options.clock.monotonic()
    if (!this.#host.diskSpace.fits(this.#cache.dirtyBytes)) {
      this.truncator.truncate()
      done()
      return
    }
    this.#busy = true
    this.#touchApplied()
    // A new group may not be durable in the log yet, so sync the log first. If startup finds a
    // group in the store but not in the log, it concludes that the log was lost.
    const hasNewGroup = this.#cache.dirtyGroups.some((group) => this.durableIndex(group) === 0)
    if (!hasNewGroup) {
      this.#write(done, withNodeRecords)
      return
    }
    this.#host.log.commit((fault) => {
      if (fault !== undefined) this.#options.fatal(fault)
      // An earlier callback of the same sync may have stopped the node.
      else if (!this.#host.isStopped) this.#write(done, withNodeRecords)
    })
  }

  #write(done: () => void, withNodeRecords: boolean): void {
    const nodeRecords =
      withNodeRecords || this.#cache.dirtyGroups.length > 0 ? this.#options.nodeRecords.take() : []
    const flushed = new Map<Replica, AppliedPosition>()
    const startedAt = this.#options.clock.monotonic()
    this.#writingBytes = this.#cache.dirtyBytes
    this.bytes += this.#writingBytes
    const prepare = (group: GroupId): void => {
      const replica = this.#host.getIncludingRetired(group)
      assert(replica !== undefined, `group ${group} has changes but no replica`)
      replica.state.prepareFlush()
      flushed.set(replica, replica.state.applied)
    }
    const onWritten = (fault: DiskFault | undefined): void => {
      if (fault !== undefined) {
        this.#options.fatal(fault)
        return
      }
      this.#busy = false
      this.#writingBytes = 0
      const endedAt = this.#options.clock.monotonic()
      this.latency.observe(endedAt - startedAt)
      this.spans.record(startedAt, endedAt)
      for (const [replica, applied] of flushed) {
        const { group } = replica
        const isCurrent = this.#host.get(group) === replica
        if (isCurrent && applied.index > this.durableIndex(group)) this.#durable.set(group, applied)
      }
      this.truncator.truncate()
      done()
      const waiting = this.#waiters
      this.#waiters = []
      if (waiting.length > 0) this.flush(() => waiting.forEach((waiter) => void waiter()))
    }
    this.#cache.flush(prepare, onWritten, nodeRecords)
  }

  /**
   * Marks groups as dirty whose applied index is ahead of the store, even if their data is
   * unchanged. Otherwise an idle group's empty or configuration entries would pin the oldest log
   * segment forever.
   */
  #touchApplied(): void {
    for (const { group, state, raft, installing, damage } of this.#host.replicas()) {
      if (damage !== undefined) continue
      // Skip a group that is installing a snapshot, because a flush would mix its old state into
      // the snapshot's.
      if (installing || state.applied.index <= this.durableIndex(group)) continue
      if (state.applied.index >= raft.status.firstIndex) this.#cache.table(group).touch()
    }
  }
}
