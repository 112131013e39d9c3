import { assert, panic } from '../../../base/platform/assert.ts'
import { type AppendFile, type Disk, DiskFault, type Done } from '../../../base/platform/disk.ts'
import type { LogId, ReplicaId } from '../../../base/protocol/ids.ts'
import { encodeSnapshotMetadata } from '../../raft/codec.ts'
import type { Entry, HardState, Index, RaftStart, SnapshotMetadata } from '../../raft/types.ts'
import { EntriesDamaged, segmentDamaged } from '../errors.ts'
import { CheckpointBudget } from './checkpoint-budget.ts'
import { GroupIndex, type IndexRange, type RecordPosition, type RecordRun } from './log-index.ts'
import {
  CHECKPOINT,
  CREATION,
  EntryCursor,
  HARD_STATE,
  HEADER_BYTES,
  RecordBuffer,
  RecordKind,
  RecordReader,
  TOMBSTONE,
  writeEntry
} from './log-records.ts'
import { type LogDamage, type RecoveredLog, readOnlyDisk, recover } from './log-recovery.ts'
import { type Segment, type Segments, segmentName } from './log-segments.ts'
import { verifySegments } from './log-verification.ts'

/*
 * The Raft logs of all groups of a node are one series of records in append-only segment files, so
 * one sync serves them all (docs/contributing/storage-format.md). Memory holds an index for each
 * group. LevelDB is not used, because it drops damaged records without an error, which could undo a
 * vote.
 *
 * A change updates the index at once, and its record is then:
 * - buffered: readable, but lost in a crash.
 * - in flight: `commit` has written its batch, and waits for the sync. Later records are buffered.
 * - durable: the callbacks of `commit` have been called.
 * - obsolete: replaced, or dropped after a flush. A segment without live records can be deleted.
 *
 * Invariants:
 * 1. A batch is written only after the previous one is durable. So only the last batch can be torn,
 *    and a bad record that a later batch follows is damage, which recovery reports instead of
 *    truncating it.
 * 2. Each segment begins with a checkpoint of all groups, so their terms, votes and tombstones
 *    outlive the segments before it.
 * 3. Segments are deleted oldest first, and only after the batch that made them obsolete is
 *    durable. Live entries that would keep an old segment are copied to the end (`moveOldest`).
 * 4. Only the newest segment can end in padding, which recovery takes for a torn batch.
 * 5. After an I/O error every commit fails, because the contents of the file are unknown.
 */

const SEGMENT_BYTES = 64 * 1024 * 1024
/**
 * A record takes no more entries once it has this size, because reading one entry reads them all.
 */
const RECORD_DATA_BYTES = 64 * 1024

export interface RecoveredGroup {
  readonly group: LogId
  /** 0 when only a tombstone is left. */
  readonly replica: ReplicaId
  /** No replica of this group with a smaller id may ever run here again. */
  readonly minReplica: ReplicaId
  /** Ends before the first hole, if damage has left any. */
  readonly start: Omit<RaftStart, 'applied'>
}

/** All that the log has of a group, also beyond a hole. */
export type GroupLayout = Readonly<
  Pick<GroupIndex, 'replica' | 'hardState' | 'snapshot' | 'last'>
> &
  Pick<GroupIndex, 'holes' | 'presentUpTo' | 'termAt' | 'termRuns'>

interface LogOptions {
  /** A new segment starts once the current one reaches this size. Default 64 MiB. */
  readonly segmentBytes?: number
  /** The records up to this sequence are known to have been durable. */
  readonly syncedSequence?: number
  /** Gets a fault for which no commit waits, such as one in deleting a segment. */
  readonly onFault?: (fault: DiskFault) => void
}

/**
 * Opens and recovers the log in `disk`, which may hold other files too. Throws LogCorrupt if the
 * log has a newer format or cannot be continued, and DiskFault for I/O errors. The caller must
 * handle all other `damage`.
 */
export function openLog(disk: Disk, options: LogOptions = {}): NodeLog {
  const recovered = recover(disk, options.syncedSequence ?? 0)
  if (recovered.damage.refusal !== undefined) throw recovered.damage.refusal
  return new NodeLog(recovered, options)
}

/** Opens what is left of a log, and leaves its files unchanged. It must not be committed. */
export function readLog(disk: Disk, syncedSequence: number): NodeLog {
  return new NodeLog(recover(readOnlyDisk(disk), syncedSequence), {})
}

/** The Raft log of all groups of a node. Changes become durable only through `commit`. */
export class NodeLog {
  readonly damage: LogDamage
  readonly #disk: Disk
  readonly #segmentBytes: number
  readonly #onFault: LogOptions['onFault']
  readonly #groups: Map<LogId, GroupIndex>
  /** The records in `#buffer` will be written to the newest of these segments. */
  readonly #segments: Segments
  readonly #buffer: RecordBuffer
  /**
   * The segment that `#file` writes to. When a new segment is started, this remains the previous
   * one until the next batch is written.
   */
  #openSegment: Segment | undefined
  #file: AppendFile | undefined
  #durable: number
  #written = 0
  readonly #checkpoints = new CheckpointBudget()
  /** The callbacks of the batch that is being synced, if there is one. */
  #inFlight: Done[] | undefined
  /** The callbacks of the buffered batch. */
  #waiting: Done[] = []
  /** Until the next checkpoint, only the segments before a gap may name the replicas. */
  #hasOpenGap: boolean
  #removing = false
  #fault: DiskFault | undefined
  #closed = false
  #onClosed: (() => void) | undefined

  constructor(recovered: RecoveredLog, { segmentBytes = SEGMENT_BYTES, onFault }: LogOptions) {
    const { disk, groups, segments, sequence, crc, damage } = recovered
    this.damage = damage
    this.#hasOpenGap = damage.mayHideReplicas
    this.#disk = disk
    this.#segmentBytes = segmentBytes
    this.#onFault = onFault
    this.#groups = groups
    this.#segments = segments
    this.#buffer = new RecordBuffer(sequence, crc)
    this.#durable = sequence
  }

  /** The last durable record's sequence number. Never decreases; sent to peers on connecting. */
  get durableSequence(): number {
    return this.#durable
  }

  get bytes(): number {
    return this.#segments.bytes
  }

  /** The records that wait in memory until the sync in progress has ended. */
  get bufferedBytes(): number {
    return this.#buffer.length
  }

  /** The bytes written since the log was opened. */
  get bytesWritten(): number {
    return this.#written
  }

  get segmentCount(): number {
    return this.#segments.all.length
  }

  get newestSegmentBytes(): number {
    return this.#segments.newest?.bytes ?? 0
  }

  groups(): readonly RecoveredGroup[] {
    return [...this.#groups.keys()].map((group) => this.group(group))
  }

  group(group: LogId): RecoveredGroup {
    const index = this.#groups.get(group) ?? panic(`the log has no group ${group}`)
    const { replica, minReplica, hardState, snapshot } = index
    const lastIndex = (index.holes()[0]?.from ?? index.last + 1) - 1
    const start = {
      hardState,
      snapshot,
      termRuns: index.termRuns().filter(([first]) => first <= lastIndex),
      lastIndex,
      configurations: index.configurations.filter(([at]) => at <= lastIndex),
      stable: { entries: this.entries.bind(this, group) }
    }
    return { group, replica, minReplica, start }
  }

  /** Returns undefined if the group has no replica. */
  layoutOf(group: LogId): GroupLayout | undefined {
    const index = this.#groups.get(group)
    return index?.alive ? index : undefined
  }

  /** The lowest replica id with which the group may be created, now or after a tombstone. */
  firstUnusedReplica(group: LogId): ReplicaId {
    const { replica = 0, minReplica = 0 } = this.#groups.get(group) ?? {}
    return Math.max(replica + 1, minReplica)
  }

  /** Starts a group's log at an initial configuration or a received snapshot. */
  create(group: LogId, replica: ReplicaId, snapshot: SnapshotMetadata, hardState: HardState): void {
    const creation = { replica, snapshot, hardState }
    this.#write(RecordKind.create, group, CREATION.encode(creation))
    this.#index(group).create(creation)
  }

  /** Appends consecutive entries, replacing any existing entries from the first index on. */
  append(group: LogId, entries: readonly Entry[]): void {
    const index = this.#live(group)
    for (let next = 0; next < entries.length;) next = this.#appendRecord(index, entries, next)
  }

  /** Stores consecutive entries in place of a hole, or of a part of it. */
  fill(group: LogId, entries: readonly Entry[]): void {
    const index = this.#live(group)
    const first = (entries[0] as Entry).index
    const end = first + entries.length
    assert(index.runsOf(first, end).length === 0, `entries ${first}..${end} are not a hole`)
    index.move(first, end, this.#writeEntries(RecordKind.moved, group, entries))
    index.rebuildTerms((run) => this.#read(run, group, run.first))
  }

  setHardState(group: LogId, hardState: HardState): void {
    const index = this.#live(group)
    this.#write(RecordKind.hardState, group, HARD_STATE.encode(hardState))
    index.hardState = hardState
  }

  /** Discards all entries of the group and continues after `snapshot`. */
  reset(group: LogId, snapshot: SnapshotMetadata): void {
    const index = this.#live(group)
    this.#write(RecordKind.reset, group, encodeSnapshotMetadata(snapshot))
    index.reset(snapshot)
  }

  /** Drops the entries up to `snapshot.index`. The state at that index must be durable. */
  compact(group: LogId, snapshot: SnapshotMetadata): void {
    const index = this.#live(group)
    if (snapshot.index <= index.snapshot.index) return
    this.#write(RecordKind.compact, group, encodeSnapshotMetadata(snapshot))
    index.compact(snapshot)
  }

  /**
   * Returns, for each group, the highest entry index in the old segments. A segment is old if the
   * segments after it total at least `bytes`, or if it would take that total far beyond. The newest
   * segment is never old.
   */
  oldEntries(bytes: number): ReadonlyMap<LogId, Index> {
    const first = this.#segments.firstOfNewest(bytes, this.#segmentBytes)
    const old = new Map<LogId, Index>()
    if (this.#segments.oldestNeeded >= first) return old
    for (const index of this.#groups.values()) {
      const last = index.lastBefore(first)
      if (last !== undefined) old.set(index.group, last)
    }
    return old
  }

  /**
   * Copies about `bytesMax` of live entries from the oldest segment in use to the end of the log,
   * so that the segment can be deleted. Only old segments qualify (see `oldEntries`), and only if
   * at most half of their bytes are live. Nothing is copied unless all live entries of that segment
   * fit into `roomBytes`. Returns the size of the records that were replaced.
   */
  moveOldest(bytes: number, bytesMax: number, roomBytes = Number.POSITIVE_INFINITY): number {
    const first = this.#segments.firstOfNewest(bytes, this.#segmentBytes)
    const oldest = this.#segments.segmentToEmpty(first, roomBytes)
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

  /** Begins a new segment, so that the newest one can become old. Does nothing amid a batch. */
  rotate(): void {
    assert(!this.#closed, 'the log is closed')
    if (this.#buffer.length === 0) this.#rotateAt(1)
  }

  /** Appends a record that changes nothing, so that the next commit raises `durableSequence`. */
  touch(): void {
    for (const { alive, group, hardState } of this.#groups.values()) {
      if (!alive) continue
      const { hasNews } = this.#checkpoints
      this.setHardState(group, hardState)
      this.#checkpoints.hasNews = hasNews
      return
    }
    this.#writeCheckpoint()
  }

  /**
   * Appends a checkpoint, which shows what the records before it had changed if they get damaged.
   * Skips it, and returns false, if there is too little news for its size. Call after each flush.
   */
  checkpoint(isFinal = false): boolean {
    assert(!this.#closed, 'the log is closed')
    if (this.#groups.size === 0 || !this.#checkpoints.isDue(this.#written, isFinal)) return false
    this.#writeCheckpoint()
    return true
  }

  /** Removes the group permanently. Replica ids below `minReplica` may not return. */
  tombstone(group: LogId, minReplica: ReplicaId): void {
    this.#write(RecordKind.tombstone, group, TOMBSTONE.encode(minReplica))
    this.#index(group).tombstone(minReplica)
  }

  /** Calls `done` when all earlier changes are durable. After a fault, every commit fails. */
  commit(done: Done): void {
    if (this.#fault !== undefined) done(this.#fault)
    else if (this.#buffer.length > 0) {
      this.#waiting.push(done)
      if (this.#inFlight === undefined) this.#writeBatch()
    } else if (this.#inFlight !== undefined) this.#inFlight.push(done)
    else done(undefined)
  }

  /**
   * Returns the entries [from, to) that fit into `bytesMax`, but at least one, even if not yet
   * durable. Throws EntriesDamaged.
   */
  entries(group: LogId, from: Index, to: Index, bytesMax: number): readonly Entry[] {
    const index = this.#live(group)
    assert(
      from > index.snapshot.index && to <= index.last + 1,
      `entries ${from}..${to} are not in the log`
    )
    const out: Entry[] = []
    let bytes = 0
    for (let at = from; at < to;) {
      const run = index.locate(at)
      const cursor = this.#read(run, group, at)
      const end = Math.min(to, run.end)
      for (let entry = cursor.next(); entry !== undefined && at < end; entry = cursor.next()) {
        if (entry.index < at) continue
        bytes += entry.data.length
        if (bytes > bytesMax && out.length > 0) return out
        out.push(entry)
        at++
      }
      assert(at === end, `entry ${at} is missing from the log record that should hold it`)
    }
    return out
  }

  /** The numbers of the oldest and the newest segment. */
  segmentRange(): readonly [number, number] {
    return [this.#segments.all[0]?.number ?? 0, this.#segments.newest?.number ?? 0]
  }

  /** Reads all files again, a part in each step. A step throws LogCorrupt or DiskFault. */
  verify(): Iterator<undefined> {
    return verifySegments(this.#disk, this.#segments)
  }

  close(done: () => void): void {
    assert(!this.#closed, 'the log is already closed')
    this.#closed = true
    this.#onClosed = done
    this.#closeIfIdle()
  }

  #index(group: LogId): GroupIndex {
    return this.#groups.getOrInsertComputed(group, () => new GroupIndex(group, this.#segments))
  }

  #live(group: LogId): GroupIndex {
    const index = this.#groups.get(group)
    if (!index?.alive) panic(`the log has no replica of group ${group}`)
    return index
  }

  /**
   * Encodes one record, starting at `entries[next]`. Returns the position of the first entry left
   * over.
   */
  #appendRecord(index: GroupIndex, entries: readonly Entry[], next: number): number {
    let count = 0
    for (let bytes = 0; next + count < entries.length && bytes < RECORD_DATA_BYTES; count++) {
      bytes += (entries[next + count] as Entry).data.length
    }
    const batch = count === entries.length ? entries : entries.slice(next, next + count)
    const first = (batch[0] as Entry).index
    index.addRecord(
      first,
      first + count,
      this.#writeEntries(RecordKind.entries, index.group, batch)
    )
    for (const entry of batch) index.add(entry)
    return next + count
  }

  /**
   * Copies one record's worth of entries to the end of the log. Returns the size of the records
   * that held them before.
   */
  #moveSome(index: GroupIndex, { from, to }: IndexRange): number {
    const batch = this.entries(index.group, from, to, RECORD_DATA_BYTES)
    const end = from + batch.length
    let bytes = 0
    for (const run of index.runsOf(from, end)) bytes += run.length
    index.move(from, end, this.#writeEntries(RecordKind.moved, index.group, batch))
    return bytes
  }

  /** `entries` must not be empty. */
  #writeEntries(kind: RecordKind, group: LogId, entries: readonly Entry[]): RecordPosition {
    const buffer = this.#buffer
    const at = this.#begin(kind, group)
    buffer.u64((entries[0] as Entry).index)
    buffer.u32(entries.length)
    for (const entry of entries) writeEntry(buffer, entry)
    const { number, bytes } = this.#target()
    return { segment: number, offset: bytes + at, length: buffer.end() }
  }

  #write(kind: RecordKind, group: LogId, payload: Uint8Array): void {
    this.#begin(kind, group)
    this.#buffer.raw(payload)
    this.#buffer.end()
  }

  /** Starts a record and returns its offset in the buffer. */
  #begin(kind: RecordKind, group: LogId): number {
    assert(!this.#closed, 'the log is closed')
    if (this.#buffer.length === 0) this.#rotateAt(this.#segmentBytes)
    this.#checkpoints.hasNews = true
    const at = this.#buffer.length
    this.#buffer.begin(kind, group)
    return at
  }

  #rotateAt(segmentBytes: number): void {
    const last = this.#segments.newest
    const full = last === undefined || last.bytes >= segmentBytes
    if (full) this.#segments.begin()
    // Only an empty segment needs a checkpoint. It is either new, or was left empty by a crash.
    if (!full && last.bytes > 0) return
    this.#buffer.begin(RecordKind.checkpoint, 0)
    this.#buffer.raw(this.#encodeCheckpoint())
    this.#buffer.end()
  }

  #writeCheckpoint(): void {
    const payload = this.#encodeCheckpoint()
    this.#write(RecordKind.checkpoint, 0, payload)
    this.#checkpoints.onWritten(payload.length, this.#written + this.#buffer.length)
  }

  #encodeCheckpoint(): Uint8Array {
    this.#hasOpenGap = false
    return CHECKPOINT.encode([...this.#groups.values()].map((index) => index.summary()))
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
          ? this.#disk.open(segmentName(target.number), 'padded')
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
    // Read `oldestNeeded` before the sync. A later batch may free more segments, which must not be
    // deleted until that batch is durable.
    const oldestNeeded = this.#hasOpenGap ? 0 : this.#segments.oldestNeeded
    const onSynced: Done = (fault) => {
      if (fault !== undefined) this.#fail(fault)
      else this.#onSynced(last, oldestNeeded)
    }
    // For a newly opened file, also sync the directory, because the file's name may not be durable
    // yet.
    file.sync((fault) => {
      if (fault === undefined && opened) this.#disk.syncDirectory(onSynced)
      else onSynced(fault)
    })
  }

  #onSynced(last: number, oldestNeeded: number): void {
    const inFlight = this.#inFlight ?? []
    this.#inFlight = undefined
    this.#durable = last
    // Start the next write first, so that the disk works while the callbacks run.
    if (this.#waiting.length > 0) this.#writeBatch()
    // Pass on any fault from the write just started, so that the callbacks start no new work on a
    // stopped node.
    for (const done of inFlight) done(this.#fault)
    this.#removeBelow(oldestNeeded)
    this.#closeIfIdle()
  }

  /** Deletes segments oldest first and syncs after each, so that a crash never leaves a gap. */
  #removeBelow(oldestNeeded: number): void {
    const [oldest] = this.#segments.all
    if (this.#removing || this.#fault !== undefined) return
    if (oldest === undefined || oldest.number >= oldestNeeded) return
    this.#removing = true
    try {
      const name = segmentName(oldest.number)
      if (this.#disk.size(name) >= 0) this.#disk.remove(name)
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
      this.#closeIfIdle()
    })
  }

  #read(run: RecordRun, group: LogId, from: Index): EntryCursor {
    const target = this.#target()
    const pending = run.segment === target.number && run.offset >= target.bytes
    const at = run.offset - target.bytes
    const bytes = pending
      ? this.#buffer.view().slice(at, at + run.length)
      : this.#disk.read(segmentName(run.segment), run.offset, run.length)
    const header = new RecordReader(bytes).at(0)
    const hasEntries = header?.kind === RecordKind.entries || header?.kind === RecordKind.moved
    if (hasEntries && header.length === run.length && header.group === group)
      return new EntryCursor(bytes.subarray(HEADER_BYTES))
    const reason = 'a record changed since it was written'
    throw new EntriesDamaged(
      segmentDamaged(segmentName(run.segment), run.offset, reason),
      group,
      from
    )
  }

  /** Fails all pending and later commits: after an I/O error, the disk contents are unknown. */
  #fail(fault: DiskFault): void {
    if (this.#fault !== undefined) return
    this.#fault = fault
    const waiting = [...(this.#inFlight ?? []), ...this.#waiting]
    this.#inFlight = undefined
    this.#waiting = []
    this.#removing = false
    for (const done of waiting) done(fault)
    if (this.#onClosed !== undefined) this.#closeIfIdle()
    else if (waiting.length === 0) this.#onFault?.(fault)
  }

  /** Completes `close` once no batch is being synced and no segment is being deleted. */
  #closeIfIdle(): void {
    const done = this.#onClosed
    if (done === undefined || this.#inFlight !== undefined || this.#removing) return
    this.#onClosed = undefined
    this.#file?.close()
    this.#file = undefined
    done()
  }
}
