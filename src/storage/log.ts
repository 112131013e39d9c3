import { assert } from '../platform/assert.ts'
import { type AppendFile, type Disk, DiskFault } from '../platform/disk.ts'
import type { GroupId, ReplicaId } from '../protocol/ids.ts'
import { encodeSnapshotMetadata } from '../raft/codec.ts'
import type {
  Configuration,
  Entry,
  HardState,
  Index,
  RaftStart,
  SnapshotMetadata
} from '../raft/types.ts'
import { GroupIndex, type IndexRange, type RecordPosition, type RecordRun } from './log-index.ts'
import {
  type EntryCursor,
  encodeCheckpoint,
  encodeCreate,
  encodeHardState,
  encodeTombstone,
  RecordBuffer,
  RecordKind,
  writeEntry
} from './log-records.ts'
import { cursorOf, type RecoveredLog, recover, segmentName } from './log-recovery.ts'
import type { Segment, Segments } from './log-segments.ts'

/** What the log remembers of one group at open. */
export interface RecoveredGroup {
  readonly group: GroupId
  /** 0 when only a tombstone is left. */
  readonly replica: ReplicaId
  /** No replica of this group with a smaller id may ever run here again. */
  readonly minReplica: ReplicaId
  readonly start: Omit<RaftStart, 'applied'>
}

/** The one log of a node. All calls are synchronous; durability is told through `commit`. */
export interface NodeLog {
  /** Number of the last record that is durable: what a hello tells (never goes back). */
  readonly durableSequence: number
  /** Bytes of all segments, for metrics. */
  readonly bytes: number
  /** Bytes it wrote since it was opened. */
  readonly bytesWritten: number
  /** Files of it. */
  readonly segmentCount: number
  groups(): readonly RecoveredGroup[]
  /** Starts a group's log at `mark` (an initial configuration, or a received snapshot). */
  create(group: GroupId, replica: ReplicaId, snapshot: SnapshotMetadata, hardState: HardState): void
  /** Consecutive entries; the first may overwrite, and what stood from its index on is gone. */
  append(group: GroupId, entries: readonly Entry[]): void
  setHardState(group: GroupId, hardState: HardState): void
  /** A snapshot replaces everything of the group. */
  reset(group: GroupId, snapshot: SnapshotMetadata): void
  /** The state below is durable: entries up to mark.index are no longer needed here. */
  compact(group: GroupId, snapshot: SnapshotMetadata): void
  /**
   * Of each group with entries in old segments the last one there. A segment is old when newer ones
   * hold `bytes` or more; the newest never is.
   */
  oldEntries(bytes: number): ReadonlyMap<GroupId, Index>
  /**
   * Writes entries that hold the oldest of the old segments (see `oldEntries`) once more, at the
   * end, so that it can go: about `bytesMax` of them, and more with the next call. None where more
   * than half of what stands in old segments is needed: that would cost more than it gives.
   * Returns the bytes of the records that were replaced.
   */
  moveOldest(bytes: number, bytesMax: number): number
  /** Removes the group for good; replica ids below `minReplica` may not come back. */
  tombstone(group: GroupId, minReplica: ReplicaId): void
  /**
   * Everything handed over before this call goes to the medium, behind at most one sync in flight;
   * then `done`. A fault is final: the log takes nothing more.
   */
  commit(done: (fault: DiskFault | undefined) => void): void
  /** Reads back; what is not durable yet is served too. */
  entries(group: GroupId, from: Index, to: Index, bytesMax: number): readonly Entry[]
  close(done: () => void): void
}

export type { Configuration }

export interface LogOptions {
  /** A new segment begins once one holds this much. Default 64 MiB. */
  readonly segmentBytes?: number
}

const SEGMENT_BYTES = 64 * 1024 * 1024
/** A record takes entries until their data is this much: what reading one of them back costs. */
const RECORD_DATA_BYTES = 64 * 1024

type Done = (fault: DiskFault | undefined) => void

/**
 * Opens the log in `disk`, which may hold other files too. Reads all of it, and repairs what a
 * crash left of the last batch. Throws LogCorrupt when the log is damaged or of a newer version,
 * DiskFault when the disk refuses.
 */
export function openLog(disk: Disk, options: LogOptions = {}): NodeLog {
  return new SegmentedLog(disk, recover(disk), options.segmentBytes ?? SEGMENT_BYTES)
}

/**
 * One log for all groups of the node (docs/storage-format.md). Records gather in one buffer; a
 * batch leaves it in one append, and only when the batch before it is durable.
 */
class SegmentedLog implements NodeLog {
  readonly #disk: Disk
  readonly #segmentBytes: number
  readonly #groups: Map<GroupId, GroupIndex>
  /** The newest is the one that the gathering batch goes to. */
  readonly #segments: Segments
  readonly #buffer: RecordBuffer
  /** The segment that `#file` is; behind the last of #segments when a batch begins a new one. */
  #openSegment: Segment | undefined
  #file: AppendFile | undefined
  #durable: number
  #written = 0
  /** Who waits for the batch at the disk; undefined when there is none. */
  #inFlight: Done[] | undefined
  /** Who waits for the gathering batch. */
  #waiting: Done[] = []
  #removing = false
  #fault: DiskFault | undefined
  #closed = false
  #onClosed: (() => void) | undefined

  constructor(disk: Disk, { groups, segments, sequence, crc }: RecoveredLog, segmentBytes: number) {
    this.#disk = disk
    this.#segmentBytes = segmentBytes
    this.#groups = groups
    this.#segments = segments
    this.#buffer = new RecordBuffer(sequence, crc)
    this.#durable = sequence
  }

  get durableSequence(): number {
    return this.#durable
  }

  get bytes(): number {
    return this.#segments.bytes
  }

  get bytesWritten(): number {
    return this.#written
  }

  get segmentCount(): number {
    return this.#segments.all.length
  }

  groups(): readonly RecoveredGroup[] {
    return [...this.#groups.values()].map((index) => ({
      group: index.group,
      replica: index.replica,
      minReplica: index.minReplica,
      start: {
        hardState: index.hardState,
        snapshot: index.snapshot,
        termRuns: index.termRuns(),
        lastIndex: index.last,
        configurations: [...index.configurations],
        stable: {
          entries: (from, to, bytesMax) => this.entries(index.group, from, to, bytesMax)
        }
      }
    }))
  }

  create(
    group: GroupId,
    replica: ReplicaId,
    snapshot: SnapshotMetadata,
    hardState: HardState
  ): void {
    const creation = { replica, snapshot, hardState }
    this.#write(RecordKind.create, group, encodeCreate(creation))
    this.#index(group).create(creation)
  }

  append(group: GroupId, entries: readonly Entry[]): void {
    const index = this.#live(group)
    for (let next = 0; next < entries.length; ) next = this.#appendRecord(index, entries, next)
  }

  setHardState(group: GroupId, hardState: HardState): void {
    const index = this.#live(group)
    this.#write(RecordKind.hardState, group, encodeHardState(hardState))
    index.hardState = hardState
  }

  reset(group: GroupId, snapshot: SnapshotMetadata): void {
    const index = this.#live(group)
    this.#write(RecordKind.reset, group, encodeSnapshotMetadata(snapshot))
    index.reset(snapshot)
  }

  compact(group: GroupId, snapshot: SnapshotMetadata): void {
    const index = this.#live(group)
    if (snapshot.index <= index.snapshot.index) return
    this.#write(RecordKind.compact, group, encodeSnapshotMetadata(snapshot))
    index.compact(snapshot)
  }

  oldEntries(bytes: number): ReadonlyMap<GroupId, Index> {
    const first = this.#segments.firstOfNewest(bytes)
    const old = new Map<GroupId, Index>()
    if (this.#segments.oldestNeeded >= first) return old
    for (const index of this.#groups.values()) {
      const last = index.lastBefore(first)
      if (last !== undefined) old.set(index.group, last)
    }
    return old
  }

  moveOldest(bytes: number, bytesMax: number): number {
    const oldest = this.#segments.segmentToEmpty(this.#segments.firstOfNewest(bytes))
    if (oldest === undefined) return 0
    let moved = 0
    for (const index of this.#groups.values()) {
      let range = index.firstRangeIn(oldest)
      while (range !== undefined && moved < bytesMax) {
        moved += this.#moveSome(index, range)
        range = index.firstRangeIn(oldest)
      }
    }
    return moved
  }

  tombstone(group: GroupId, minReplica: ReplicaId): void {
    this.#write(RecordKind.tombstone, group, encodeTombstone(minReplica))
    this.#index(group).tombstone(minReplica)
  }

  commit(done: Done): void {
    if (this.#fault !== undefined) done(this.#fault)
    else if (this.#buffer.length > 0) {
      this.#waiting.push(done)
      if (this.#inFlight === undefined) this.#writeBatch()
    } else if (this.#inFlight !== undefined) this.#inFlight.push(done)
    else done(undefined)
  }

  entries(group: GroupId, from: Index, to: Index, bytesMax: number): readonly Entry[] {
    const index = this.#live(group)
    assert(
      from > index.snapshot.index && to <= index.last + 1,
      `entries ${from}..${to} are not here`
    )
    const out: Entry[] = []
    let bytes = 0
    for (let at = from; at < to; ) {
      const run = index.locate(at)
      const cursor = this.#read(run)
      const end = Math.min(to, run.end)
      for (let entry = cursor.next(); entry !== undefined && at < end; entry = cursor.next()) {
        if (entry.index < at) continue
        bytes += entry.data.length
        if (bytes > bytesMax && out.length > 0) return out
        out.push(entry)
        at++
      }
      assert(at === end, `entry ${at} is not in its record`)
    }
    return out
  }

  close(done: () => void): void {
    assert(!this.#closed, 'the log is closed twice')
    this.#closed = true
    this.#onClosed = done
    if (this.#inFlight === undefined && !this.#removing) this.#closeFile()
  }

  #index(group: GroupId): GroupIndex {
    let index = this.#groups.get(group)
    if (index === undefined) {
      index = new GroupIndex(group, this.#segments)
      this.#groups.set(group, index)
    }
    return index
  }

  #live(group: GroupId): GroupIndex {
    const index = this.#groups.get(group)
    assert(index?.alive, `the log has no replica of group ${group}`)
    return index
  }

  /** Encodes entries from `next` on into one record; returns where the following one begins. */
  #appendRecord(index: GroupIndex, entries: readonly Entry[], next: number): number {
    let count = 0
    for (let bytes = 0; next + count < entries.length && bytes < RECORD_DATA_BYTES; count++) {
      bytes += (entries[next + count] as Entry).data.length
    }
    const batch = entries.slice(next, next + count)
    const first = (batch[0] as Entry).index
    index.addRecord(
      first,
      first + count,
      this.#writeEntries(RecordKind.entries, index.group, batch)
    )
    for (const entry of batch) index.add(entry)
    return next + count
  }

  /** Moves the first entries of `stretch`, one record of them; returns what they took up. */
  #moveSome(index: GroupIndex, { from, to }: IndexRange): number {
    const batch = this.entries(index.group, from, to, RECORD_DATA_BYTES)
    const end = from + batch.length
    let bytes = 0
    for (const run of index.runsOf(from, end)) bytes += run.length
    index.move(from, end, this.#writeEntries(RecordKind.moved, index.group, batch))
    return bytes
  }

  /** One record. Requires: there is an entry. */
  #writeEntries(kind: RecordKind, group: GroupId, entries: readonly Entry[]): RecordPosition {
    const buffer = this.#buffer
    const at = this.#begin(kind, group)
    buffer.u64((entries[0] as Entry).index)
    buffer.u32(entries.length)
    for (const entry of entries) writeEntry(buffer, entry)
    const { number, bytes } = this.#target()
    return { segment: number, offset: bytes + at, length: buffer.end() }
  }

  #write(kind: RecordKind, group: GroupId, payload: Uint8Array): void {
    this.#begin(kind, group)
    this.#buffer.raw(payload)
    this.#buffer.end()
  }

  /** Begins a record; returns its place in the buffer. The first of a batch may turn the page. */
  #begin(kind: RecordKind, group: GroupId): number {
    assert(!this.#closed, 'the log is closed')
    if (this.#buffer.length === 0) this.#rotateIfFull()
    const at = this.#buffer.length
    this.#buffer.begin(kind, group)
    return at
  }

  /** Gives the gathering batch a new segment, begun by a checkpoint, when the last one is full. */
  #rotateIfFull(): void {
    const last = this.#segments.newest
    const full = last === undefined || last.bytes >= this.#segmentBytes
    if (full) this.#segments.begin()
    // A crash may have left the newest segment empty: it still needs its checkpoint.
    if (!full && last.bytes > 0) return
    const summaries = [...this.#groups.values()].map((index) => index.summary())
    this.#buffer.begin(RecordKind.checkpoint, 0)
    this.#buffer.raw(encodeCheckpoint(summaries))
    this.#buffer.end()
  }

  #target(): Segment {
    return this.#segments.newest as Segment
  }

  #writeBatch(): void {
    const inFlight = this.#waiting
    this.#waiting = []
    this.#inFlight = inFlight
    const target = this.#target()
    const opened = this.#openSegment !== target
    const batch = this.#buffer.view()
    let file: AppendFile
    try {
      if (opened) this.#file?.close()
      file =
        opened || this.#file === undefined
          ? this.#disk.open(segmentName(target.number))
          : this.#file
      this.#openSegment = target
      this.#file = file
      file.append(batch)
    } catch (error) {
      if (!(error instanceof DiskFault)) throw error
      this.#fail(error)
      return
    }
    target.bytes += batch.length
    this.#written += batch.length
    this.#buffer.clear()
    const last = this.#buffer.sequence
    // Once this batch is durable, so are the checkpoint that begins the newest segment and all
    // compaction marks and moved entries that count here.
    const { oldestNeeded } = this.#segments
    const onSynced: Done = (fault) => {
      if (fault !== undefined) this.#fail(fault)
      else this.#onSynced(last, oldestNeeded)
    }
    // A file opened for the first time in this life may not be in its directory for good yet.
    file.sync((fault) => {
      if (fault === undefined && opened) this.#disk.syncDirectory(onSynced)
      else onSynced(fault)
    })
  }

  #onSynced(last: number, oldestNeeded: number): void {
    const inFlight = this.#inFlight ?? []
    this.#inFlight = undefined
    this.#durable = last
    // The disk works on the next batch while the CPU works on what this one allows.
    if (this.#waiting.length > 0) this.#writeBatch()
    // If that failed, the node has ended: what is durable now must not set anything going.
    for (const done of inFlight) done(this.#fault)
    this.#removeBelow(oldestNeeded)
    if (this.#inFlight === undefined && !this.#removing && this.#onClosed !== undefined)
      this.#closeFile()
  }

  /** One at a time, oldest first, each for good before the next: a crash never leaves a gap. */
  #removeBelow(oldestNeeded: number): void {
    const [oldest] = this.#segments.all
    if (this.#removing || this.#fault !== undefined) return
    if (oldest === undefined || oldest.number >= oldestNeeded) return
    this.#removing = true
    try {
      this.#disk.remove(segmentName(oldest.number))
    } catch (error) {
      if (!(error instanceof DiskFault)) throw error
      this.#fail(error)
      return
    }
    this.#segments.shift()
    this.#disk.syncDirectory((fault) => {
      this.#removing = false
      if (fault !== undefined) this.#fail(fault)
      else this.#removeBelow(oldestNeeded)
      if (!this.#removing && this.#inFlight === undefined && this.#onClosed !== undefined) {
        this.#closeFile()
      }
    })
  }

  /** Reads a record back, from the gathering batch when it is still there. */
  #read(run: RecordRun): EntryCursor {
    const target = this.#target()
    const pending = run.segment === target.number && run.offset >= target.bytes
    const at = run.offset - target.bytes
    const bytes = pending
      ? this.#buffer.view().slice(at, at + run.length)
      : this.#disk.read(segmentName(run.segment), run.offset, run.length)
    return cursorOf(bytes, run)
  }

  /** Final: what the disk holds is no longer known (fsyncgate), so nothing more is written. */
  #fail(fault: DiskFault): void {
    if (this.#fault !== undefined) return
    this.#fault = fault
    const waiting = [...(this.#inFlight ?? []), ...this.#waiting]
    this.#inFlight = undefined
    this.#waiting = []
    this.#removing = false
    for (const done of waiting) done(fault)
    if (this.#onClosed !== undefined) this.#closeFile()
  }

  #closeFile(): void {
    const done = this.#onClosed
    this.#onClosed = undefined
    this.#file?.close()
    this.#file = undefined
    done?.()
  }
}
