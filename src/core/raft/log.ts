import { assert, panic } from '../../base/platform/assert.ts'
import { probe } from '../../base/platform/code-probe.ts'
import type { ReplicaId } from '../../base/protocol/ids.ts'
import { decodeConfiguration } from './codec.ts'
import { type VoterSets, voterSetsOf, votersOf } from './configuration.ts'
import type {
  Configuration,
  Entry,
  Index,
  RaftStart,
  SnapshotMetadata,
  StableLog,
  Term
} from './types.ts'

/** Limits the entries per message, so that their headers fit into one frame head. */
const ENTRIES_MAX = 4_096

/** A batch that was submitted for persisting, identified by its last entry. */
interface PendingWrite {
  readonly index: Index
  readonly term: Term
  /** The batch still matches the log up to this index. Truncating the log lowers it. */
  validUpTo: Index
}

/** The approximate overhead of an entry, in memory and in a message head. */
const ENTRY_OVERHEAD_BYTES = 16

interface ConfigurationEntry {
  readonly index: Index
  readonly configuration: Configuration
}

/**
 * The log of one replica. Recent entries and all terms are in memory; older entries are read from
 * the StableLog. An entry is "submitted" once a Ready has passed it on for persisting, and
 * "delivered" once a Ready has passed it on for applying.
 *
 * Invariant: snapshot.index <= delivered <= commit <= last; persisted <= submitted <= last.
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
    assert(
      snapshot.index <= applied,
      `applied index ${applied} is below snapshot index ${snapshot.index}`
    )
    assert(applied <= lastIndex, `applied index ${applied} is past the last index ${lastIndex}`)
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

  get delivered(): Index {
    return this.#delivered
  }

  /** The log on disk matches the log in memory up to this index. */
  get persisted(): Index {
    return this.#persisted
  }

  /** Returns undefined if the entry was compacted or does not exist. */
  term(index: Index): Term | undefined {
    if (index > this.#last || index < this.#snapshot.index) return undefined
    return index === this.#snapshot.index ? this.#snapshot.term : this.#terms.at(index)
  }

  /** Paper 5.4.1: the later term in the last entry wins, then the longer log. */
  isUpToDate(lastIndex: Index, lastTerm: Term): boolean {
    return lastTerm > this.lastTerm || (lastTerm === this.lastTerm && lastIndex >= this.#last)
  }

  /**
   * The highest index <= `index` whose term is <= `term`, that is, where two logs may still match.
   * Returns snapshot.index - 1 if even the snapshot's term is higher.
   */
  lastWithTermAtMost(index: Index, term: Term): Index {
    const from = Math.min(index, this.#last)
    const found = this.#terms.lastWithTermAtMost(from, term)
    if (found > this.#snapshot.index) return found
    return this.#snapshot.term > term
      ? this.#snapshot.index - 1
      : Math.min(from, this.#snapshot.index)
  }

  append(entry: Entry): void {
    if (entry.index !== this.#last + 1)
      panic(`entry ${entry.index} cannot follow entry ${this.#last}`)
    if (entry.term < this.lastTerm) panic(`term ${entry.term} cannot follow term ${this.lastTerm}`)
    this.#terms.append(entry.index, entry.term)
    this.#tail.append(entry)
    if (entry.kind === 'configuration') this.configurations.append(entry)
    this.#last = entry.index
    this.#tail.evict(this.#delivered)
  }

  /** Drops `index` and all later entries. */
  truncate(index: Index): void {
    assert(index > this.#commit, `cannot truncate at ${index}: the commit index is ${this.#commit}`)
    this.#last = index - 1
    this.#terms.truncate(index)
    this.#tail.truncate(index)
    this.configurations.truncate(index)
    this.#submitted = Math.min(this.#submitted, this.#last)
    this.#persisted = Math.min(this.#persisted, this.#last)
    if (this.#pendingWrites.length > 0) probe('raft: truncates the log while a write is pending')
    for (const write of this.#pendingWrites) write.validUpTo = Math.min(write.validUpTo, this.#last)
  }

  reset(snapshot: SnapshotMetadata): void {
    assert(
      snapshot.index > this.#commit,
      `snapshot index ${snapshot.index} is not above commit index ${this.#commit}`
    )
    this.#snapshot = snapshot
    this.#last = snapshot.index
    this.#commit = snapshot.index
    this.#delivered = snapshot.index
    this.#submitted = snapshot.index
    // Count the snapshot as persisted, because Raft is told of it only once it is durable.
    this.#persisted = snapshot.index
    if (this.#pendingWrites.length > 0) probe('raft: resets the log while a write is pending')
    for (const write of this.#pendingWrites) write.validUpTo = 0
    this.#terms.clear()
    this.#tail.clear(snapshot.index + 1)
    this.configurations.reset(snapshot.configuration)
  }

  /** Marks the entries up to `index` as committed and delivered, because a snapshot covers them. */
  skipTo(index: Index): void {
    assert(index <= this.#last, `cannot skip to ${index}: the last index is ${this.#last}`)
    this.#commit = Math.max(this.#commit, index)
    this.#delivered = Math.max(this.#delivered, index)
  }

  /** Commits up to `index` or the end of the log. Returns whether the commit index advanced. */
  commitTo(index: Index): boolean {
    const commit = Math.min(index, this.#last)
    if (commit <= this.#commit) return false
    this.#commit = commit
    return true
  }

  compact(snapshot: SnapshotMetadata): void {
    if (snapshot.index <= this.#snapshot.index) return
    assert(
      snapshot.index <= this.#delivered,
      `cannot compact to ${snapshot.index}: entries are delivered only up to ${this.#delivered}`
    )
    assert(
      this.term(snapshot.index) === snapshot.term,
      `entry ${snapshot.index} does not have the snapshot's term ${snapshot.term}`
    )
    this.#snapshot = snapshot
    this.#terms.compact(snapshot.index)
    this.#tail.compact(snapshot.index)
    this.configurations.compact(snapshot)
  }

  /** Reads entries in [from, to), stopping at `bytesMax`. Always returns at least one entry. */
  entries(from: Index, to: Index, bytesMax: number): readonly Entry[] {
    const recent = this.#tail.first
    const end = Math.min(to, from + ENTRIES_MAX)
    if (from >= recent) return this.#tail.slice(from, end, bytesMax)
    probe('raft: reads entries back from the log')
    const read = this.#stable.entries(from, Math.min(end, recent), bytesMax)
    assert(read[0]?.index === from, `entry ${from} is not in the stable log`)
    return read
  }

  /** The size of the entries in (from, to] that are in memory. */
  tailBytes(from: Index, to: Index): number {
    return this.#tail.bytesBetween(from, to)
  }

  get bytesInMemory(): number {
    return this.#tail.bytes
  }

  get hasUnsubmitted(): boolean {
    return this.#submitted < this.#last
  }

  /** Returns the entries to persist next, and tracks them as a pending write. */
  takeUnsubmitted(): readonly Entry[] {
    const entries = this.#tail.slice(this.#submitted + 1, this.#last + 1, Number.POSITIVE_INFINITY)
    this.#submitted = this.#last
    this.#pendingWrites.push({ index: this.#last, term: this.lastTerm, validUpTo: this.#last })
    return entries
  }

  /**
   * Marks the batch that ends at (index, term), and all earlier batches, as durable. Entries that
   * were truncated after submission do not count. Even if such an entry was appended again, its new
   * write may still be pending (the ABA problem). Returns whether `persisted` advanced.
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

  /**
   * Drops the delivered entries up to `index` from memory. They are rarely needed again, and the
   * garbage collector would have to copy them if they stayed.
   */
  release(index: Index): void {
    this.#tail.compact(Math.min(index, this.#delivered))
  }

  get hasDeliverable(): boolean {
    return this.#delivered < Math.min(this.#commit, this.#persisted)
  }

  /** Returns about `bytesMax` of the next entries that are both committed and locally durable. */
  takeDeliverable(bytesMax: number): readonly Entry[] {
    const to = Math.min(this.#commit, this.#persisted) + 1
    const entries = this.entries(this.#delivered + 1, to, bytesMax)
    this.#delivered += entries.length
    this.#tail.evict(this.#delivered)
    return entries
  }
}

export const entryBytes = (entry: Entry): number => entry.data.length + ENTRY_OVERHEAD_BYTES

class Tail {
  readonly #bytesMax: number
  #slots: (Entry | undefined)[] = []
  #head = 0
  #first: Index
  #bytes = 0

  constructor(first: Index, bytesMax: number) {
    this.#first = first
    this.#bytesMax = bytesMax
  }

  /** The index of the first entry in memory, or of the next entry if the tail is empty. */
  get first(): Index {
    return this.#first
  }

  get bytes(): number {
    return this.#bytes
  }

  append(entry: Entry): void {
    this.#slots.push(entry)
    this.#bytes += entryBytes(entry)
  }

  /** Reads entries in [from, to), stopping at `bytesMax`. Always returns at least one entry. */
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

  bytesBetween(from: Index, to: Index): number {
    let bytes = 0
    for (let index = Math.max(from + 1, this.#first); index <= to; index++) {
      const entry = this.#slots[this.#head + index - this.#first]
      if (entry !== undefined) bytes += entryBytes(entry)
    }
    return bytes
  }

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

  compact(index: Index): void {
    while (this.#first <= index && this.#head < this.#slots.length) this.#drop()
    this.#shrink()
  }

  /** Drops the oldest entries until the size limit is met. Entries after `delivered` stay. */
  evict(delivered: Index): void {
    if (this.#bytes <= this.#bytesMax) return
    while (this.#bytes > this.#bytesMax && this.#first <= delivered) this.#drop()
    this.#shrink()
  }

  clear(first: Index): void {
    this.#slots = []
    this.#head = 0
    this.#first = first
    this.#bytes = 0
  }

  #drop(): void {
    this.#bytes -= entryBytes(this.#slots[this.#head] as Entry)
    // Release the entry now; `#shrink` removes the slot later.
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

/** The terms of all entries, run-length encoded. */
class TermRuns {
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
    // Drop the first run too if `index` was its last entry.
    if (this.#starts[1] === index + 1) {
      this.#starts.shift()
      this.#terms.shift()
    }
  }

  clear(): void {
    this.#starts.length = 0
    this.#terms.length = 0
  }

  /** The highest index <= `index` whose term is <= `term`, or an index before the first run. */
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
    assert((this.#starts[low] ?? Number.POSITIVE_INFINITY) <= index, `entry ${index} has no term`)
    return low
  }
}

/**
 * The configurations in the log. A configuration takes effect as soon as it is appended, and
 * truncating it restores the previous one (Ongaro's thesis 4.1).
 */
class ConfigurationHistory {
  #base: Configuration
  #appended: ConfigurationEntry[]
  #voters: readonly ReplicaId[] = []
  #voterSets: VoterSets = []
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

  /** The log index of the active configuration, or 0 if it comes from the snapshot. */
  get activeIndex(): Index {
    return this.#appended[this.#appended.length - 1]?.index ?? 0
  }

  /** During joint consensus, the voters of both halves. */
  get voters(): readonly ReplicaId[] {
    return this.#voters
  }

  get voterSets(): VoterSets {
    return this.#voterSets
  }

  isVoter(replica: ReplicaId): boolean {
    return this.#voters.includes(replica)
  }

  /** The configuration in effect at `index`, which must not be below the snapshot. */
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
    this.#voters = votersOf(this.#active.members)
    this.#voterSets = voterSetsOf(this.#active)
  }
}
