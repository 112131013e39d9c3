import { indexOfFirst } from '../../base/platform/binary-search.ts'
import { compareBytes, equalBytes, utf8 } from '../../base/protocol/bytes.ts'
import type { KeyRevision } from '../../base/protocol/commit/range-check.ts'
import type { KeyCheck } from '../../base/protocol/commit/transaction.ts'
import { digestRange } from '../../base/protocol/commit/version-7-digest.ts'
import type { GroupId } from '../../base/protocol/ids.ts'
import { KEY_BYTES_MAX } from '../../base/protocol/limits.ts'
import { type KeySpan, keyAfter, prefixedSpan } from '../../base/protocol/reads/scan.ts'
import { isWithin } from '../../base/protocol/reads/watch.ts'
import { fullKeyOf } from '../keys/scan.ts'
import type { ScanPrefix, StreamEntry, StreamQuery } from '../operations/scans/scan.ts'
import type { LogScan } from '../operations/transactions/log-scan.ts'
import type { GroupSpan } from '../operations/transactions/pessimistic-locker.ts'
import type { ReadCheck } from '../operations/transactions/read-checks.ts'
import { groupOf } from '../routing/calls/transaction-plan.ts'
import { PendingWrites } from './pending-writes.ts'

/** A place in the order of a scan. */
type Position = Pick<StreamEntry, 'prefix' | 'key'>

/** A key that is stored, written by the transaction, or both. */
interface MergedKey {
  readonly position: Position
  readonly stored?: StreamEntry
}

interface ScanDeps {
  read(query: StreamQuery): AsyncIterable<StreamEntry>
  /** Called before the scan advances. Throws if the transaction may not read any further. */
  onAdvance(keys: number): void
}

/** Reads the entries of `scan`, and gives it stamps. */
export type Rescan = (query: StreamQuery, scan: TransactionScan) => AsyncIterable<StreamEntry>

/** Stands for the values that `keysOnly` omits, so that an increment can be applied to them. */
const ZERO = utf8('0')

/**
 * One `tx.scan`. It applies the transaction's own writes, also those that are made while it runs,
 * and records what the callback has seen.
 */
export class TransactionScan {
  /** Set by the source of its entries, except in a cluster of version 7. */
  byLog: LogScan | undefined
  readonly #query: StreamQuery
  readonly #prefixes: readonly ScanPrefix[]
  /** The span under each prefix. */
  readonly #fullSpans: readonly KeySpan[]
  readonly #partitions: number
  readonly #writes: PendingWrites
  /** The written keys that the scan has not reached yet, in reverse scan order. */
  readonly #writtenAhead: Position[] = []
  /** How much of the journal of `#writes` is reflected in `#writtenAhead`. */
  #journalRead = 0
  readonly #seen = new Map<ScanPrefix | undefined, KeyRevision[]>()
  /**
   * Revision checks for the scanned keys that have a TTL or a lease. Unlike a range check, a
   * revision check keeps its key from expiring during the commit.
   */
  readonly #expiring: KeyCheck[] = []
  #reached: Position | 'nothing' | 'end' = 'nothing'

  constructor(query: StreamQuery, writes: PendingWrites, partitions: number) {
    this.#query = query
    this.#prefixes = query.prefixes ?? [{ bytes: new Uint8Array(0), groups: query.groups }]
    this.#fullSpans = this.#prefixes.map(({ bytes }) => prefixedSpan(bytes, query.span))
    this.#partitions = partitions
    this.#writes = writes
    for (const prefix of this.#prefixes) this.#seen.set(prefix, [])
  }

  /** All that the scan may read, however far it gets. */
  get spans(): readonly GroupSpan[] {
    return this.#prefixes.flatMap(({ groups }, i) => {
      const { start, end } = this.#fullSpans[i] as KeySpan
      return groups.map((group) => ({ group, start, end }))
    })
  }

  includes(key: Uint8Array): boolean {
    return this.#prefixOf(key) !== undefined
  }

  async *entries<E>(
    { read, onAdvance }: ScanDeps,
    decode: (entry: StreamEntry) => E
  ): AsyncGenerator<E, undefined> {
    const { limit, keysOnly } = this.#query
    onAdvance(0)
    let count = 0
    for await (const { position, stored } of this.#merge(this.#stored(read))) {
      onAdvance(1)
      this.#reached = position
      if (stored !== undefined) this.#record(stored)
      const pending = this.#writes.size > 0 ? this.#writes.get(fullKeyOf(position)) : undefined
      const record = pending
        ? pending.applyTo(stored && keysOnly ? { ...stored, value: ZERO } : stored)
        : stored
      if (record === undefined) continue
      yield decode({ ...record, key: position.key, prefix: position.prefix })
      if (++count === limit) return
    }
    onAdvance(0)
    this.#reached = 'end'
  }

  /** The conditions under which it would return the same entries again, unless it lacks a stamp. */
  checks(): readonly ReadCheck[] | undefined {
    const { byLog } = this
    const ranges = this.#covered().map(([prefix, span]) =>
      byLog ? byLog.checksOf(span, prefix.groups) : this.#version7Checks(prefix, span)
    )
    return joinChecks([this.#expiring, ...ranges])
  }

  /** For each part that it has read: its checks with new stamps, or undefined if it has changed. */
  repeat(read: Rescan): readonly Promise<readonly ReadCheck[] | undefined>[] {
    return this.#covered().map(async ([prefix]) => {
      // After an error of the callback, this scan may still advance.
      const seen = [...(this.#seen.get(prefix) ?? [])]
      const span = this.#coveredSpan(prefix) as KeySpan
      const part = { prefixes: [prefix], span, keysOnly: true, limit: seen.length + 1 }
      const again = new TransactionScan(
        { ...this.#query, ...part },
        new PendingWrites(),
        this.#partitions
      )
      const deps = { read: (query: StreamQuery) => read(query, again), onAdvance: () => {} }
      let count = 0
      for await (const found of again.entries(deps, keyRevisionOf))
        if (!isSame(found, seen[count++])) return undefined
      return count === seen.length ? again.checks() : undefined
    })
  }

  /** The partitions that it has read, once for each prefix. */
  get groups(): readonly GroupId[] {
    return this.#covered().flatMap(([{ groups }]) => groups)
  }

  /** With a limit, reads on if the callback has deleted so many keys ahead that more are needed. */
  async *#stored(read: ScanDeps['read']): AsyncGenerator<StreamEntry> {
    const { limit: wanted, span, reverse } = this.#query
    const query = { ...this.#query, prefixes: this.#prefixes, marksLeases: true }
    for (let last: Position | undefined; ;) {
      this.#readJournal()
      // Each written key can hide a stored one. A later read repeats the last key of each prefix.
      const spare = this.#writtenAhead.length + (last ? this.#prefixes.length : 0)
      const limit = wanted === undefined ? undefined : wanted + spare
      const rest = last && (reverse ? { end: keyAfter(last.key) } : { start: last.key })
      let count = 0
      for await (const entry of read({ ...query, span: { ...span, ...rest }, limit })) {
        count++
        if (rest && last && this.#compare(entry, last) <= 0) continue
        last = entry
        yield entry
      }
      if (count !== limit) return
    }
  }

  async *#merge(source: AsyncIterable<StreamEntry>): AsyncGenerator<MergedKey> {
    for await (const stored of source) {
      for (const position of this.#writtenBefore(stored)) yield { position }
      yield { position: stored, stored }
    }
    for (const position of this.#writtenBefore(undefined)) yield { position }
  }

  /** Takes the written keys up to `stored`, and yields all but `stored` itself. */
  *#writtenBefore(stored: Position | undefined): Generator<Position> {
    for (;;) {
      this.#readJournal()
      const written = this.#writtenAhead.at(-1)
      const order = written && stored ? this.#compare(written, stored) : -1
      if (written === undefined || order > 0) return
      this.#writtenAhead.pop()
      if (order < 0) yield written
    }
  }

  #readJournal(): void {
    const { journal } = this.#writes
    for (; this.#journalRead < journal.length; this.#journalRead++) {
      const key = journal[this.#journalRead] as Uint8Array
      const prefix = this.#prefixOf(key)
      if (prefix !== undefined) this.#noteWrite({ prefix, key: key.subarray(prefix.bytes.length) })
    }
  }

  #noteWrite(written: Position): void {
    const ahead = this.#writtenAhead
    if (typeof this.#reached === 'object' && this.#compare(written, this.#reached) <= 0) return
    const index = indexOfFirst(ahead, (other) => this.#compare(other, written) <= 0)
    const other = ahead[index]
    if (other === undefined || this.#compare(other, written) < 0) ahead.splice(index, 0, written)
  }

  #prefixOf(key: Uint8Array): ScanPrefix | undefined {
    return this.#prefixes.find((_, i) => isWithin(key, this.#fullSpans[i] as KeySpan))
  }

  #record(entry: StreamEntry): void {
    const seen = keyRevisionOf(entry)
    this.#seen.get(entry.prefix)?.push(seen)
    if (entry.expiresInMs !== undefined || entry.isLeased)
      this.#expiring.push({ type: 'revision', ...seen })
  }

  /** The prefixes of which the scan has read a part, each with the full keys of that part. */
  #covered(): readonly (readonly [ScanPrefix, KeySpan])[] {
    return this.#prefixes.flatMap((prefix) => {
      const covered = prefix.groups.length > 0 ? this.#coveredSpan(prefix) : undefined
      const span = covered && prefixedSpan(prefix.bytes, covered)
      return span && isWithin(span.start, span) ? [[prefix, span] as const] : []
    })
  }

  #version7Checks(prefix: ScanPrefix, span: KeySpan): readonly ReadCheck[] {
    const byGroup = Map.groupBy(
      this.#seen.get(prefix) ?? [],
      ({ key }): GroupId => groupOf(key, this.#partitions)
    )
    return prefix.groups.map((group) => {
      const entries = byGroup.get(group) ?? []
      return digestRange(span, group, this.#query.reverse ? entries.reverse() : entries)
    })
  }

  /** The part of the span that the scan has read so far, among the keys with `prefix`. */
  #coveredSpan(prefix: ScanPrefix): KeySpan | undefined {
    const { span, reverse } = this.#query
    const reached = this.#reached
    if (reached === 'nothing') return undefined
    if (reached === 'end') return span
    // Truncate the bound so that it fits in KEY_BYTES_MAX together with `prefix`. No stored key is
    // longer, so the span still covers the same keys.
    const key = reached.key.subarray(0, KEY_BYTES_MAX - prefix.bytes.length)
    const isPassed = this.#compare({ prefix, key }, reached) <= 0
    if (reverse) return { start: isPassed ? key : keyAfter(key), end: span.end }
    return { start: span.start, end: isPassed ? keyAfter(key) : key }
  }

  #compare(a: Position, b: Position): number {
    const rankOf = ({ prefix }: Position): number => this.#prefixes.indexOf(prefix as ScanPrefix)
    return (this.#query.reverse ? -1 : 1) * compareBytes(a.key, b.key) || rankOf(a) - rankOf(b)
  }
}

const keyRevisionOf = (entry: StreamEntry): KeyRevision => ({
  key: fullKeyOf(entry),
  revision: entry.revision
})

const isSame = (found: KeyRevision, seen: KeyRevision | undefined): boolean =>
  found.revision === seen?.revision && equalBytes(found.key, seen.key)

/** Undefined if any of them is. */
export const joinChecks = (all: readonly (readonly ReadCheck[] | undefined)[]) =>
  all.every((checks) => checks !== undefined) ? all.flat() : undefined
