import type { Cancel } from '../../../base/platform/clock.ts'
import { Malformed } from '../../../base/protocol/bytes.ts'
import { type Failure, failure } from '../../../base/protocol/errors.ts'
import type { Stamp } from '../../../base/protocol/history/stamp.ts'
import { type GroupId, partitionOfGroup } from '../../../base/protocol/ids.ts'
import type { WatchedChange } from '../../../base/protocol/reads/watch.ts'
import type { WatchContext } from '../watches/watch-context.ts'
import { WatchPoller } from '../watches/watch-poller.ts'
import { type PollSender, sendOnce } from '../watches/watch-polls.ts'
import { WatchedPartition } from '../watches/watched-partition.ts'
import type { WatchSpec } from '../watches/watcher.ts'
import { ChangeBuffer } from './change-buffer.ts'

const BUFFER_BYTES_MIN = 4 * 1024 * 1024
/** A page has at least one block, and the merge needs a page of each group. */
const BUFFER_BYTES_PER_GROUP = 16 * 1024
/** One large value exceeds its group's share. At this multiple, no group is read ahead. */
const READ_AHEAD_FACTOR = 3
/** At this multiple of `bufferBytes`, the newer half of the buffer is dropped. */
const OVERFLOW_FACTOR = 8
/** Rounds of polls are this far apart, because each may make the idle logs write an entry. */
const ROUND_MS = 8
/** A round also takes work for each group. */
const ROUND_MS_PER_GROUP = 1 / 64
/** Longer than a node holds an idle poll. */
const STALLED_MS = 3_000

/** Throws Malformed. */
export type BlockDecoder = (
  group: GroupId,
  pieces: readonly WatchedChange[]
) => readonly WatchedChange[]

export interface MergeSpec
  extends Pick<WatchSpec, 'span' | 'timeoutMs' | 'preferredNode' | 'sendPoll'> {
  readonly groups: readonly GroupId[]
  /** The changes above this stamp are merged. */
  readonly since: Stamp
  /** The changes above this stamp are left out. It must not be below `since`. */
  readonly upTo?: Stamp | undefined
  /** Defaults to true. */
  readonly previous?: boolean
  /** See `HistoryQuery`. */
  readonly details?: boolean
  /** As in HistoryQuery. */
  readonly keysOnly?: boolean
  /** Reads the history's blocks. Makes what turns their pieces into the changes above `since`. */
  readonly newDecoder?: (since: Stamp) => BlockDecoder
  /** Shrinks each change before it is buffered. Large ones overflow, and are then read again. */
  readonly project?: (change: WatchedChange) => WatchedChange
  /** How far to read ahead of the consumer. */
  readonly bufferBytes?: number
}

/**
 * Merges the changes of several groups in the order of their stamps. A change is released once all
 * groups are closed up to it.
 *
 * A group is polled while it has less than its share of the buffer, or holds up the next change.
 * That alone is no bound: a group with a prepared part must be read on until its RESOLVE. So a
 * buffer that overflows drops its highest stamps, which are read again when their turn has come.
 */
export class ChangeMerger {
  failure: Failure | undefined
  readonly #context: WatchContext
  readonly #spec: MergeSpec
  readonly #onReadable: () => void
  readonly #buffer = new ChangeBuffer()
  readonly #bufferBytes: number
  #poller: WatchPoller | undefined
  #partitions: readonly WatchedPartition[] = []
  /** All changes up to this stamp have been taken or are in the buffer. */
  #closed = 0
  /** The groups are asked to close up to this stamp. */
  #target: Stamp
  /** Changes above this stamp have been dropped. */
  #keptUpTo = Infinity
  /** When `#closed` last rose or had reached the target. */
  #advancedAt: number
  /** The target when the latest round began. */
  #roundTarget = 0
  #nextRoundAt = 0
  /** Set between rounds. */
  #stopPause: Cancel | undefined

  /** `onReadable` signals that `stamp`, `failure` or the result of `take` may have changed. */
  constructor(context: WatchContext, spec: MergeSpec, onReadable: () => void) {
    this.#context = context
    this.#spec = spec
    this.#onReadable = onReadable
    this.#bufferBytes =
      spec.bufferBytes ?? Math.max(BUFFER_BYTES_MIN, BUFFER_BYTES_PER_GROUP * spec.groups.length)
    this.#target = spec.upTo ?? spec.since
    this.#advancedAt = context.clock.monotonic()
  }

  get bufferedBytes(): number {
    return this.#buffer.bytes
  }

  /** Exactly the changes up to this stamp have been taken. It begins below `since`. */
  get stamp(): Stamp {
    return Math.min(this.#closed, this.#buffer.first - 1)
  }

  /** For how many ms a group has not answered, or has not closed. */
  get staleness(): number {
    return Math.max(this.#poller?.staleness ?? 0, Math.round(this.#waitedMs))
  }

  /** The partitions that have not answered, or have held up the next change, for some time. */
  get waitingFor(): number[] {
    const silentSince = this.#context.clock.monotonic() - STALLED_MS
    const needed = this.#waitedMs > STALLED_MS ? Math.min(this.#target, this.#buffer.first) : 0
    const isStalled = (partition: WatchedPartition): boolean =>
      partition.closed < needed || (partition.confirmedAt < silentSince && this.#needs(partition))
    return this.#partitions.filter(isStalled).map(({ group }) => partitionOfGroup(group))
  }

  start(): void {
    this.#readFrom(this.#spec.since)
  }

  /** Returns the next batch, which is empty if no change has been released. */
  take(): WatchedChange[] {
    const changes = this.#buffer.take(this.#closed)
    if (changes.length === 0) return changes
    this.#scheduleRound()
    if (this.#buffer.first > this.#closed) this.#poller?.poll()
    return changes
  }

  /** Makes `stamp` reach `target` even if no change follows. */
  closeUpTo(target: Stamp): void {
    if (target <= this.#target || this.#spec.upTo !== undefined) return
    if (this.#closed >= this.#target) this.#advancedAt = this.#context.clock.monotonic()
    this.#target = target
    this.#scheduleRound()
  }

  reaches(stamp: Stamp): boolean {
    this.closeUpTo(stamp)
    return this.stamp >= stamp
  }

  /** Moves `stamp` past the changes of other keys, before they are trimmed. */
  refresh(): void {
    for (const { latest } of this.#partitions) this.closeUpTo(latest)
  }

  close(): void {
    this.#stopPause?.()
    this.#poller?.close()
  }

  get #waitedMs(): number {
    return this.#closed < this.#target ? this.#context.clock.monotonic() - this.#advancedAt : 0
  }

  get #shareBytes(): number {
    return Math.ceil(this.#bufferBytes / this.#partitions.length)
  }

  #readFrom(since: Stamp): void {
    const { groups, previous = true, details, keysOnly, upTo = Infinity } = this.#spec
    const spec = { ...this.#spec, sendPoll: this.#sendPoll, prefersLeaders: true }
    const decode = this.#spec.newDecoder?.(since)
    this.#keptUpTo = upTo
    this.#partitions = groups.map((group) => new WatchedPartition(group))
    this.#poller?.close()
    this.#poller = new WatchPoller(this.#context, spec, {
      wants: (partition) => this.#isDue(partition) && this.#needs(partition),
      onStarted: () => this.#onReply(),
      onChanges: ({ group }, changes) =>
        decode ? this.#addBlocks(group, changes, decode) : this.#add(group, changes),
      onReply: () => this.#onReply(),
      onFailure: (failed) => this.#fail(failed)
    })
    const blocks = decode !== undefined
    this.#poller.start(this.#partitions, { since, previous, details, keysOnly, blocks })
  }

  readonly #sendPoll: PollSender = (poll, send, done) => {
    const bytesMax = Math.min(poll.bytesMax, poll.positions.length * this.#shareBytes)
    return (this.#spec.sendPoll ?? sendOnce)({ ...poll, bytesMax }, send, done)
  }

  /**
   * Only a group that is up to date waits for the next round, so rounds do not limit throughput.
   */
  #isDue({ closed, block }: WatchedPartition): boolean {
    return this.#stopPause === undefined || closed < this.#roundTarget || block > 0
  }

  #needs({ group, closed }: WatchedPartition): boolean {
    if (closed >= this.#keptUpTo) return false
    const hasRoom = this.#buffer.bytes < READ_AHEAD_FACTOR * this.#bufferBytes
    return (
      closed < this.#buffer.first || (hasRoom && this.#buffer.bytesOf(group) < this.#shareBytes)
    )
  }

  #add(group: GroupId, changes: readonly WatchedChange[]): void {
    for (const change of changes) {
      const stamp = change.stamp as Stamp
      if (stamp > this.#keptUpTo) continue
      this.#buffer.add(group, stamp, this.#spec.project?.(change) ?? change)
      this.closeUpTo(stamp)
    }
  }

  /** In a cluster that was rolled back, an offset may point into the middle of another change. */
  #addBlocks(group: GroupId, pieces: readonly WatchedChange[], decode: BlockDecoder): void {
    try {
      this.#add(group, decode(group, pieces))
    } catch (error) {
      if (!(error instanceof Malformed)) throw error
      const history = `the history of partition ${partitionOfGroup(group)}`
      this.#poller?.close()
      this.#fail(failure('unavailable', `cannot continue to read ${history}: ${error.message}`))
    }
  }

  #fail(failed: Failure): void {
    this.failure = failed
    this.#onReadable()
  }

  #onReply(): void {
    // The group that has failed may be closed beyond its last change in the buffer.
    if (this.failure !== undefined) return
    const bytesMax = OVERFLOW_FACTOR * this.#bufferBytes
    if (this.#buffer.bytes > bytesMax)
      this.#keptUpTo = Math.min(this.#keptUpTo, this.#buffer.truncate(bytesMax / 2))
    const closed = this.#partitions.reduce(
      (min, partition) => Math.min(min, partition.closed),
      this.#keptUpTo
    )
    if (closed > this.#closed) this.#advancedAt = this.#context.clock.monotonic()
    this.#closed = Math.min(Math.max(this.#closed, closed), this.#keptUpTo)
    this.#scheduleRound()
    this.#onReadable()
  }

  /** The pause also lets the groups of one node share a poll again. */
  #scheduleRound(): void {
    const { clock, timers } = this.#context
    this.#stopPause ??= timers.after(Math.max(0, this.#nextRoundAt - clock.monotonic()), () => {
      this.#stopPause = undefined
      this.#nextRoundAt =
        clock.monotonic() + ROUND_MS + ROUND_MS_PER_GROUP * this.#partitions.length
      this.#roundTarget = this.#target
      if (this.stamp === this.#spec.upTo) return
      if (this.stamp === this.#keptUpTo) this.#readFrom(this.#keptUpTo)
      this.#poller?.closeUpTo(this.#target)
      this.#poller?.poll()
    })
  }
}
