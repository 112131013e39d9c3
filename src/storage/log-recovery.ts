import { AssertionError, assert } from '../platform/assert.ts'
import { probe } from '../platform/code-probe.ts'
import type { Disk } from '../platform/disk.ts'
import { equalBytes, Malformed } from '../protocol/bytes.ts'
import type { GroupId } from '../protocol/ids.ts'
import { decodeSnapshotMetadata } from '../raft/codec.ts'
import type { Entry, Index } from '../raft/types.ts'
import { segmentDamaged, segmentTooNew } from './errors.ts'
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
  readonly groups: Map<GroupId, GroupIndex>
  readonly segments: Segments
  /** Number and checksum of the last record; 0, 0 when there is none. */
  readonly sequence: number
  readonly crc: number
}

const NAME = /^log-(\d{12})\.segment$/

export const segmentName = (number: number): string =>
  `log-${String(number).padStart(12, '0')}.segment`

/**
 * Reads all segments of `disk`, oldest first, and cuts what a crash left of the last batch
 * (durably) before it returns. Throws LogCorrupt when anything is damaged that a crash cannot have
 * damaged.
 */
export function recover(disk: Disk): RecoveredLog {
  const segments = new Segments(findSegments(disk))
  const { newest } = segments
  const replay = new Replay(disk, segments)
  for (const segment of segments.all) replay.segment(segment, segment === newest)
  replay.finish()
  // What a dead process wrote and never synced is in the cache only; from here on it counts as
  // durable.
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

/** The state of one pass over the segments. */
class Replay {
  readonly groups = new Map<GroupId, GroupIndex>()
  sequence = 0
  crc = 0
  /** Where the newest batch begins in the segment read last. */
  newestBatchAt = 0
  #batch = 0
  /** Nothing was read yet: the first record's number and chain are taken as they are. */
  #isFirstRecord = true
  readonly #disk: Disk
  readonly #segments: Segments
  #file = ''

  constructor(disk: Disk, segments: Segments) {
    this.#disk = disk
    this.#segments = segments
  }

  /** Replays one segment; `newest` says that a crash may have torn its end. */
  segment(segment: Segment, newest: boolean): void {
    this.#file = segmentName(segment.number)
    const bytes = this.#disk.read(this.#file, 0, segment.bytes)
    // Older segments go only once this one's checkpoint is durable, and a newer one comes only
    // then.
    const mayBeginTorn = newest && (!this.#isFirstRecord || segment.number === 1)
    if (bytes.length === 0 && !mayBeginTorn) throw this.#damaged(0, 'it is empty')
    const reader = new RecordReader(bytes)
    let offset = 0
    this.newestBatchAt = 0
    while (offset < bytes.length) {
      const header = reader.at(offset)
      if (header === undefined || (newest && this.#isStale(header))) {
        this.#checkTorn(reader, offset, offset > 0 ? newest : mayBeginTorn)
        probe('storage: cuts a torn batch')
        if (offset === 0) probe('storage: begins a torn segment anew')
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

  /** Checks what holds only once all was read. */
  finish(): void {
    for (const index of this.groups.values()) {
      if (!index.isComplete()) {
        throw segmentDamaged(this.#file, 0, `entries of group ${index.group} are in no segment`)
      }
      if (index.hasMoved) this.#rebuildTerms(index)
      // The torn part of a batch may have held the hard state that went with entries or a mark that
      // survived. A term seen is a term entered: that never breaks a promise, for no vote of that
      // term can have been sent before its record was durable.
      const term = Math.max(index.lastTerm, index.snapshot.term)
      if (index.alive && term > index.hardState.term) {
        probe('storage: a term outlived the vote in it')
        index.hardState = { term, vote: 0 }
      }
    }
  }

  /**
   * A bad record at `offset` is what a crash left only if it belongs to the newest batch. The batch
   * after it is written only when it is synced, so any record of a later batch proves that this one
   * was durable once.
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
        const proof = `yet record ${header.sequence} of a later batch follows`
        throw this.#damaged(offset, `record ${bad} does not match its checksum, ${proof}`)
      }
      at += header?.length ?? 1
    }
  }

  /**
   * A sector that a crash kept from the disk shows what stood there before: an older part of the
   * log may, by its place, begin with a whole record.
   */
  #isStale({ sequence }: RecordHeader): boolean {
    return !this.#isFirstRecord && sequence <= this.sequence
  }

  /** Numbers, batches and checksums must chain; every segment begins a batch with a checkpoint. */
  #checkChain(header: RecordHeader, offset: number): void {
    const { sequence, batch, previous, kind, version, crc } = header
    if (version !== RECORD_VERSION) throw segmentTooNew(this.#file, version)
    const follows = sequence === this.sequence + 1 && previous === this.crc
    if (!follows && !this.#isFirstRecord)
      throw this.#damaged(offset, `record ${sequence} breaks the chain`)
    if (batch !== sequence && batch !== this.#batch) {
      throw this.#damaged(offset, `record ${sequence} is of batch ${batch}, after ${this.#batch}`)
    }
    const checkpoint = kind === RecordKind.checkpoint && batch === sequence
    if (offset === 0 && !checkpoint) throw this.#damaged(0, 'it does not begin with a checkpoint')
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
      // An assertion of the index is not our mistake here: the input is a file.
      if (!(error instanceof Malformed || error instanceof AssertionError)) throw error
      throw this.#damaged(offset, `record ${header.sequence} makes no sense (${error.message})`)
    }
  }

  #replayCheckpoint(summaries: readonly GroupSummary[]): void {
    if (this.#isFirstRecord) {
      for (const summary of summaries) this.#index(summary.group).restore(summary)
      return
    }
    assert(summaries.length === this.groups.size, 'the checkpoint has other groups')
    for (const summary of summaries) {
      const index = this.groups.get(summary.group)
      const same = index?.replica === summary.replica && index.minReplica === summary.minReplica
      assert(
        same && index.last === summary.last,
        `the checkpoint differs in group ${summary.group}`
      )
      assert(
        index.snapshot.index === summary.snapshot.index,
        `the mark differs in group ${summary.group}`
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

  /** Where both copies of an entry are still here they must be one entry. */
  #compare(run: RecordRun, moved: readonly Entry[]): void {
    const first = (moved[0] as Entry).index
    for (const original of this.#cursorAt(run)) {
      const copy = moved[original.index - first]
      if (copy === undefined || original.index < run.first || original.index >= run.end) continue
      const same = original.term === copy.term && original.kind === copy.kind
      assert(
        same && equalBytes(original.data, copy.data),
        `entry ${copy.index} is here in two forms`
      )
    }
  }

  /** A record that was replayed before, so that its checksum is known to hold. */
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
      throw this.#damaged(0, `entries of group ${index.group} make no sense (${error.message})`)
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
      'dead'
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
        throw new Malformed(`unknown kind ${header.kind}`)
    }
  }

  #index(group: GroupId): GroupIndex {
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

/** The entries of the record at `place`, as `bytes` show it now. Throws LogCorrupt. */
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

/**
 * `disk` for whoever only reads its log: what opening a log repairs is repaired in memory, and the
 * files stay as they are.
 */
export function readOnlyDisk(disk: Disk): Disk {
  const truncated = new Map<string, number>()
  const size = (name: string): number => truncated.get(name) ?? disk.size(name)
  const refuse = (): never => assertUnchanged()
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

function assertUnchanged(): never {
  assert(false, 'a disk that is only read is written to')
}
