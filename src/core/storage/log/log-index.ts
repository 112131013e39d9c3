import { assert, panic } from '../../../base/platform/assert.ts'
import { firstIndex } from '../../../base/platform/binary-search.ts'
import type { LogId, ReplicaId } from '../../../base/protocol/ids.ts'
import { decodeConfiguration } from '../../raft/codec.ts'
import type {
  Configuration,
  Entry,
  HardState,
  Index,
  SnapshotMetadata,
  Term
} from '../../raft/types.ts'
import { type Creation, type GroupSummary, NO_HARD_STATE, NO_SNAPSHOT } from './log-records.ts'
import type { SegmentUsage } from './log-segments.ts'

export interface RecordPosition {
  readonly segment: number
  readonly offset: number
  readonly length: number
}

/** A record whose entries [first, end) are current. Its other entries are superseded. */
export interface RecordRun extends RecordPosition {
  readonly first: Index
  readonly end: Index
}

/** Consecutive entries [from, to). */
export interface IndexRange {
  readonly from: Index
  readonly to: Index
}

/** The index arrays are compacted only when they hold more than this many dropped records. */
const DEAD_MAX = 1024

/**
 * The in-memory index of one group's log: the positions of its entries and the state that Raft
 * needs to start. Recovery and appends update it through the same methods.
 */
export class GroupIndex {
  readonly group: LogId
  replica: ReplicaId = 0
  minReplica: ReplicaId = 0
  hardState: HardState = NO_HARD_STATE
  snapshot: SnapshotMetadata = NO_SNAPSHOT
  last: Index = 0
  configurations: (readonly [Index, Configuration])[] = []
  readonly #usage: SegmentUsage
  /**
   * Parallel arrays with one element per record, sorted by entry index. Elements before `#head`
   * were compacted away. Records after the last moved entry are also sorted by segment number.
   */
  #first: Index[] = []
  #end: Index[] = []
  #segment: number[] = []
  #offset: number[] = []
  #length: number[] = []
  #head = 0
  #terms: [Index, Term][] = []
  /** One past the highest entry index that was moved out of an old segment. */
  #movedEnd: Index = 0
  /** Saves an intact log the search for holes. */
  #mayHaveHoles = false

  constructor(group: LogId, usage: SegmentUsage) {
    this.group = group
    this.#usage = usage
  }

  get alive(): boolean {
    return this.replica !== 0
  }

  create({ replica, hardState, snapshot }: Creation): void {
    assert(!this.alive, `group ${this.group} already has a replica`)
    assert(replica >= this.minReplica && replica > 0, `replica ${replica} was removed`)
    this.replica = replica
    this.minReplica = replica
    this.hardState = hardState
    this.reset(snapshot)
  }

  /**
   * Loads the group from the oldest checkpoint. The entries up to `summary.last` were in deleted
   * segments, so they are a hole until later records compact or move them.
   */
  restore(summary: GroupSummary): void {
    this.replica = summary.replica
    this.minReplica = summary.minReplica
    this.hardState = summary.hardState
    this.reset(summary.snapshot)
    this.skipTo(summary.last)
  }

  /** Extends the log to `last` with a hole. */
  skipTo(last: Index): void {
    this.#mayHaveHoles ||= last > this.last
    this.last = Math.max(this.last, last)
  }

  /** Turns all entries into a hole. */
  forgetEntries(): void {
    this.restore(this.summary())
  }

  reset(snapshot: SnapshotMetadata): void {
    this.snapshot = snapshot
    this.last = snapshot.index
    this.configurations = []
    this.#terms = []
    this.#dropFrom(this.#head)
    this.#dropFrom(0)
    this.#head = 0
    this.#movedEnd = 0
  }

  /** Registers a record with the entries [first, end), truncating the log from `first` on. */
  addRecord(first: Index, end: Index, position: RecordPosition): void {
    if (!this.alive) panic(`group ${this.group} has no replica`)
    assert(end > first, 'the record has no entries')
    if (first <= this.snapshot.index || first > this.last + 1)
      panic(
        `cannot append at index ${first}; expected ${this.snapshot.index + 1} to ${this.last + 1}`
      )
    if (first <= this.last) this.#truncate(first)
    this.#usage.retain(position.segment, position.length)
    this.#first.push(first)
    this.#end.push(end)
    this.#segment.push(position.segment)
    this.#offset.push(position.offset)
    this.#length.push(position.length)
  }

  /** Records that the entries [first, end) were copied to `position`. */
  move(first: Index, end: Index, position: RecordPosition): void {
    assert(this.alive, `group ${this.group} has no replica`)
    assert(end > first, 'the record has no entries')
    assert(
      first > this.snapshot.index && end <= this.last + 1,
      `entries ${first}..${end} are not in the log`
    )
    const from = this.#search(first)
    let to = from
    while (to < this.#first.length && (this.#first[to] as Index) < end) to++
    const runs: RecordRun[] = [{ first, end, ...position }]
    if (from < to) {
      const left = this.#run(from)
      const right = this.#run(to - 1)
      // Keep the part of `left` before `first`, unless the snapshot covers all of that part.
      const isLive = first > this.snapshot.index + 1
      if (left.first < first && isLive) runs.unshift({ ...left, end: first })
      if (right.end > end) runs.push({ ...right, first: end })
    }
    this.#insert(from, to - from, runs)
    this.#movedEnd = Math.max(this.#movedEnd, end)
  }

  get hasMoved(): boolean {
    return this.#movedEnd > this.snapshot.index + 1
  }

  /** Rebuilds the terms and configurations, because moved entries arrive out of order. */
  rebuildTerms(read: (run: RecordRun) => Iterable<Entry>): void {
    const { last } = this
    this.last = this.snapshot.index
    this.#terms = []
    this.configurations = []
    for (const run of this.runsOf(this.last + 1, last + 1)) {
      this.skipTo(run.first - 1)
      for (const entry of read(run)) {
        if (entry.index > this.last && entry.index < run.end) this.add(entry)
      }
    }
    this.skipTo(last)
  }

  add(entry: Entry): void {
    if (entry.index !== this.last + 1) panic(`expected entry ${this.last + 1}, got ${entry.index}`)
    const run = this.#terms.at(-1)
    if (run !== undefined && run[1] > entry.term) panic(`term ${entry.term} follows a higher term`)
    this.last = entry.index
    if (run?.[1] !== entry.term) this.#terms.push([entry.index, entry.term])
    if (entry.kind !== 'configuration') return
    this.configurations.push([entry.index, decodeConfiguration(entry.data)])
  }

  compact(snapshot: SnapshotMetadata): void {
    assert(
      snapshot.index <= this.last,
      `cannot compact to ${snapshot.index}; the last entry is ${this.last}`
    )
    assert(
      snapshot.index >= this.snapshot.index,
      `the log is already compacted past ${snapshot.index}`
    )
    this.snapshot = snapshot
    const live = snapshot.index + 1
    while (this.#head < this.#first.length && (this.#end[this.#head] as Index) <= live) {
      this.#release(this.#head)
      this.#head++
    }
    if (this.#head > DEAD_MAX && this.#head * 2 > this.#first.length) this.#dropDead()
    while (this.#terms.length > 1 && (this.#terms[1]?.[0] as Index) <= live) this.#terms.shift()
    if (this.last === snapshot.index) this.#terms = []
    const firstTerm = this.#terms[0]
    if (firstTerm !== undefined && firstTerm[0] < live) firstTerm[0] = live
    this.configurations = this.configurations.filter(([index]) => index > snapshot.index)
  }

  tombstone(minReplica: ReplicaId): void {
    this.reset(NO_SNAPSHOT)
    this.hardState = NO_HARD_STATE
    this.replica = 0
    this.minReplica = Math.max(this.minReplica, minReplica)
  }

  /** The entries after the snapshot index that have no record, ascending. */
  holes(): readonly IndexRange[] {
    if (!this.#mayHaveHoles) return []
    const holes: IndexRange[] = []
    let next = this.snapshot.index + 1
    for (let run = this.#head; run < this.#first.length; run++) {
      const first = this.#first[run] as Index
      if (first > next) holes.push({ from: next, to: first })
      next = this.#end[run] as Index
    }
    if (next <= this.last) holes.push({ from: next, to: this.last + 1 })
    this.#mayHaveHoles = holes.length > 0
    return holes
  }

  /** The last entry stored in a segment older than `segment`, if any. */
  lastBefore(segment: number): Index | undefined {
    const ascending = Math.max(this.#head, this.#search(this.#movedEnd))
    const newer = this.#firstRunFrom(ascending, (run) => (this.#segment[run] as number) >= segment)
    if (newer > ascending) return (this.#end[newer - 1] as Index) - 1
    let run = ascending - 1
    while (run >= this.#head && (this.#segment[run] as number) >= segment) run--
    return run < this.#head ? undefined : (this.#end[run] as Index) - 1
  }

  /** The first range of consecutive live entries in `segment`, if any. */
  firstRangeIn(segment: number): IndexRange | undefined {
    let run = this.#head
    while (this.#segment[run] !== segment) {
      const passed = this.#first[run] === undefined || (this.#segment[run] as number) > segment
      if (passed && (this.#first[run] ?? this.#movedEnd) >= this.#movedEnd) return undefined
      run++
    }
    const from = Math.max(this.#first[run] as Index, this.snapshot.index + 1)
    let to = this.#end[run++] as Index
    while (this.#segment[run] === segment && this.#first[run] === to) {
      to = this.#end[run++] as Index
    }
    return { from, to }
  }

  termRuns(): readonly (readonly [Index, Term])[] {
    return this.#terms.map(([index, term]) => [index, term] as const)
  }

  /** Returns undefined unless the log has that entry, or its snapshot ends with it. */
  termAt(index: Index): Term | undefined {
    if (index <= this.snapshot.index)
      return index === this.snapshot.index ? this.snapshot.term : undefined
    if (this.runsOf(index, index + 1).length === 0) return undefined
    return this.#terms.findLast(([first]) => first <= index)?.[1]
  }

  /** The highest index up to `index` that is not in a hole. */
  presentUpTo(index: Index): Index {
    const at = Math.min(index, this.last)
    return (this.holes().find(({ from, to }) => from <= at && at < to)?.from ?? at + 1) - 1
  }

  get lastTerm(): Term {
    return this.#terms.at(-1)?.[1] ?? this.snapshot.term
  }

  /** The record that holds entry `index`. Requires snapshot.index < index <= last. */
  locate(index: Index): RecordRun {
    const run = this.#run(this.#search(index))
    assert(run.first <= index, `no record holds entry ${index}`)
    return run
  }

  /** The indexed log records that hold entries in [first, end). */
  runsOf(first: Index, end: Index): RecordRun[] {
    const runs: RecordRun[] = []
    for (let run = this.#search(first); (this.#first[run] ?? end) < end; run++) {
      runs.push(this.#run(run))
    }
    return runs
  }

  summary(): GroupSummary {
    const { group, minReplica, replica, hardState, last, snapshot } = this
    return { group, minReplica, replica, hardState, last, snapshot }
  }

  /** Finds the first live record that ends after `index`. */
  #search(index: Index): number {
    return this.#firstRunFrom(this.#head, (run) => (this.#end[run] as Index) > index)
  }

  #firstRunFrom(start: number, isPast: (run: number) => boolean): number {
    return start + firstIndex(this.#first.length - start, (offset) => isPast(start + offset))
  }

  #run(at: number): RecordRun {
    return {
      first: this.#first[at] as Index,
      end: this.#end[at] as Index,
      segment: this.#segment[at] as number,
      offset: this.#offset[at] as number,
      length: this.#length[at] as number
    }
  }

  #truncate(from: Index): void {
    let length = this.#first.length
    while (length > this.#head && (this.#first[length - 1] as Index) >= from) length--
    // If all entries after the snapshot are truncated, drop every record, even one that begins at
    // or before the snapshot index.
    if (from === this.snapshot.index + 1) length = this.#head
    this.#dropFrom(length)
    if (length > this.#head) {
      this.#end[length - 1] = Math.min(from, this.#end[length - 1] as Index)
    }
    this.#movedEnd = Math.min(this.#movedEnd, from)
    while ((this.#terms.at(-1)?.[0] ?? 0) >= from) this.#terms.pop()
    while ((this.configurations.at(-1)?.[0] ?? 0) >= from) this.configurations.pop()
    this.last = from - 1
  }

  #insert(at: number, count: number, runs: readonly RecordRun[]): void {
    for (const run of runs) this.#usage.retain(run.segment, run.length)
    for (let run = at; run < at + count; run++) this.#release(run)
    this.#first.splice(at, count, ...runs.map(({ first }) => first))
    this.#end.splice(at, count, ...runs.map(({ end }) => end))
    this.#segment.splice(at, count, ...runs.map(({ segment }) => segment))
    this.#offset.splice(at, count, ...runs.map(({ offset }) => offset))
    this.#length.splice(at, count, ...runs.map(({ length }) => length))
  }

  #release(run: number): void {
    this.#usage.release(this.#segment[run] as number, this.#length[run] as number)
  }

  #dropFrom(length: number): void {
    for (let run = Math.max(length, this.#head); run < this.#first.length; run++) {
      this.#release(run)
    }
    this.#first.length = length
    this.#end.length = length
    this.#segment.length = length
    this.#offset.length = length
    this.#length.length = length
  }

  #dropDead(): void {
    this.#first = this.#first.slice(this.#head)
    this.#end = this.#end.slice(this.#head)
    this.#segment = this.#segment.slice(this.#head)
    this.#offset = this.#offset.slice(this.#head)
    this.#length = this.#length.slice(this.#head)
    this.#head = 0
  }
}
