import { AssertionError, assert } from '../../../base/platform/assert.ts'
import { probe } from '../../../base/platform/code-probe.ts'
import { type Disk, overrideDisk, PADDING_BYTE } from '../../../base/platform/disk.ts'
import { Malformed } from '../../../base/protocol/bytes.ts'
import { groupName, type LogId } from '../../../base/protocol/ids.ts'
import type { Loss } from '../../raft/types.ts'
import { flipBit } from '../disk/flipped-bit.ts'
import { type LogCorrupt, logTruncated, segmentDamaged, segmentTooNew } from '../errors.ts'
import {
  CORRECTABLE_BYTES,
  claimedEntries,
  findFlippedBit,
  possibleHeaders,
  readAroundFaults,
  recordsAfter
} from './damaged-records.ts'
import type { GroupIndex, RecordPosition } from './log-index.ts'
import {
  HEADER_BYTES,
  RECORD_VERSION,
  type RecordHeader,
  RecordKind,
  RecordReader
} from './log-records.ts'
import { type Segment, Segments, segmentName } from './log-segments.ts'
import { RecordReplay } from './record-replay.ts'

/** The damage that was found when a log was opened. */
export interface LogDamage {
  /** One for each damaged place. */
  readonly findings: readonly string[]
  readonly losses: ReadonlyMap<LogId, Loss>
  /** The groups that got no entries since the oldest segment began. */
  readonly unchangedEnds: ReadonlySet<LogId>
  /** Whether the lost records may have created or replaced replicas. */
  readonly mayHideReplicas: boolean
  /** Set if the log is good for reading only. */
  readonly refusal: LogCorrupt | undefined
}

export interface RecoveredLog {
  /** Returns the records with their flipped bits corrected. */
  readonly disk: Disk
  readonly groups: Map<LogId, GroupIndex>
  readonly segments: Segments
  /**
   * The sequence and checksum of the last record. Both are 0 for an empty log. After a gap at the
   * end, the sequence is an upper bound, and nothing checks the checksum.
   */
  readonly sequence: number
  readonly crc: number
  readonly damage: LogDamage
}

const NAME = /^log-(\d{12})\.segment$/
/** So many missing files mean that a foreign file has the name of a segment. */
const MISSING_SEGMENTS_MAX = 64
const INVALID_MOVES = 'the moved entries are invalid'

/**
 * Replays all segments and durably truncates a torn last batch. The records up to `syncedSequence`
 * are known to have been durable. Throws LogCorrupt if valid records contradict each other.
 */
export function recover(disk: Disk, syncedSequence: number): RecoveredLog {
  const segments = new Segments(findSegments(disk))
  const { newest } = segments
  const scan = new SegmentScan(disk, segments, syncedSequence)
  for (const segment of segments.all) scan.read(segment, segment === newest)
  const log = scan.finish()
  if (newest === undefined) return log
  // A record after a gap needs a checkpoint before it, and must not share a damaged page.
  if (scan.endsInGap && newest.bytes > 0) segments.begin()
  // Sync the newest batch: Raft treats it as durable, but it may be only in the page cache.
  // `settle` rewrites it first, because Linux marks pages clean after a failed sync.
  else disk.settle(segmentName(newest.number), scan.newestBatchAt)
  return log
}

/** A file that is missing between two others counts as empty. */
function findSegments(disk: Disk): Segment[] {
  const numbers = disk.list().flatMap((name) => NAME.exec(name)?.slice(1).map(Number) ?? [])
  const segments: Segment[] = []
  for (const number of numbers.sort((a, b) => a - b)) {
    const expected = (segments.at(-1)?.number ?? number - 1) + 1
    if (number - expected > MISSING_SEGMENTS_MAX)
      throw segmentDamaged(segmentName(expected), 0, 'the file is missing')
    for (let missing = expected; missing < number; missing++)
      segments.push({ number: missing, bytes: 0 })
    segments.push({ number, bytes: disk.size(segmentName(number)) })
  }
  return segments
}

/** Follows the chain of records through the segments, and tells torn writes from damage. */
class SegmentScan {
  /** The offset of the newest batch in the segment read last. */
  newestBatchAt = 0
  #sequence = 0
  #crc = 0
  #batch = 0
  /**
   * How the next record must follow: after `entries`, which are damaged, only by its sequence, and
   * after a `gap` or at the `start` by any higher one.
   */
  #after: 'start' | 'record' | 'entries' | 'gap' = 'start'
  /** The size of the gap since the last valid record. It is Infinity if a file is missing. */
  #gapBytes = 0
  #file = ''
  readonly #disk: Disk
  readonly #segments: Segments
  readonly #syncedSequence: number
  readonly #replay: RecordReplay
  readonly #findings: string[] = []
  /** By file. */
  readonly #flippedBits = new Map<string, number[]>()

  constructor(disk: Disk, segments: Segments, syncedSequence: number) {
    const read: Disk['read'] = (name, offset, length) => {
      const bytes = disk.read(name, offset, length)
      for (const bit of this.#flippedBits.get(name) ?? []) flipBit(bytes, bit - offset * 8)
      return bytes
    }
    this.#disk = overrideDisk(disk, { read })
    this.#segments = segments
    this.#syncedSequence = syncedSequence
    this.#replay = new RecordReplay(this.#disk, segments)
  }

  get endsInGap(): boolean {
    return this.#after === 'gap'
  }

  /** Only the newest segment can have a torn end. */
  read(segment: Segment, isNewest: boolean): void {
    const { number, bytes: size } = segment
    this.#file = segmentName(number)
    this.newestBatchAt = 0
    // A segment's first record is synced before the next segment is created and before the previous
    // one is deleted. So that record can be torn only in the newest segment, and only if the
    // previous one, if any, still exists.
    const mayBeginTorn = isNewest && (this.#after !== 'start' || number === 1)
    if (size === 0) {
      if (!mayBeginTorn) this.#onGap(0, Infinity, 'the file is empty or missing')
      return
    }
    const { bytes, unreadableEnd } = readAroundFaults(this.#disk, this.#file, size)
    const reader = new RecordReader(bytes)
    for (let offset = 0; offset < size;) {
      const header = reader.at(offset)
      if (header !== undefined && !this.#isStale(header)) {
        this.#add(header, reader, { segment: number, offset, length: header.length })
        offset += header.length
        continue
      }
      const isAtEnd = (offset > 0 ? isNewest : mayBeginTorn) && offset >= unreadableEnd
      const isTorn = isAtEnd && this.#mayBeTorn(reader, offset)
      if (this.#correct(reader, offset, isTorn)) continue
      if (isTorn) return this.#truncate(segment, offset)
      offset = this.#skipEntries(reader, offset) ?? this.#skipGap(reader, offset)
    }
  }

  finish(): RecoveredLog {
    const { groups, gaps } = this.#replay
    const isEndLost = this.endsInGap && (this.#sequence === 0 || this.#gapBytes === Infinity)
    // No sequence may be used twice, so a gap at the end counts as all the records that fit in it.
    const sequence = this.#sequence + (isEndLost ? 0 : Math.floor(this.#gapBytes / HEADER_BYTES))
    const isCutShort = sequence < this.#syncedSequence
    const refusal = this.#refusal(isEndLost, isCutShort)
    this.#checked(0, INVALID_MOVES, () => {
      if (isCutShort) this.#replay.onGap()
      this.#replay.finish()
    })
    const losses = new Map<LogId, Loss>()
    for (const index of groups.values()) {
      const loss = gaps.lossOf(index)
      if (loss !== undefined) losses.set(index.group, loss)
    }
    const { unchangedEnds } = gaps
    const damage = {
      findings: this.#findings,
      losses,
      unchangedEnds,
      mayHideReplicas: gaps.isOpen,
      refusal
    }
    const end = { sequence, crc: this.#crc }
    return { disk: this.#disk, groups, segments: this.#segments, ...end, damage }
  }

  #refusal(isEndLost: boolean, isCutShort: boolean): LogCorrupt | undefined {
    if (isEndLost) return this.#damaged(0, 'the end of the log is unreadable')
    if (isCutShort) return logTruncated(this.#sequence, this.#syncedSequence)
    const [group] = this.#replay.gaps.unnamed
    if (group === undefined) return undefined
    return this.#damaged(0, `no intact record names this node's replica of ${groupName(group)}`)
  }

  #add(header: RecordHeader, { bytes }: RecordReader, position: RecordPosition): void {
    const { offset, length } = position
    this.#checkChain(header, offset)
    const payload = bytes.subarray(offset + HEADER_BYTES, offset + length)
    this.#checked(offset, `record ${header.sequence} is invalid`, () => {
      this.#replay.add(header, payload, position)
    })
    this.#advance(header, offset, 'record')
  }

  #advance(header: RecordHeader, offset: number, after: 'record' | 'entries'): void {
    if (header.batch === header.sequence) this.newestBatchAt = offset
    this.#batch = header.batch
    this.#sequence = header.sequence
    this.#crc = header.crc
    this.#after = after
    this.#gapBytes = 0
  }

  /** The input is a file, so a failed assertion in the index means damage, not a bug. */
  #checked<T>(offset: number, problem: string, replay: () => T): T {
    try {
      return replay()
    } catch (error) {
      if (!(error instanceof Malformed || error instanceof AssertionError)) throw error
      throw this.#damaged(offset, `${problem} (${error.message})`)
    }
  }

  /**
   * Whether the bad record at `offset` can be a torn write. A batch is written only after the
   * previous one is synced, so any record of a later batch proves that the bad record was durable
   * and is now damaged.
   */
  #mayBeTorn(reader: RecordReader, offset: number): boolean {
    // Padding never held records. As a gap, it would hide that this is an old copy of the log.
    if (reader.bytes.subarray(offset).every((byte) => byte === PADDING_BYTE)) return true
    const bad = this.#sequence + 1
    if (bad <= this.#syncedSequence || this.#after === 'gap') return false
    for (const [, { batch }] of this.#recordsAfter(reader, offset)) if (batch > bad) return false
    return true
  }

  #recordsAfter(reader: RecordReader, offset: number): ReturnType<typeof recordsAfter> {
    const isKnown = this.#after === 'record' || this.#after === 'entries'
    const countMax = Math.floor((reader.bytes.length - offset) / HEADER_BYTES)
    const upTo = isKnown ? this.#sequence + 1 + countMax : Number.POSITIVE_INFINITY
    return recordsAfter(reader, offset, [this.#sequence + 1, upTo])
  }

  #truncate(segment: Segment, offset: number): void {
    probe('storage: a torn batch is truncated')
    if (offset === 0) probe('storage: a torn segment is truncated to nothing')
    this.#disk.truncate(this.#file, offset)
    segment.bytes = offset
  }

  /** A large checkpoint is worth the risk of a wrong correction, because no peer has a copy. */
  #correct(reader: RecordReader, offset: number, mayBeTorn: boolean): boolean {
    const bit = findFlippedBit(reader, offset)
    if (bit === undefined) return false
    const isCheckpoint = reader.unverifiedAt(offset)?.kind === RecordKind.checkpoint
    if (bit >= (offset + CORRECTABLE_BYTES) * 8 && (mayBeTorn || !isCheckpoint)) return false
    flipBit(reader.bytes, bit)
    const header = reader.at(offset)
    if (header === undefined || this.#isStale(header)) {
      flipBit(reader.bytes, bit)
      return false
    }
    probe('storage: a flipped bit is corrected')
    this.#flippedBits.set(this.#file, [...(this.#flippedBits.get(this.#file) ?? []), bit])
    this.#report(offset, `a flipped bit in record ${header.sequence} was corrected`)
    return true
  }

  /** Returns the end of the record at `offset`, if only the entries in it are damaged. */
  #skipEntries(reader: RecordReader, offset: number): number | undefined {
    const header = reader.unverifiedAt(offset)
    if (header?.sequence !== this.#sequence + 1 || header.previous !== this.#crc) return undefined
    const claimed = claimedEntries(reader, offset, header)
    const index = this.#replay.groups.get(header.group)
    if (claimed === undefined || index === undefined || this.#after === 'gap') return undefined
    const end = offset + header.length
    const hasRightLength = claimed.last !== undefined || reader.at(end)?.previous === header.crc
    const skip = (): boolean => this.#replay.onDamagedEntries(index, claimed)
    if (!hasRightLength || !this.#checked(offset, INVALID_MOVES, skip)) return undefined
    this.#report(offset, `record ${header.sequence} does not match its checksum`)
    this.#advance(header, offset, 'entries')
    return end
  }

  /** Returns the offset of the next valid or corrected record, or the size of the file. */
  #skipGap(reader: RecordReader, offset: number): number {
    const [next] = this.#recordsAfter(reader, offset)
    const validAt = next?.[0] ?? reader.bytes.length
    const countMax = Math.floor((validAt - offset) / HEADER_BYTES)
    const sequences = [this.#sequence, next?.[1].sequence ?? this.#sequence + countMax] as const
    const headers = possibleHeaders(reader, [offset, validAt], sequences)
    const end = headers.find((at) => this.#correct(reader, at, false)) ?? validAt
    this.#onGap(offset, end - offset, `the next ${end - offset} bytes hold no valid record`)
    return end
  }

  #onGap(offset: number, bytes: number, reason: string): void {
    this.#gapBytes += bytes
    this.#report(offset, reason)
    this.#checked(offset, INVALID_MOVES, () => this.#replay.onGap())
    this.#after = 'gap'
  }

  /**
   * Whether the record is old data, which a crash can leave in a sector that was not yet
   * overwritten.
   */
  #isStale({ sequence }: RecordHeader): boolean {
    return this.#after !== 'start' && sequence <= this.#sequence
  }

  /**
   * Throws unless the record's `sequence`, `batch` and `previous` fields follow from the record
   * before it. Also throws if a segment does not start with a checkpoint.
   */
  #checkChain({ sequence, batch, previous, kind, version }: RecordHeader, offset: number): void {
    if (version !== RECORD_VERSION) throw segmentTooNew(this.#file, version)
    const checkpoint = kind === RecordKind.checkpoint && batch === sequence
    if (offset === 0 && !checkpoint) throw this.#damaged(0, 'the checkpoint is missing')
    if (this.#after === 'start' || this.#after === 'gap') return
    if (offset === 0 && sequence > this.#sequence + 1)
      return this.#onGap(0, Infinity, 'the end of the previous segment is missing')
    const isChained = this.#after === 'record'
    if (sequence !== this.#sequence + 1 || (isChained && previous !== this.#crc))
      throw this.#damaged(offset, `record ${sequence} does not follow the previous record`)
    if (isChained && batch !== sequence && batch !== this.#batch) {
      const reason = `record ${sequence} belongs to batch ${batch}, not ${this.#batch}`
      throw this.#damaged(offset, reason)
    }
  }

  #report(offset: number, reason: string): void {
    this.#findings.push(this.#damaged(offset, reason).problem)
  }

  #damaged(offset: number, reason: string): LogCorrupt {
    return segmentDamaged(this.#file, offset, reason)
  }
}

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
    prefetch: (name, offset, length, done) => disk.prefetch(name, offset, length, done),
    truncate: (name, bytes) => void truncated.set(name, bytes),
    settle: () => {},
    space: () => disk.space(),
    open: refuse,
    remove: refuse,
    replace: refuse,
    syncDirectory: refuse
  }
}
