import { assert } from '../../../base/platform/assert.ts'
import { probe } from '../../../base/platform/code-probe.ts'
import type { Disk } from '../../../base/platform/disk.ts'
import { equalBytes, Malformed } from '../../../base/protocol/bytes.ts'
import type { LogId } from '../../../base/protocol/ids.ts'
import { decodeSnapshotMetadata } from '../../raft/codec.ts'
import type { Entry } from '../../raft/types.ts'
import type { ClaimedEntries } from './damaged-records.ts'
import { LogGaps } from './log-gaps.ts'
import { GroupIndex, type RecordPosition, type RecordRun } from './log-index.ts'
import {
  CHECKPOINT,
  CREATION,
  EntryCursor,
  type GroupSummary,
  HARD_STATE,
  HEADER_BYTES,
  type RecordHeader,
  RecordKind,
  TOMBSTONE
} from './log-records.ts'
import { type Segments, segmentName } from './log-segments.ts'

/**
 * Builds the indexes of the groups from the valid records of a log. Its methods throw Malformed or
 * AssertionError if the records contradict each other.
 */
export class RecordReplay {
  readonly groups = new Map<LogId, GroupIndex>()
  readonly gaps = new LogGaps()
  readonly #disk: Disk
  readonly #segments: Segments
  #isFirstRecord = true

  constructor(disk: Disk, segments: Segments) {
    this.#disk = disk
    this.#segments = segments
  }

  add(header: RecordHeader, payload: Uint8Array, position: RecordPosition): void {
    if (header.kind === RecordKind.checkpoint) this.#replayCheckpoint(CHECKPOINT.decode(payload))
    else if (header.kind === RecordKind.entries || header.kind === RecordKind.moved)
      this.#replayEntries(header, payload, position)
    else this.#replayChange(header, payload)
    this.#isFirstRecord = false
  }

  onGap(): void {
    for (const index of this.groups.values()) this.#rebuildTerms(index)
    this.gaps.onGap(this.groups.values())
  }

  /** Returns false if the record cannot be what it claims to be. */
  onDamagedEntries(index: GroupIndex, claimed: ClaimedEntries): boolean {
    this.#rebuildTerms(index)
    return this.gaps.onDamagedEntries(index, claimed)
  }

  finish(): void {
    for (const index of this.groups.values()) {
      this.#rebuildTerms(index)
      // A torn batch may keep entries or a snapshot but lose the hard state with the new term. It
      // is safe to adopt that term without a vote, because a vote is sent only after it is durable.
      const term = Math.max(index.lastTerm, index.snapshot.term)
      if (index.alive && term > index.hardState.term) {
        probe('storage: a term is recovered without its hard state')
        index.hardState = { term, vote: 0 }
      }
    }
  }

  #replayCheckpoint(summaries: readonly GroupSummary[]): void {
    const { gaps } = this
    for (const summary of summaries) {
      const index = this.#index(summary.group)
      if (this.#isFirstRecord) index.restore(summary)
      else if (gaps.isOpen || gaps.isEndUnknown(index.group)) gaps.adopt(index, summary)
      const same = index.replica === summary.replica && index.minReplica === summary.minReplica
      assert(
        same && index.last === summary.last,
        `the checkpoint of group ${summary.group} does not match the earlier records`
      )
      assert(
        index.snapshot.index === summary.snapshot.index,
        `the checkpoint has the wrong snapshot index for group ${summary.group}`
      )
      index.hardState = summary.hardState
      if (this.#isFirstRecord) gaps.unchangedEnds.add(index.group)
      else gaps.afterCheckpoint(index, index.presentUpTo(index.last) < index.last)
    }
    assert(
      summaries.length === this.groups.size,
      'the checkpoint and the earlier records have different numbers of groups'
    )
    gaps.isOpen = false
  }

  #replayEntries(header: RecordHeader, payload: Uint8Array, position: RecordPosition): void {
    const index = this.#index(header.group)
    const cursor = new EntryCursor(payload)
    const { first, count } = cursor
    this.gaps.beforeChange(index)
    const isEndUnknown = this.gaps.isEndUnknown(index.group)
    if (header.kind === RecordKind.entries) {
      this.gaps.unchangedEnds.delete(index.group)
      const entry = isEndUnknown ? new EntryCursor(payload).next() : undefined
      if (entry !== undefined) this.gaps.beforeEntries(index, entry)
      index.addRecord(first, first + count, position)
      for (const entry of cursor) index.add(entry)
      return
    }
    // After a gap, the moved copies may be of entries that replaced those which the index knows.
    if (isEndUnknown) return
    const moved = [...cursor]
    for (const run of index.runsOf(first, first + count)) this.#compare(run, moved)
    index.move(first, first + count, position)
  }

  /** Checks that the moved copies equal the original entries that are still in `run`. */
  #compare(run: RecordRun, moved: readonly Entry[]): void {
    const first = (moved[0] as Entry).index
    for (const original of this.#cursorAt(run)) {
      const copy = moved[original.index - first]
      if (copy === undefined || original.index < run.first || original.index >= run.end) continue
      const same = original.term === copy.term && original.kind === copy.kind
      assert(
        same && equalBytes(original.data, copy.data),
        `the two copies of entry ${copy.index} differ`
      )
    }
  }

  /** Skips the checksum, which was verified when the record was replayed. */
  #cursorAt({ segment, offset, length }: RecordPosition): EntryCursor {
    const bytes = this.#disk.read(segmentName(segment), offset, length)
    return new EntryCursor(bytes.subarray(HEADER_BYTES))
  }

  #rebuildTerms(index: GroupIndex): void {
    if (index.hasMoved) index.rebuildTerms((run) => this.#cursorAt(run))
  }

  #replayChange(header: RecordHeader, payload: Uint8Array): void {
    const { gaps } = this
    const index = this.#index(header.group)
    if (header.kind === RecordKind.create || header.kind === RecordKind.tombstone)
      gaps.beforeReplacement(index)
    else {
      gaps.beforeChange(index)
      assert(index.alive, 'the group has no replica')
    }
    switch (header.kind) {
      case RecordKind.create:
        index.create(CREATION.decode(payload))
        break
      case RecordKind.hardState:
        index.hardState = HARD_STATE.decode(payload)
        gaps.onHardState(index.group)
        break
      case RecordKind.reset:
        index.reset(decodeSnapshotMetadata(payload))
        gaps.onReset(index.group)
        break
      case RecordKind.compact:
        if (gaps.isEndUnknown(index.group)) gaps.compact(index, decodeSnapshotMetadata(payload))
        else index.compact(decodeSnapshotMetadata(payload))
        break
      case RecordKind.tombstone:
        index.tombstone(TOMBSTONE.decode(payload))
        break
      default:
        throw new Malformed(`record kind ${header.kind} is unknown`)
    }
  }

  #index(group: LogId): GroupIndex {
    return this.groups.getOrInsertComputed(group, () => new GroupIndex(group, this.#segments))
  }
}
