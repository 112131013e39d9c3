import {
  BACKUP_LEASE_MS,
  type BeginRestore,
  type Restore
} from '../../../base/protocol/backup/operation.ts'
import { type BackupRecord, definedFields } from '../../../base/protocol/backup/records.ts'
import { compareBytes, equalBytes, startsWith } from '../../../base/protocol/bytes.ts'
import type { KeyResult } from '../../../base/protocol/commands/result.ts'
import type { ClusterId } from '../../../base/protocol/ids.ts'
import type { KeySpan } from '../../../base/protocol/reads/scan.ts'
import { isWithin } from '../../../base/protocol/reads/watch.ts'
import type { CommandContext, Keys } from '../keys/keys.ts'
import type { Locks } from '../locks/locks.ts'
import type { Blocked, Transactions } from '../two-phase-commit/transactions.ts'
import type { BackupRows, StagedPages } from './rows.ts'

interface RestoreDeps {
  readonly keys: Keys
  readonly locks: Locks
  readonly transactions: Transactions
  /** Raises the group's counter to at least `counter`, and returns its new value. */
  raiseCounter(counter: number): number
}

/** How many restores are remembered, in order to detect watch cursors that predate a restore. */
const RESTORES_MAX = 16

/** Applies the commands of `keymesh restore` to one partition. */
export class Restores {
  readonly #rows: BackupRows
  readonly #deps: RestoreDeps

  constructor(rows: BackupRows, deps: RestoreDeps) {
    this.#rows = rows
    this.#deps = deps
  }

  get sources(): readonly ClusterId[] {
    return this.#rows.registry.restores.map(({ source }) => source)
  }

  /** Whether a restore of keys in `span` began after the watch position `after`. */
  hasBegunSince(after: number, span: KeySpan): boolean {
    return this.#rows.registry.restores.some(
      ({ position, prefix }) =>
        after < position && (isWithin(prefix, span) || startsWith(span.start, prefix))
    )
  }

  raiseCounter(counter: number): void {
    this.#deps.raiseCounter(counter)
  }

  begin({ source, prefix, counter }: BeginRestore, context: CommandContext): KeyResult | Blocked {
    const { locks, transactions, raiseCounter } = this.#deps
    // The holders are sorted because the order of the locks differs between replicas.
    const holders = [...locks.entries()]
      .filter(([lock, { token }]) => token > 0 && !lock.isInternal && startsWith(lock.key, prefix))
      .sort(([a], [b]) => compareBytes(a.key, b.key))
    for (const [lock] of holders) {
      const by = transactions.blockerOfLock(lock)
      if (by !== undefined) return { by }
    }
    // Raise the counter before releasing the locks, so that the next holders get their fencing
    // tokens from the raised counter.
    const position = raiseCounter(counter)
    for (const [lock, { token }] of holders) locks.release(lock, token, context)
    const { registry } = this.#rows
    const others = registry.restores.filter(
      (one) => one.source !== source || !equalBytes(one.prefix, prefix)
    )
    const restore = { source, prefix: prefix.slice(), position }
    registry.restores = [...others, restore].slice(-RESTORES_MAX)
    this.#rows.saveRegistry()
    return { type: 'done' }
  }

  /**
   * Writes the records up to the first key that a transaction holds. Waiting until all keys are
   * free at once might take forever.
   */
  write({ records, followsPage }: Restore, context: CommandContext): KeyResult | Blocked {
    const { transactions } = this.#deps
    const [first] = records
    const by = first && transactions.blockerOf(first.key)
    if (by !== undefined) return { by }
    if (followsPage && !this.#unstage(first)) return { type: 'absent' }
    // Take a new revision for the restored keys. If one overwrites an expired key, that expiry uses
    // the command's own, lower revision.
    const revision = context.nextNumber()
    let count = 0
    for (const record of records) {
      if (transactions.blockerOf(record.key) !== undefined) break
      this.#apply(record, revision, context)
      count++
    }
    const last = records[count - 1]
    if (last?.type === 'page') {
      const expiresAt = context.time + BACKUP_LEASE_MS
      this.#stage({ pageSet: last.pageSet, key: last.key.slice(), expiresAt })
    }
    return { type: 'counted', value: count, revision }
  }

  /** Whether an interrupted restore has left pages whose lease has ended at `time`. */
  hasAbandonedPages(time: number): boolean {
    return this.#rows.registry.staged.some(({ expiresAt }) => expiresAt <= time)
  }

  /** Passes abandoned pages to the sweeper. */
  dropAbandonedPages(time: number): void {
    for (const one of this.#rows.registry.staged) {
      if (one.expiresAt > time) continue
      this.#deps.keys.pages.reassign(one.key, one.pageSet, undefined)
      this.#forget(one)
    }
  }

  #apply(record: BackupRecord, revision: number, context: CommandContext): void {
    const { keys } = this.#deps
    if (record.type === 'page') {
      keys.pages.change(record.pageSet, [{ page: record.page, bytes: record.value }])
      return
    }
    const next =
      record.type === 'put' ? { revision, created: revision, ...definedFields(record) } : undefined
    keys.applyIntent(record.key, next, { time: context.time, revision }, context)
  }

  #stage(pages: StagedPages): void {
    this.#deps.keys.pages.reassign(pages.key, undefined, pages.pageSet)
    this.#rows.registry.staged = [...this.#rows.registry.staged, pages]
    this.#rows.saveRegistry()
  }

  /**
   * Removes the record's page set from `registry.staged`. Returns false if it is not listed there,
   * which means that the pages restored so far are gone.
   */
  #unstage(record: BackupRecord | undefined): boolean {
    if (record === undefined || record.type === 'delete') return false
    const pageSet = record.type === 'page' ? record.pageSet : record.attributes?.pageSet
    const staged = this.#rows.registry.staged.find((one) => one.pageSet === pageSet)
    if (staged !== undefined) this.#forget(staged)
    return staged !== undefined
  }

  #forget(pages: StagedPages): void {
    this.#rows.registry.staged = this.#rows.registry.staged.filter((one) => one !== pages)
    this.#rows.saveRegistry()
  }
}
