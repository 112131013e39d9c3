import { compareBytes } from '../../base/protocol/bytes.ts'
import type { GroupId } from '../../base/protocol/ids.ts'
import { KEY_BYTES_MAX } from '../../base/protocol/limits.ts'
import { type KeyRevision, rangeDigest } from '../../base/protocol/range-check.ts'
import { type KeySpan, keyAfter, prefixedSpan } from '../../base/protocol/scan.ts'
import type { KeyCheck, WorkCheck } from '../../base/protocol/transaction.ts'
import { isWithin } from '../../base/protocol/watch.ts'
import { fullKeyOf } from '../keys/scan.ts'
import type { ScanPrefix, StreamEntry, StreamQuery } from '../operations/scans/scan.ts'
import type { GroupSpan } from '../operations/transactions/pessimistic-locker.ts'
import type { ScannedRange } from '../operations/transactions/range-verification.ts'
import { groupOf } from '../routing/calls/transaction-plan.ts'
import type { PendingValue, PendingWrites } from './pending-writes.ts'

/** A place in the order of a scan. */
type Position = Pick<StreamEntry, 'prefix' | 'key'>

interface OwnWrite extends Position {
  readonly pending: PendingValue
}

/** A key that is stored, written by the transaction, or both. */
interface MergedKey {
  readonly position: Position
  readonly stored?: StreamEntry
  readonly pending?: PendingValue | undefined
}

interface ScanDeps {
  read(query: StreamQuery): AsyncIterable<StreamEntry>
  /** Called before the scan advances. Throws if the transaction may not read any further. */
  onAdvance(storedKeys: number): void
}

/**
 * One `tx.scan`. It applies the transaction's own writes, and records what the callback has seen.
 */
export class TransactionScan {
  readonly #query: StreamQuery
  readonly #prefixes: readonly ScanPrefix[]
  readonly #partitions: number
  /** The transaction's buffered writes that the scan has not reached yet, in reverse scan order. */
  readonly #ownWrites: OwnWrite[] = []
  readonly #seen = new Map<ScanPrefix | undefined, KeyRevision[]>()
  /**
   * Revision checks for the scanned keys that have a TTL or a lease. Unlike a range check, a
   * revision check keeps its key from expiring during the commit.
   */
  readonly #expiring: KeyCheck[] = []
  /** The lowest applied index among the pages of each group. */
  readonly #readAt = new Map<GroupId, number>()
  #reached: Position | 'nothing' | 'end' = 'nothing'

  constructor(query: StreamQuery, writes: PendingWrites, partitions: number) {
    this.#query = query
    this.#prefixes = query.prefixes ?? [{ bytes: new Uint8Array(0), groups: query.groups }]
    this.#partitions = partitions
    const written = writes.all()
    for (const prefix of this.#prefixes) {
      this.#seen.set(prefix, [])
      const span = prefixedSpan(prefix.bytes, query.span)
      for (const { key } of written) {
        const pending = isWithin(key, span) ? writes.get(key) : undefined
        if (pending)
          this.#ownWrites.push({ prefix, key: key.subarray(prefix.bytes.length), pending })
      }
    }
    this.#ownWrites.sort((a, b) => this.#compare(b, a))
  }

  /** All that the scan may read, however far it gets. */
  get spans(): readonly GroupSpan[] {
    return this.#prefixes.flatMap(({ bytes, groups }) => {
      const { start, end } = prefixedSpan(bytes, this.#query.span)
      return groups.map((group) => ({ group, start, end }))
    })
  }

  includes(key: Uint8Array): boolean {
    return this.#prefixes.some(({ bytes }) => isWithin(key, prefixedSpan(bytes, this.#query.span)))
  }

  /** Whether `key` is in the part of the range that the callback has seen. */
  hasPassed(key: Uint8Array): boolean {
    return this.#prefixes.some((prefix) => {
      const covered = this.#coveredSpan(prefix)
      return covered !== undefined && isWithin(key, prefixedSpan(prefix.bytes, covered))
    })
  }

  async *entries<E>(
    { read, onAdvance }: ScanDeps,
    decode: (entry: StreamEntry) => E
  ): AsyncGenerator<E, undefined> {
    const { limit, keysOnly } = this.#query
    const own = this.#ownWrites
    onAdvance(0)
    const source = read({
      ...this.#query,
      prefixes: this.#prefixes,
      marksLeases: true,
      onRead: (groups) => {
        for (const { group, applied } of groups)
          this.#readAt.set(group, Math.min(applied, this.#readAt.get(group) ?? applied))
      },
      // Read one extra key per pending write, since each can hide a stored key. Also read the
      // values if a pending increment needs one.
      limit: limit === undefined ? undefined : limit + own.length,
      keysOnly: keysOnly && own.every(({ pending }) => pending.replacesStored)
    })
    let count = 0
    for await (const { position, stored, pending } of this.#merge(source)) {
      onAdvance(stored === undefined ? 0 : 1)
      this.#reached = position
      if (stored !== undefined) this.#record(stored)
      const record = pending === undefined ? stored : pending.applyTo(stored)
      if (record === undefined) continue
      yield decode({ ...record, key: position.key, prefix: position.prefix })
      if (++count === limit) return
    }
    onAdvance(0)
    this.#reached = 'end'
  }

  /** The conditions under which the scan would return the same entries again. */
  checks(): readonly WorkCheck[] {
    return [...this.#expiring, ...this.#prefixes.flatMap((prefix) => this.#rangeChecks(prefix))]
  }

  async *#merge(source: AsyncIterable<StreamEntry>): AsyncGenerator<MergedKey> {
    const own = this.#ownWrites
    for await (const stored of source) {
      let write = own.at(-1)
      for (; write !== undefined && this.#compare(write, stored) < 0; write = own.at(-1)) {
        yield { position: write, pending: own.pop()?.pending }
      }
      const isWritten = write !== undefined && this.#compare(write, stored) === 0
      yield { position: stored, stored, pending: isWritten ? own.pop()?.pending : undefined }
    }
    for (const write of own.reverse()) yield { position: write, pending: write.pending }
  }

  #record(entry: StreamEntry): void {
    const seen = { key: fullKeyOf(entry), revision: entry.revision }
    this.#seen.get(entry.prefix)?.push(seen)
    if (entry.expiresInMs !== undefined || entry.isLeased)
      this.#expiring.push({ type: 'revision', ...seen })
  }

  #rangeChecks(prefix: ScanPrefix): readonly ScannedRange[] {
    const covered = this.#coveredSpan(prefix)
    if (covered === undefined) return []
    const span = prefixedSpan(prefix.bytes, covered)
    if (!isWithin(span.start, span)) return []
    const byGroup = Map.groupBy(
      this.#seen.get(prefix) ?? [],
      ({ key }): GroupId => groupOf(key, this.#partitions)
    )
    return prefix.groups.map((group) => {
      const entries = byGroup.get(group) ?? []
      if (this.#query.reverse) entries.reverse()
      const found = { count: entries.length, digest: rangeDigest(entries) }
      return { type: 'range', ...span, group, ...found, readAt: this.#readAt.get(group) }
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
