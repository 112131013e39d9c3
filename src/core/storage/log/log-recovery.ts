import { AssertionError, assert } from '../../../base/platform/assert.ts'
import { probe } from '../../../base/platform/code-probe.ts'
import type { Disk } from '../../../base/platform/disk.ts'
import { equalBytes, Malformed } from '../../../base/protocol/bytes.ts'
import type { LogId } from '../../../base/protocol/ids.ts'
import { groupName } from '../../../base/protocol/ids.ts'
import { decodeSnapshotMetadata } from '../../raft/codec.ts'
import type { Entry, Index } from '../../raft/types.ts'
import { segmentDamaged, segmentTooNew } from '../errors.ts'
import { GroupIndex, type RecordPosition, type RecordRun } from './log-index.ts'
import {
  decodeCheckpoint,
  decodeCreate,
  decodeHardState,
  decodeTombstone,
  EntryCursor,
  type GroupSummary,
  HEADER_BYTES,
  RECORD_VERSION,
  type RecordHeader,
  RecordKind,
  RecordReader
} from './log-records.ts'
import { type Segment, Segments } from './log-segments.ts'

export interface RecoveredLog {
  readonly groups: Map<LogId, GroupIndex>
  readonly segments: Segments
  /** The sequence and checksum of the last record. Both are 0 for an empty log. */
  readonly sequence: number
  readonly crc: number
}

const NAME = /^log-(\d{12})\.segment$/

export const segmentName = (number: number): string =>
  `log-${String(number).padStart(12, '0')}.segment`

/**
 * Replays all segments and durably truncates a torn last batch. Throws LogCorrupt for any damage
 * that a crash cannot explain.
 */
export function recover(disk: Disk): RecoveredLog {
  const segments = new Segments(findSegments(disk))
  const { newest } = segments
  const replay = new Replay(disk, segments)
  for (const segment of segments.all) replay.segment(segment, segment === newest)
  replay.finish()
  // Sync the newest batch: Raft treats it as durable, but it may be only in the page cache.
  // `settle` rewrites it first, because Linux marks pages clean after a failed sync.
  if (newest !== undefined) disk.settle(segmentName(newest.number), replay.newestBatchAt)
  return { groups: replay.groups, segments, sequence: replay.sequence, crc: replay.crc }
}

function findSegments(disk: Disk): Segment[] {
  const segments: Segment[] = []
  for (const name of disk.list()) {
    const number = NAME.exec(name)?.[1]
    if (number !== undefined) segments.push({ number: Number(number), bytes: disk.size(name) })
  }
  segments.sort((a, b) => a.number - b.number)
  for (const [i, segment] of segments.entries()) {
    const expected = (segments[0] as Segment).number + i
    if (segment.number !== expected)
      throw segmentDamaged(segmentName(expected), 0, 'the file is missing')
  }
  return segments
}

class Replay {
  readonly groups = new Map<LogId, GroupIndex>()
  sequence = 0
  crc = 0
  /** The offset of the newest batch in the segment read last. */
  newestBatchAt = 0
  #batch = 0
  /**
   * The first record has no predecessor, so its `sequence` and `previous` fields cannot be checked.
   */
  #isFirstRecord = true
  readonly #disk: Disk
  readonly #segments: Segments
  #file = ''

  constructor(disk: Disk, segments: Segments) {
    this.#disk = disk
    this.#segments = segments
  }

  /** Replays one segment. Only the newest can have a torn end. */
  segment(segment: Segment, newest: boolean): void {
    this.#file = segmentName(segment.number)
    const bytes = this.#disk.read(this.#file, 0, segment.bytes)
    // A segment's first record is synced before the next segment is created and before the previous
    // one is deleted. So that record can be torn only in the newest segment, and only if the
    // previous one, if any, still exists.
    const mayBeginTorn = newest && (!this.#isFirstRecord || segment.number === 1)
    if (bytes.length === 0 && !mayBeginTorn) throw this.#damaged(0, 'the file is empty')
    const reader = new RecordReader(bytes)
    let offset = 0
    this.newestBatchAt = 0
    while (offset < bytes.length) {
      const header = reader.at(offset)
      if (header === undefined || (newest && this.#isStale(header))) {
        this.#checkTorn(reader, offset, offset > 0 ? newest : mayBeginTorn)
        probe('storage: a torn batch is truncated')
        if (offset === 0) probe('storage: a torn segment is truncated to nothing')
        this.#disk.truncate(this.#file, offset)
        break
      }
      this.#checkChain(header, offset)
      const payload = bytes.subarray(offset + HEADER_BYTES, offset + header.length)
      this.#replay(header, payload, segment.number, offset)
      offset += header.length
    }
    segment.bytes = offset
  }

  finish(): void {
    for (const index of this.groups.values()) {
      if (!index.isComplete()) {
        throw segmentDamaged(this.#file, 0, `entries of ${groupName(index.group)} are missing`)
      }
      if (index.hasMoved) this.#rebuildTerms(index)
      // A torn batch may keep entries or a snapshot but lose the hard state with the new term. It
      // is safe to adopt that term without a vote, because a vote is sent only after it is durable.
      const term = Math.max(index.lastTerm, index.snapshot.term)
      if (index.alive && term > index.hardState.term) {
        probe('storage: a term is recovered without its hard state')
        index.hardState = { term, vote: 0 }
      }
    }
  }

  /**
   * Throws LogCorrupt unless the bad record at `offset` can be a torn write. A batch is written
   * only after the previous one is synced, so any record of a later batch proves that the bad
   * record was durable and is now damaged.
   */
  #checkTorn(reader: RecordReader, offset: number, mayBeTorn: boolean): void {
    const bad = this.sequence + 1
    if (!mayBeTorn)
      throw segmentDamaged(this.#file, offset, `record ${bad} does not match its checksum`)
    const size = reader.bytes.length
    const upTo = bad + Math.floor((size - offset) / HEADER_BYTES)
    let at = offset + 1
    while (at + HEADER_BYTES <= size) {
      const header = reader.isPlausible(at, bad, upTo) ? reader.at(at) : undefined
      if (header !== undefined && header.batch > bad) {
        const proof = `but record ${header.sequence} of a later batch follows`
        throw this.#damaged(offset, `record ${bad} does not match its checksum, ${proof}`)
      }
      at += header?.length ?? 1
    }
  }

  /**
   * Whether the record is old data, which a crash can leave in a sector that was not yet
   * overwritten.
   */
  #isStale({ sequence }: RecordHeader): boolean {
    return !this.#isFirstRecord && sequence <= this.sequence
  }

  /**
   * Throws unless the record's `sequence`, `batch` and `previous` fields follow from the record
   * before it. Also throws if a segment does not start with a checkpoint.
   */
  #checkChain(header: RecordHeader, offset: number): void {
    const { sequence, batch, previous, kind, version, crc } = header
    if (version !== RECORD_VERSION) throw segmentTooNew(this.#file, version)
    const follows = sequence === this.sequence + 1 && previous === this.crc
    if (!follows && !this.#isFirstRecord)
      throw this.#damaged(offset, `record ${sequence} does not follow the previous record`)
    if (batch !== sequence && batch !== this.#batch) {
      throw this.#damaged(
        offset,
        `record ${sequence} belongs to batch ${batch}, not ${this.#batch}`
      )
    }
    const checkpoint = kind === RecordKind.checkpoint && batch === sequence
    if (offset === 0 && !checkpoint) throw this.#damaged(0, 'the checkpoint is missing')
    if (batch === sequence) this.newestBatchAt = offset
    this.#batch = batch
    this.sequence = sequence
    this.crc = crc
  }

  #replay(header: RecordHeader, payload: Uint8Array, segment: number, offset: number): void {
    try {
      if (header.kind === RecordKind.checkpoint) this.#replayCheckpoint(decodeCheckpoint(payload))
      else if (header.kind === RecordKind.entries || header.kind === RecordKind.moved) {
        this.#replayEntries(header, payload, { segment, offset, length: header.length })
      } else this.#replayChange(header, payload)
      this.#isFirstRecord = false
    } catch (error) {
      // The input is a file, so a failed assertion in the index means damage, not a bug.
      if (!(error instanceof Malformed || error instanceof AssertionError)) throw error
      throw this.#damaged(offset, `record ${header.sequence} is invalid (${error.message})`)
    }
  }

  #replayCheckpoint(summaries: readonly GroupSummary[]): void {
    if (this.#isFirstRecord) {
      for (const summary of summaries) this.#index(summary.group).restore(summary)
      return
    }
    assert(
      summaries.length === this.groups.size,
      'the checkpoint and the earlier records have different numbers of groups'
    )
    for (const summary of summaries) {
      const index = this.groups.get(summary.group)
      const same = index?.replica === summary.replica && index.minReplica === summary.minReplica
      assert(
        same && index.last === summary.last,
        `the checkpoint of group ${summary.group} does not match the earlier records`
      )
      assert(
        index.snapshot.index === summary.snapshot.index,
        `the checkpoint has the wrong snapshot index for group ${summary.group}`
      )
      index.hardState = summary.hardState
    }
  }

  #replayEntries(header: RecordHeader, payload: Uint8Array, position: RecordPosition): void {
    const index = this.#index(header.group)
    const cursor = new EntryCursor(payload)
    const { first, count } = cursor
    if (header.kind === RecordKind.entries) {
      index.addRecord(first, first + count, position)
      for (const entry of cursor) index.add(entry)
      return
    }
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
    const snapshot = index.snapshot.index
    const runs = index.runsOf(snapshot + 1, index.last + 1)
    try {
      index.rebuildTerms(this.#entriesOf(runs, snapshot))
    } catch (error) {
      if (!(error instanceof AssertionError)) throw error
      throw this.#damaged(0, `entries of ${groupName(index.group)} are invalid (${error.message})`)
    }
  }

  *#entriesOf(runs: readonly RecordRun[], snapshot: Index): Generator<Entry, void> {
    for (const run of runs) {
      for (const entry of this.#cursorAt(run)) {
        const { index } = entry
        if (index > snapshot && index >= run.first && index < run.end) yield entry
      }
    }
  }

  #replayChange(header: RecordHeader, payload: Uint8Array): void {
    const index = this.#index(header.group)
    assert(
      index.alive || header.kind === RecordKind.create || header.kind === RecordKind.tombstone,
      'the group has no replica'
    )
    switch (header.kind) {
      case RecordKind.create:
        index.create(decodeCreate(payload))
        break
      case RecordKind.hardState:
        index.hardState = decodeHardState(payload)
        break
      case RecordKind.reset:
        index.reset(decodeSnapshotMetadata(payload))
        break
      case RecordKind.compact:
        index.compact(decodeSnapshotMetadata(payload))
        break
      case RecordKind.tombstone:
        index.tombstone(decodeTombstone(payload))
        break
      default:
        throw new Malformed(`record kind ${header.kind} is unknown`)
    }
  }

  #index(group: LogId): GroupIndex {
    let index = this.groups.get(group)
    if (index === undefined) {
      index = new GroupIndex(group, this.#segments)
      this.groups.set(group, index)
    }
    return index
  }

  #damaged(offset: number, reason: string): Error {
    return segmentDamaged(this.#file, offset, reason)
  }
}

/** Verifies a record that was read back and returns its entries. Throws LogCorrupt. */
export function cursorOf(bytes: Uint8Array, position: RecordPosition): EntryCursor {
  const header = new RecordReader(bytes).at(0)
  const hasEntries = header?.kind === RecordKind.entries || header?.kind === RecordKind.moved
  if (header?.length !== position.length || !hasEntries) {
    throw damagedAt(position, 'a record changed since it was written')
  }
  try {
    return new EntryCursor(bytes.subarray(HEADER_BYTES))
  } catch (error) {
    if (!(error instanceof Malformed)) throw error
    throw damagedAt(position, error.message)
  }
}

const damagedAt = ({ segment, offset }: RecordPosition, reason: string): Error =>
  segmentDamaged(segmentName(segment), offset, reason)

/** Wraps `disk` so that opening a log repairs it only in memory and leaves the files unchanged. */
export function readOnlyDisk(disk: Disk): Disk {
  const truncated = new Map<string, number>()
  const size = (name: string): number => truncated.get(name) ?? disk.size(name)
  const refuse = (): never => {
    assert(false, 'cannot write to a read-only disk')
  }
  return {
    list: () => disk.list(),
    size,
    read: (name, offset, length) => {
      return disk.read(name, offset, Math.max(0, Math.min(length, size(name) - offset)))
    },
    truncate: (name, bytes) => void truncated.set(name, bytes),
    settle: () => {},
    space: () => disk.space(),
    open: refuse,
    remove: refuse,
    replace: refuse,
    syncDirectory: refuse
  }
}
