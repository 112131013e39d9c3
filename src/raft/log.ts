import { assert } from '../platform/assert.ts'
import { probe } from '../platform/code-probe.ts'
import type { ReplicaId } from '../protocol/ids.ts'
import { decodeConfiguration } from './codec.ts'
import type {
  Configuration,
  Entry,
  Index,
  RaftStart,
  SnapshotMetadata,
  StableLog,
  Term
} from './types.ts'

/** Entries of one message, however small: what their heads take must fit a frame. */
const ENTRIES_MAX = 4_096

/** What a Ready gave the driver to persist: good up to `reach` once its batch is durable. */
interface PendingWrite {
  readonly index: Index
  readonly term: Term
  /** Less than `index` where the log was truncated since. */
  validUpTo: Index
}

/**
 * The log of one replica: the recent entries, the terms of all, and how far it is handed to the
 * driver, durable, committed and delivered. The driver's StableLog has the entries that fell off
 * the tail.
 *
 * Invariant: mark.index <= delivered <= commit <= last; persisted <= handed <= last.
 */
export class RaftLog {
  readonly configurations: ConfigurationHistory
  readonly #stable: StableLog
  readonly #tail: Tail
  readonly #terms: TermRuns
  #snapshot: SnapshotMetadata
  #last: Index
  #commit: Index
  #delivered: Index
  #submitted: Index
  #persisted: Index
  #pendingWrites: PendingWrite[] = []

  constructor(start: RaftStart, tailBytesMax: number) {
    const { snapshot, lastIndex, applied } = start
    assert(snapshot.index <= applied, `applied ${applied} is below the mark ${snapshot.index}`)
    assert(applied <= lastIndex, `applied ${applied} is ahead of the log's end ${lastIndex}`)
    this.#stable = start.stable
    this.#snapshot = snapshot
    this.#last = lastIndex
    this.#commit = applied
    this.#delivered = applied
    this.#submitted = lastIndex
    this.#persisted = lastIndex
    this.#terms = new TermRuns(start.termRuns)
    this.#tail = new Tail(lastIndex + 1, tailBytesMax)
    this.configurations = new ConfigurationHistory(snapshot.configuration, start.configurations)
  }

  get snapshot(): SnapshotMetadata {
    return this.#snapshot
  }

  get firstIndex(): Index {
    return this.#snapshot.index + 1
  }

  get last(): Index {
    return this.#last
  }

  get lastTerm(): Term {
    return this.#last === this.#snapshot.index ? this.#snapshot.term : this.#terms.lastTerm
  }

  get commit(): Index {
    return this.#commit
  }

  /** Handed out as committed; the driver has applied or is applying it. */
  get delivered(): Index {
    return this.#delivered
  }

  /** Durable here, with the terms it has now. */
  get persisted(): Index {
    return this.#persisted
  }

  /** Undefined for what is compacted away or does not exist. */
  term(index: Index): Term | undefined {
    if (index > this.#last || index < this.#snapshot.index) return undefined
    return index === this.#snapshot.index ? this.#snapshot.term : this.#terms.at(index)
  }

  /** Paper 5.4.1: the later term in the last entry wins, then the longer log. */
  isUpToDate(lastIndex: Index, lastTerm: Term): boolean {
    return lastTerm > this.lastTerm || (lastTerm === this.lastTerm && lastIndex >= this.#last)
  }

  /**
   * The highest index <= `index` whose term is <= `term`: where two logs may still agree. Below the
   * mark nothing is known: mark.index - 1 says that even the mark is too late.
   */
  lastWithTermAtMost(index: Index, term: Term): Index {
    const from = Math.min(index, this.#last)
    const found = this.#terms.lastWithTermAtMost(from, term)
    if (found > this.#snapshot.index) return found
    return this.#snapshot.term > term
      ? this.#snapshot.index - 1
      : Math.min(from, this.#snapshot.index)
  }

  /** Requires: entry.index = last + 1, and a term no earlier than that of the last entry. */
  append(entry: Entry): void {
    assert(entry.index === this.#last + 1, `entry ${entry.index} after ${this.#last}`)
    assert(entry.term >= this.lastTerm, `term ${entry.term} after ${this.lastTerm}`)
    this.#terms.append(entry.index, entry.term)
    this.#tail.append(entry)
    if (entry.kind === 'configuration') this.configurations.append(entry)
    this.#last = entry.index
    this.#tail.evict(this.#delivered)
  }

  /** Drops `index` and everything after it. Requires: nothing of it is committed. */
  truncate(index: Index): void {
    assert(index > this.#commit, `committed entry ${index} <= ${this.#commit} would be lost`)
    this.#last = index - 1
    this.#terms.truncate(index)
    this.#tail.truncate(index)
    this.configurations.truncate(index)
    this.#submitted = Math.min(this.#submitted, this.#last)
    this.#persisted = Math.min(this.#persisted, this.#last)
    if (this.#pendingWrites.length > 0) probe('raft: overwrites what is not durable yet')
    for (const write of this.#pendingWrites) write.validUpTo = Math.min(write.validUpTo, this.#last)
  }

  /** A snapshot that the log does not lead up to takes its place. Requires: mark.index > commit. */
  reset(snapshot: SnapshotMetadata): void {
    assert(
      snapshot.index > this.#commit,
      `a snapshot at ${snapshot.index} behind commit ${this.#commit}`
    )
    this.#snapshot = snapshot
    this.#last = snapshot.index
    this.#commit = snapshot.index
    this.#delivered = snapshot.index
    this.#submitted = snapshot.index
    // The state at the mark is durable, and nobody needs the entries below it from us.
    this.#persisted = snapshot.index
    if (this.#pendingWrites.length > 0)
      probe('raft: replaces what is not durable yet by a snapshot')
    for (const write of this.#pendingWrites) write.validUpTo = 0
    this.#terms.clear()
    this.#tail.clear(snapshot.index + 1)
    this.configurations.reset(snapshot.configuration)
  }

  /**
   * State up to `index` came as a snapshot, and the log leads up to it: nothing below is
   * delivered.
   */
  skipTo(index: Index): void {
    assert(index <= this.#last, `a skip to ${index}, beyond ${this.#last}`)
    this.#commit = Math.max(this.#commit, index)
    this.#delivered = Math.max(this.#delivered, index)
  }

  /** Returns whether anything became committed. Never beyond the end of the log. */
  commitTo(index: Index): boolean {
    const commit = Math.min(index, this.#last)
    if (commit <= this.#commit) return false
    this.#commit = commit
    return true
  }

  /** Forgets entries up to mark.index. Requires: they were delivered. */
  compact(snapshot: SnapshotMetadata): void {
    if (snapshot.index <= this.#snapshot.index) return
    assert(
      snapshot.index <= this.#delivered,
      `compaction to ${snapshot.index} beyond ${this.#delivered}`
    )
    assert(
      this.term(snapshot.index) === snapshot.term,
      `a mark of term ${snapshot.term} at ${snapshot.index}`
    )
    this.#snapshot = snapshot
    this.#terms.compact(snapshot.index)
    this.#tail.compact(snapshot.index)
    this.configurations.compact(snapshot)
  }

  /** Up to `bytesMax` of entries from `from` on, below `to`, at least one. Requires: from < to. */
  entries(from: Index, to: Index, bytesMax: number): readonly Entry[] {
    const recent = this.#tail.first
    const end = Math.min(to, from + ENTRIES_MAX)
    if (from >= recent) return this.#tail.slice(from, end, bytesMax)
    probe('raft: reads entries back from the log')
    const read = this.#stable.entries(from, Math.min(end, recent), bytesMax)
    assert(read[0]?.index === from, `entry ${from} is not in the stable log`)
    return read
  }

  /** Bytes of (from, to] that the tail has. */
  tailBytes(from: Index, to: Index): number {
    return this.#tail.bytesBetween(from, to)
  }

  get hasUnsubmitted(): boolean {
    return this.#submitted < this.#last
  }

  /** What the driver must append now, and that is remembered as promised. */
  takeUnsubmitted(): readonly Entry[] {
    const entries = this.#tail.slice(this.#submitted + 1, this.#last + 1, Number.POSITIVE_INFINITY)
    this.#submitted = this.#last
    this.#pendingWrites.push({ index: this.#last, term: this.lastTerm, validUpTo: this.#last })
    return entries
  }

  /**
   * The batch that ended in (index, term) is durable, and so is every earlier one. It counts only
   * as far as the log was not truncated since it was handed out: an entry of the same index and
   * term may have come back after a truncation, in a batch still under way (pitfalls R16). Returns
   * whether `persisted` advanced.
   */
  persist(index: Index, term: Term): boolean {
    const before = this.#persisted
    let at = 0
    for (;;) {
      const write = this.#pendingWrites[at]
      if (write === undefined) return false
      at++
      if (write.index === index && write.term === term) break
    }
    for (let i = 0; i < at; i++) {
      const { validUpTo } = this.#pendingWrites.shift() as PendingWrite
      this.#persisted = Math.max(this.#persisted, validUpTo)
    }
    return this.#persisted > before
  }

  get hasDeliverable(): boolean {
    return this.#delivered < Math.min(this.#commit, this.#persisted)
  }

  /**
   * The next committed entries that are durable here too, each once, about `bytesMax` at a time.
   */
  takeDeliverable(bytesMax: number): readonly Entry[] {
    const to = Math.min(this.#commit, this.#persisted) + 1
    const entries = this.entries(this.#delivered + 1, to, bytesMax)
    this.#delivered += entries.length
    this.#tail.evict(this.#delivered)
    return entries
  }
}

/** What an entry costs beside its data, in memory and in a message's head. */
const ENTRY_OVERHEAD_BYTES = 16

export const entryBytes = (entry: Entry): number => entry.data.length + ENTRY_OVERHEAD_BYTES

/** The recent end of a log, in memory. Consecutive entries from `first` on. */
export class Tail {
  readonly #bytesMax: number
  #slots: (Entry | undefined)[] = []
  #head = 0
  #first: Index
  #bytes = 0

  constructor(first: Index, bytesMax: number) {
    this.#first = first
    this.#bytesMax = bytesMax
  }

  /** The index of the first entry held; one beyond the log where none is. */
  get first(): Index {
    return this.#first
  }

  append(entry: Entry): void {
    this.#slots.push(entry)
    this.#bytes += entryBytes(entry)
  }

  /** Up to `bytesMax` of entries from `from` on, below `to`, at least one. */
  slice(from: Index, to: Index, bytesMax: number): readonly Entry[] {
    const begin = this.#head + from - this.#first
    const end = Math.min(this.#head + to - this.#first, this.#slots.length)
    let stop = begin
    let bytes = 0
    while (stop < end) {
      bytes += entryBytes(this.#slots[stop] as Entry)
      if (bytes > bytesMax && stop > begin) break
      stop++
    }
    return this.#slots.slice(begin, stop) as Entry[]
  }

  /** Bytes of the entries in (from, to] that are held. */
  bytesBetween(from: Index, to: Index): number {
    let bytes = 0
    for (let index = Math.max(from + 1, this.#first); index <= to; index++) {
      const entry = this.#slots[this.#head + index - this.#first]
      if (entry !== undefined) bytes += entryBytes(entry)
    }
    return bytes
  }

  /** Drops `index` and everything after it. */
  truncate(index: Index): void {
    if (index <= this.#first) {
      this.clear(index)
      return
    }
    const length = this.#head + index - this.#first
    for (let i = length; i < this.#slots.length; i++) {
      this.#bytes -= entryBytes(this.#slots[i] as Entry)
    }
    this.#slots.length = length
  }

  /** Drops everything up to `index`. */
  compact(index: Index): void {
    while (this.#first <= index && this.#head < this.#slots.length) this.#drop()
    this.#shrink()
  }

  /** Drops the oldest entries while there are too many bytes, but none after `delivered`. */
  evict(delivered: Index): void {
    if (this.#bytes <= this.#bytesMax) return
    while (this.#bytes > this.#bytesMax && this.#first <= delivered) this.#drop()
    this.#shrink()
  }

  /** Empties it; the next entry will be `first`. */
  clear(first: Index): void {
    this.#slots = []
    this.#head = 0
    this.#first = first
    this.#bytes = 0
  }

  #drop(): void {
    this.#bytes -= entryBytes(this.#slots[this.#head] as Entry)
    // The slot stays until `#tidy`, the bytes it held must not.
    this.#slots[this.#head] = undefined
    this.#head++
    this.#first++
  }

  #shrink(): void {
    if (this.#head < 64 || this.#head * 2 < this.#slots.length) return
    this.#slots.splice(0, this.#head)
    this.#head = 0
  }
}

/**
 * The term of every entry of the log, as runs of equal terms: a few numbers however long the log
 * is.
 */
export class TermRuns {
  readonly #starts: Index[] = []
  readonly #terms: Term[] = []

  constructor(runs: readonly (readonly [Index, Term])[]) {
    for (const [start, term] of runs) this.append(start, term)
  }

  /** Requires: the log is not empty. */
  get lastTerm(): Term {
    return this.#terms[this.#terms.length - 1] as Term
  }

  /** Requires: `index` is in the log. */
  at(index: Index): Term {
    return this.#terms[this.#runAt(index)] as Term
  }

  append(index: Index, term: Term): void {
    if (this.#terms.length > 0 && this.lastTerm === term) return
    this.#starts.push(index)
    this.#terms.push(term)
  }

  /** Drops `index` and everything after it. */
  truncate(index: Index): void {
    let length = this.#starts.length
    while (length > 0 && (this.#starts[length - 1] as Index) >= index) length--
    this.#starts.length = length
    this.#terms.length = length
  }

  /** Drops everything up to `index`, which is in the log. */
  compact(index: Index): void {
    const run = this.#runAt(index)
    this.#starts.splice(0, run)
    this.#terms.splice(0, run)
    this.#starts[0] = index + 1
    // The run may have ended at `index`: then the next one begins where this one would.
    if (this.#starts[1] === index + 1) {
      this.#starts.shift()
      this.#terms.shift()
    }
  }

  clear(): void {
    this.#starts.length = 0
    this.#terms.length = 0
  }

  /** The highest index <= `index` whose term is <= `term`; below all runs: their start less one. */
  lastWithTermAtMost(index: Index, term: Term): Index {
    let at = index
    for (let run = this.#starts.length - 1; run >= 0; run--) {
      const start = this.#starts[run] as Index
      if (start > at) continue
      if ((this.#terms[run] as Term) <= term) return at
      at = start - 1
    }
    return at
  }

  #runAt(index: Index): number {
    let high = this.#starts.length - 1
    if (high >= 0 && (this.#starts[high] as Index) <= index) return high
    let low = 0
    while (low < high) {
      const middle = (low + high + 1) >> 1
      if ((this.#starts[middle] as Index) <= index) low = middle
      else high = middle - 1
    }
    assert((this.#starts[low] ?? Number.POSITIVE_INFINITY) <= index, `no term known at ${index}`)
    return low
  }
}

interface ConfigurationEntry {
  readonly index: Index
  readonly configuration: Configuration
}

/**
 * The configurations of a log. The latest one is active from the moment it is appended, and a
 * truncation brings back the one before (design rule 2; Ongaro's thesis 4.1).
 */
export class ConfigurationHistory {
  #base: Configuration
  #appended: ConfigurationEntry[]
  #voters: readonly ReplicaId[] = []
  #active: Configuration

  constructor(base: Configuration, appended: readonly (readonly [Index, Configuration])[]) {
    this.#base = base
    this.#active = base
    this.#appended = appended.map(([index, configuration]) => ({ index, configuration }))
    this.#refresh()
  }

  get active(): Configuration {
    return this.#active
  }

  /** Where the active one stands in the log; 0: at or below the mark. */
  get activeIndex(): Index {
    return this.#appended[this.#appended.length - 1]?.index ?? 0
  }

  /** Of the active one; the same array until it changes. */
  get voters(): readonly ReplicaId[] {
    return this.#voters
  }

  isVoter(replica: ReplicaId): boolean {
    return this.#voters.includes(replica)
  }

  /** The one in force at `index`, which must not be below the mark. */
  at(index: Index): Configuration {
    let found = this.#base
    for (const appended of this.#appended) {
      if (appended.index <= index) found = appended.configuration
    }
    return found
  }

  append(entry: Entry): void {
    this.#appended.push({ index: entry.index, configuration: decodeConfiguration(entry.data) })
    this.#refresh()
  }

  truncate(index: Index): void {
    if (this.activeIndex < index) return
    this.#appended = this.#appended.filter((appended) => appended.index < index)
    this.#refresh()
  }

  reset(base: Configuration): void {
    this.#base = base
    this.#appended = []
    this.#refresh()
  }

  compact(snapshot: SnapshotMetadata): void {
    this.#base = snapshot.configuration
    this.#appended = this.#appended.filter((appended) => appended.index > snapshot.index)
    this.#refresh()
  }

  #refresh(): void {
    this.#active = this.#appended[this.#appended.length - 1]?.configuration ?? this.#base
    this.#voters = this.active.members
      .filter((member) => member.voter)
      .map((member) => member.replica)
  }
}
