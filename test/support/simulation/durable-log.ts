import type { GroupId, ReplicaId } from '../../../src/base/protocol/ids.ts'
import { decodeSnapshotMetadata } from '../../../src/core/raft/codec.ts'
import type { HardState, Index, SnapshotMetadata, Term } from '../../../src/core/raft/types.ts'
import { flipBit } from '../../../src/core/storage/disk/flipped-bit.ts'
import { CORRECTABLE_BYTES, findFlippedBit } from '../../../src/core/storage/log/damaged-records.ts'
import {
  CHECKPOINT,
  CREATION,
  EntryCursor,
  HARD_STATE,
  HEADER_BYTES,
  NO_HARD_STATE,
  type RecordHeader,
  RecordKind,
  RecordReader
} from '../../../src/core/storage/log/log-records.ts'
import { segmentName } from '../../../src/core/storage/log/log-segments.ts'
import type { SimulatedDisk } from '../../../src/testing/simulation/disk.ts'
import { Violation } from '../../../src/testing/simulation/violation.ts'

/** The Raft state of a group that survives the loss of all unsynced data. */
export interface DurableGroup {
  readonly replica: ReplicaId
  hardState: HardState
  readonly log: TermList
}

type OnCompact = (group: GroupId, snapshot: SnapshotMetadata, replica: ReplicaId) => void

const NAME = /^log-(\d{12})\.segment$/

export const isSegment = (name: string): boolean => NAME.test(name)

/** Whether the entry is in the log, or before its snapshot. */
export function hasEntry(durable: DurableGroup | undefined, index: Index, term: Term): boolean {
  if (durable === undefined) return false
  const { log } = durable
  return index < log.base || log.at(index) === term
}

/**
 * The log of a node as it would be after the worst possible power loss. Parses the synced bytes
 * itself, so the result does not depend on the node's own bookkeeping. Spoiled records count as
 * written, because they do not release the node from its promises.
 */
export class DurableLog {
  readonly #disk: SimulatedDisk
  readonly #onCompact: OnCompact
  /** Compactions that have not been passed to `onCompact` yet. */
  readonly #snapshots = new Map<GroupId, SnapshotMetadata>()
  #groups = new Map<GroupId, DurableGroup>()
  /** The number of the segment being read, or 0 if none has been found. */
  #segment = 0
  /** Its file name and that of the next segment, which every check looks up. */
  #names = namesFrom(0)
  #offset = 0
  #sequence = 0

  /** `onCompact` is called when a snapshot has replaced log entries. */
  constructor(disk: SimulatedDisk, onCompact: OnCompact) {
    this.#disk = disk
    this.#onCompact = onCompact
  }

  group(group: GroupId): DurableGroup | undefined {
    return this.groups().get(group)
  }

  groups(): ReadonlyMap<GroupId, DurableGroup> {
    this.#advance()
    for (const [compact, snapshot] of this.#snapshots) {
      this.#snapshots.delete(compact)
      this.#onCompact(compact, snapshot, this.#groups.get(compact)?.replica ?? 0)
    }
    return this.#groups
  }

  #advance(): void {
    for (;;) {
      const bytes = this.#disk.durable(this.#names.current)
      // There is no current segment, or it was deleted: restart at the oldest one.
      if (this.#segment === 0 || bytes.length < this.#offset) {
        if (!this.#begin()) return
        continue
      }
      if (bytes.length > this.#offset)
        this.#read(this.#disk.asWritten(this.#names.current, bytes, this.#offset))
      if (this.#disk.durable(this.#names.next).length === 0) return
      this.#moveTo(this.#segment + 1)
    }
  }

  #begin(): boolean {
    const names = this.#disk.list().filter(isSegment)
    const oldest = names.find((name) => this.#disk.durable(name).length > 0)
    this.#moveTo(Number(NAME.exec(oldest ?? '')?.[1] ?? 0))
    this.#sequence = 0
    this.#groups = new Map()
    return this.#segment > 0
  }

  #moveTo(segment: number): void {
    this.#segment = segment
    this.#names = namesFrom(segment)
    this.#offset = 0
  }

  #read(bytes: Uint8Array): void {
    const reader = new RecordReader(bytes)
    for (;;) {
      const header = reader.at(this.#offset)
      if (header === undefined) return this.#readCorrected(reader)
      // Stop at a record that is out of sequence: it is stale data left by a power loss.
      const isNext = this.#sequence === 0 || header.sequence === this.#sequence + 1
      if (!isNext && !this.#followsDamage(header)) return
      this.#sequence = header.sequence
      const end = this.#offset + header.length
      this.#replay(header, bytes.subarray(this.#offset + HEADER_BYTES, end))
      this.#offset = end
    }
  }

  /**
   * A power loss can tear a record by exactly one bit. The node then corrects it at every start.
   */
  #readCorrected(reader: RecordReader): void {
    const bit = findFlippedBit(reader, this.#offset)
    if (bit === undefined || bit >= 8 * (this.#offset + CORRECTABLE_BYTES)) return
    const corrected = reader.bytes.slice()
    flipBit(corrected, bit)
    if (new RecordReader(corrected).at(this.#offset) !== undefined) this.#read(corrected)
  }

  /** After a segment whose end was spoiled, the log skips every sequence that could be in it. */
  #followsDamage({ sequence }: RecordHeader): boolean {
    const isFirst = this.#offset === 0 && sequence > this.#sequence
    return isFirst && this.#disk.spoiledFiles.has(segmentName(this.#segment - 1))
  }

  #replay({ kind, group }: RecordHeader, payload: Uint8Array): void {
    switch (kind) {
      case RecordKind.checkpoint:
        this.#checkpoint(payload)
        return
      case RecordKind.create: {
        const { replica, snapshot, hardState } = CREATION.decode(payload)
        this.#groups.set(group, {
          replica,
          hardState,
          log: new TermList(snapshot.index, snapshot.term)
        })
        return
      }
      case RecordKind.tombstone:
        this.#groups.delete(group)
        this.#snapshots.delete(group)
        return
      case RecordKind.hardState:
        this.#of(group).hardState = HARD_STATE.decode(payload)
        return
      case RecordKind.entries:
      case RecordKind.moved: {
        const { log } = this.#of(group)
        const cursor = new EntryCursor(payload)
        for (let entry = cursor.next(); entry !== undefined; entry = cursor.next()) {
          if (kind === RecordKind.moved) log.setTerm(entry.index, entry.term)
          else log.put(entry.index, entry.term)
        }
        return
      }
      case RecordKind.reset:
      case RecordKind.compact:
        this.#compact(kind, group, decodeSnapshotMetadata(payload))
        return
      default:
        throw new Violation(`the durability check does not support record kind ${kind}`)
    }
  }

  /**
   * Updates the hard states from a checkpoint. Also adds groups that are still unknown because the
   * segments with their earlier records were deleted.
   */
  #checkpoint(payload: Uint8Array): void {
    for (const { group, replica, hardState, snapshot, last } of CHECKPOINT.decode(payload)) {
      if (replica === 0) continue
      const known = this.#groups.get(group)
      if (known !== undefined) known.hardState = hardState
      else {
        const log = new TermList(snapshot.index, snapshot.term)
        log.pad(last)
        this.#groups.set(group, { replica, hardState, log })
      }
    }
  }

  #compact(kind: number, group: GroupId, snapshot: SnapshotMetadata): void {
    const { log } = this.#of(group)
    if (kind === RecordKind.reset) log.reset(snapshot.index, snapshot.term)
    else log.compact(snapshot.index, snapshot.term)
    this.#snapshots.set(group, snapshot)
  }

  #of(group: GroupId): DurableGroup {
    const found = this.#groups.get(group)
    if (found !== undefined) return found
    const created = { replica: 0, hardState: NO_HARD_STATE, log: new TermList(0, 0) }
    this.#groups.set(group, created)
    return created
  }
}

/** The term of each entry after a snapshot. Independent of the Raft log that is being checked. */
export class TermList {
  #base: Index
  #baseTerm: Term
  #terms: Term[] = []

  constructor(base: Index, term: Term) {
    this.#base = base
    this.#baseTerm = term
  }

  get base(): Index {
    return this.#base
  }

  get last(): Index {
    return this.#base + this.#terms.length
  }

  get lastTerm(): Term {
    return this.#terms[this.#terms.length - 1] ?? this.#baseTerm
  }

  /** Returns undefined outside [base, last]. */
  at(index: Index): Term | undefined {
    return index === this.#base ? this.#baseTerm : this.#terms[index - this.#base - 1]
  }

  /** Sets the term at `index` and drops all later entries. Requires base < index <= last + 1. */
  put(index: Index, term: Term): void {
    this.#terms.length = index - this.#base - 1
    this.#terms.push(term)
  }

  setTerm(index: Index, term: Term): void {
    if (index > this.#base && index <= this.last) this.#terms[index - this.#base - 1] = term
  }

  compact(base: Index, term: Term): void {
    if (base <= this.#base) return
    this.#terms = this.#terms.slice(base - this.#base)
    this.#base = base
    this.#baseTerm = term
  }

  reset(base: Index, term: Term): void {
    this.#base = base
    this.#baseTerm = term
    this.#terms = []
  }

  /** Extends the list to `last` with term 0, which means unknown. */
  pad(last: Index): void {
    while (this.last < last) this.#terms.push(0)
  }
}

function namesFrom(segment: number) {
  return { current: segmentName(segment), next: segmentName(segment + 1) }
}
