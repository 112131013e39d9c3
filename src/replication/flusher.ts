import { assert } from '../platform/assert.ts'
import type { Clock } from '../platform/clock.ts'
import { probe } from '../platform/code-probe.ts'
import type { DiskFault } from '../platform/disk.ts'
import { Histogram, RecentSpans } from '../platform/metrics.ts'
import type { StateWrite } from '../platform/state-store.ts'
import type { GroupId } from '../protocol/ids.ts'
import type { Index, SnapshotMetadata, Term } from '../raft/types.ts'
import type { WriteBackCache } from '../storage/write-back-cache.ts'
import { LogTruncator, type TruncationOptions } from './log-truncation.ts'
import type { Replica } from './replica.ts'
import type { ReplicaHost } from './replica-host.ts'

/** What the node as a whole has to remember: it goes along with flushes. */
export interface NodeRecordSource {
  /** Whether it should go without a flush, if there is none soon. */
  readonly due: boolean
  /** What is new since the last call. */
  take(): readonly StateWrite[]
}

export interface FlushOptions extends TruncationOptions {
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
 * Carries the state of all replicas to the store, one synced batch at a time, and drops the log
 * below what is durable (design §6: never above it, pitfall R22).
 */
export class Flusher {
  /** From gathering the changes to their being durable, in ms. */
  readonly latency = new Histogram()
  /** The last of these. */
  readonly spans = new RecentSpans()
  /** What the overlay held at each flush, added up. */
  bytes = 0
  readonly truncator: LogTruncator
  readonly #host: ReplicaHost
  readonly #cache: WriteBackCache
  readonly #options: FlushOptions
  /** Per group, where the store stands: what a snapshot of it will show. */
  readonly #durable = new Map<GroupId, AppliedPosition>()
  #busy = false
  /** Of the flush under way. */
  #writingBytes = 0
  #waiters: (() => void)[] = []
  #lastFlushAt = 0

  constructor(host: ReplicaHost, cache: WriteBackCache, options: FlushOptions) {
    this.#host = host
    this.#cache = cache
    this.#options = options
    this.truncator = new LogTruncator(host, (group) => this.durableIndex(group), options)
  }

  /** The applied index that the durable state of `group` stands at; 0: none yet. */
  durableIndex(group: GroupId): Index {
    return this.#durable.get(group)?.index ?? 0
  }

  /** Where a snapshot of the durable state stands. Requires: durableIndex > 0. */
  durableMetadata({ group, raft }: Replica): SnapshotMetadata {
    const durable = this.#durable.get(group)
    assert(durable !== undefined, `group ${group} has no durable state`)
    const metadata = raft.snapshotMetadataAt(durable.index)
    return metadata ?? { ...durable, configuration: raft.status.configuration }
  }

  /** The durable state of `group` is known to stand here: at start, or after a snapshot. */
  setDurable(group: GroupId, applied: AppliedPosition): void {
    this.#durable.set(group, applied)
  }

  /** The state of `group` is dropped. */
  forget(group: GroupId): void {
    this.#durable.delete(group)
  }

  /** What is applied and not in the store yet, about; it takes as much memory. */
  get unflushedBytes(): number {
    return this.#cache.dirtyBytes + this.#writingBytes
  }

  get busy(): boolean {
    return this.#busy
  }

  /** Flushes, and trims the log, if it is time to. */
  tick(): void {
    this.truncator.tick()
    if (this.#busy) return
    const { clock, flushMs, flushBytes } = this.#options
    const due = clock.monotonic() - this.#lastFlushAt >= flushMs
    if (due || this.#cache.dirtyBytes >= flushBytes)
      this.#flush(() => {}, this.#options.nodeRecords.due)
  }

  /**
   * Flushes what is applied now; `done` when it is durable, or when it has to wait because the disk
   * has no room for it: the log keeps it as long. Waits for a flush under way. On a node that has
   * ended nothing is written, and who stops it goes on.
   */
  flush(done: () => void): void {
    this.#flush(done, true)
  }

  #flush(done: () => void, withNodeRecords: boolean): void {
    // The log may have failed in this very turn, as entries were moved: the node is over.
    if (this.#host.isStopped) {
      done()
      return
    }
    if (this.#busy) {
      probe('partition: a flush waits for a flush')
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
    // What is applied is durable in the log, but a group that was just made may not be in it yet: a
    // state without a log looks like a lost log at the next start.
    const hasNewGroup = this.#cache.dirtyGroups.some((group) => this.durableIndex(group) === 0)
    if (!hasNewGroup) {
      this.#write(done, withNodeRecords)
      return
    }
    this.#host.log.commit((fault) => {
      if (fault !== undefined) this.#options.fatal(fault)
      // Whoever heard of the same sync first may have ended the node.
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
      assert(replica !== undefined, `group ${group} has changes and no replica`)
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
   * An empty entry or a configuration changes no key, so nothing else makes its index durable: a
   * group without writes would hold the log's oldest segment for ever.
   */
  #touchApplied(): void {
    for (const { group, state, raft, installing } of this.#host.replicas()) {
      // While a snapshot takes the state's place, the old one must not reach the new table.
      if (installing || state.applied.index <= this.durableIndex(group)) continue
      if (state.applied.index >= raft.status.firstIndex) this.#cache.table(group).touch()
    }
  }
}
