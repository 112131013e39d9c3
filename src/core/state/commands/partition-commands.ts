import { unreachable } from '../../../base/platform/assert.ts'
import { probe } from '../../../base/platform/code-probe.ts'
import type { CopyTargetStep } from '../../../base/protocol/backup/copy-target.ts'
import type { BackupOperation } from '../../../base/protocol/backup/operation.ts'
import type { SealStep } from '../../../base/protocol/backup/seal.ts'
import type { Operation } from '../../../base/protocol/commands/command.ts'
import type { LockOperation } from '../../../base/protocol/commands/lock.ts'
import type { Result } from '../../../base/protocol/commands/result.ts'
import { SWEEP_BATCH_MAX } from '../../../base/protocol/limits.ts'
import { spanOfPrefix } from '../../../base/protocol/reads/scan.ts'
import type { Backups } from '../backup/backups.ts'
import type { Barriers } from '../backup/barriers.ts'
import type { Restores } from '../backup/restores.ts'
import { RECORDED_BYTES_MAX } from '../history/entry-limit.ts'
import type { PartitionHistory } from '../history/partition-history.ts'
import type { CommandContext, CommandPosition, Keys } from '../keys/keys.ts'
import type { Leases } from '../locks/leases.ts'
import type { Locks } from '../locks/locks.ts'
import type { PartitionStamps } from '../log/stamps.ts'
import type { Blocked, Transactions } from '../two-phase-commit/transactions.ts'

// The commands for expiry, locks and backups, each of which involves several parts of the state.

/** Proposed by the leader itself. These operations are safe to repeat, and need no session. */
export type ExpiryOperation = Extract<
  Operation,
  {
    readonly type:
      | 'expire'
      | 'checkpoint-locks'
      | 'sweep'
      | 'sweep-sections'
      | 'rewind-backup'
      | 'purge-backup'
  }
>

export interface Parts {
  readonly backups: Backups
  readonly restores: Restores
  readonly barriers: Barriers
  readonly history: PartitionHistory
  readonly stamps: PartitionStamps
  readonly keys: Keys
  readonly locks: Locks
  readonly leases: Leases
  readonly transactions: Transactions
}

type ClientLockOperation = Exclude<LockOperation, ExpiryOperation>

const DONE: Result = { type: 'done' }

export function isExpiry(operation: Operation): operation is ExpiryOperation {
  const { type } = operation
  return (
    type === 'expire' ||
    type === 'checkpoint-locks' ||
    type === 'sweep' ||
    type === 'sweep-sections' ||
    type === 'rewind-backup' ||
    type === 'purge-backup'
  )
}

export function runExpiry(
  parts: Parts,
  operation: ExpiryOperation,
  context: CommandPosition
): Result {
  if (operation.type === 'expire') return expireLocks(parts, operation, context)
  if (operation.type === 'sweep') sweepKeys(parts, operation.keys, context)
  else if (operation.type === 'sweep-sections') {
    const hasIntent = (key: Uint8Array): boolean => parts.transactions.intentOn(key) !== undefined
    parts.keys.sweepSections(operation, context, hasIntent)
  } else if (operation.type === 'checkpoint-locks') {
    for (const entry of operation.entries) parts.locks.checkpoint(entry)
  } else if (operation.type === 'rewind-backup') {
    parts.backups.rewind(operation, parts.history)
  } else {
    parts.backups.purge(operation)
    if (parts.backups.all.every(({ stamp }) => stamp === undefined)) parts.history.outlines.clear()
    parts.restores.dropAbandonedPages(context.time)
  }
  return DONE
}

/** Deletes the keys that have expired. Keys held by a transaction are left for a later sweep. */
function sweepKeys(
  { keys, transactions, history, barriers }: Parts,
  swept: readonly Uint8Array[],
  context: CommandPosition
): void {
  // A renewal may be on its way from the source, and brings no pages.
  if (barriers.isSealed) return keys.expiries.schedule(context.time)
  const recordedBytesMax = history.recordedBytes + RECORDED_BYTES_MAX
  for (const key of swept) {
    if (history.recordedBytes >= recordedBytesMax) return keys.expiries.schedule(context.time)
    if (transactions.holderOf(key) === undefined) keys.expire(key, context)
    else {
      probe('state: a key cannot expire while a transaction holds it')
      keys.expiries.schedule(context.time)
    }
  }
}

export function runBackup(
  parts: Parts,
  operation: Exclude<BackupOperation, ExpiryOperation> | SealStep | CopyTargetStep,
  context: CommandContext
): Result | Blocked {
  switch (operation.type) {
    case 'backup':
      return parts.backups.run(operation, parts, context)
    case 'begin-restore':
      return parts.restores.begin(operation, context)
    case 'seal':
      return runSeal(parts, operation, context)
    case 'copy-target':
      return parts.barriers.copyTargets.run(operation, parts.transactions)
    case 'restore':
      return parts.restores.write(operation, context)
    default:
      return unreachable(operation)
  }
}

function runSeal(
  { backups, barriers, restores, locks, stamps, transactions }: Parts,
  { epoch, promotion }: SealStep,
  context: CommandContext
): Result | Blocked {
  const { seal } = barriers
  if (epoch < seal.epoch) return { type: 'absent' }
  if (epoch > seal.epoch) {
    const start = { since: context.number, beganAt: stamps.applied }
    barriers.seal = { epoch, promotion: promotion ?? seal.promotion, ...start }
    restores.raiseCounter(promotion?.counter ?? 0)
    backups.releaseHeld()
  }
  if (!barriers.isSealed) return DONE
  // No lock may pass to a waiter any more. The last one leaves first, which grants nothing.
  const waiters = [...locks.entries()].filter(([, { token }]) => token === 0)
  for (const [lock, { ticket }] of waiters.sort(([, a], [, b]) => b.ticket - a.ticket))
    locks.leave(lock, ticket, context)
  const by = transactions.writerIn([spanOfPrefix(new Uint8Array(0))])
  return by === undefined ? DONE : { by }
}

/** A release is blocked while a prepared transaction needs the lock. */
export function runLock(
  { locks, transactions }: { readonly locks: Locks; readonly transactions: Transactions },
  operation: ClientLockOperation,
  context: CommandPosition
): Result | Blocked {
  switch (operation.type) {
    case 'acquire':
      return locks.acquire(operation, context)
    case 'renew':
      return locks.renew(operation.entries, context)
    case 'release': {
      const by = transactions.blockerOfLock(operation)
      return by === undefined ? locks.release(operation, operation.token, context) : { by }
    }
    case 'leave':
      return locks.leave(operation, operation.ticket, context)
    default:
      return unreachable(operation)
  }
}

/**
 * Removes expired holders and waiters. Locks that a prepared transaction needs are left for later,
 * and so are all others once the command has deleted as many keys as a sweep.
 */
function expireLocks(
  { locks, leases, transactions }: Parts,
  operation: Extract<LockOperation, { readonly type: 'expire' }>,
  context: CommandPosition
): Result {
  const expiredBefore = leases.expiredCount
  const expiredTokens: number[] = []
  for (const entry of operation.entries) {
    if (leases.expiredCount - expiredBefore >= SWEEP_BATCH_MAX) break
    const wasHeld = locks.isHeld(entry, entry.number)
    if (transactions.blockerOfLock(entry) === undefined) locks.expire(entry, context)
    else probe('state: a lock cannot expire while a transaction relies on it')
    if (wasHeld && !locks.isHeld(entry, entry.number)) expiredTokens.push(entry.number)
  }
  return expiredTokens.length === 0 ? DONE : { type: 'done', expiredTokens }
}
