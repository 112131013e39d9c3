import { issuerOf } from '../../../base/protocol/access/principal.ts'
import {
  decodeCommand,
  type Operation,
  operationTypeOf
} from '../../../base/protocol/commands/command.ts'
import { LOCK_ENTRY_ID, type LockEntryId } from '../../../base/protocol/commands/lock.ts'
import type { LockCheck, WorkCheck } from '../../../base/protocol/commit/transaction.ts'
import { isDenial } from '../../../base/protocol/errors.ts'
import type { Request } from '../../../base/protocol/links/request.ts'
import type { RequestRouter } from '../../../client/routing/request-router.ts'
import type { NodeReplicas } from '../../replication/node-replicas.ts'
import type { Replica } from '../../replication/replica.ts'
import { decodeOrReject, rejected } from '../../replication/replies.ts'
import type { ActiveRequest } from './active-request.ts'

// A fencing token is a small number that every reader of the lock can see, so it proves nothing.
// Users are trusted with each other's locks, which lets an operator release one. Visitors are not.

export interface LockOwnersDeps {
  readonly nodeReplicas: Pick<NodeReplicas, 'clock'>
  readonly call: RequestRouter['call']
}

const COMMANDS_ON_LOCKS: ReadonlySet<Operation['type'] | undefined> = new Set([
  'renew',
  'release',
  'leave',
  'transact'
] as const)

/** Whether the request must pass `checkLockOwners`. */
export function needsOwnLocks({ kind, body, principal }: Request): boolean {
  if (issuerOf(principal) === undefined) return false
  return kind === 'mutate' ? COMMANDS_ON_LOCKS.has(operationTypeOf(body)) : kind === 'await-grant'
}

/** Calls `proceed` unless the request acts on a lock of another caller; then it is refused. */
export function checkLockOwners(
  deps: LockOwnersDeps,
  active: ActiveRequest,
  replica: Replica,
  proceed: () => void
): void {
  const { kind, body } = active.request
  if (kind === 'await-grant') {
    const entry = decodeOrReject(body, LOCK_ENTRY_ID.decode, active)
    if (entry !== undefined) checkEntries([entry], active, replica, proceed)
    return
  }
  const operation = decodeOrReject(body, decodeCommand, active)?.operation
  if (operation === undefined) return
  if (operation.type !== 'transact') checkEntries(entriesOf(operation), active, replica, proceed)
  else if (!replica.mayServe) active.respond(replica.notLeader())
  else {
    const fences = operation.parts.flatMap(({ checks }) => checks.filter(changesLock))
    askLeaders(deps, fences, active, proceed)
  }
}

function entriesOf(operation: Operation): readonly LockEntryId[] {
  if (operation.type === 'release') return [{ ...operation, number: operation.token }]
  if (operation.type === 'leave') return [{ ...operation, number: operation.ticket }]
  return operation.type === 'renew' ? operation.entries : []
}

/**
 * Whether a check changes its lock, and so needs to be its owner's: a lease uses up one of the
 * grant's keys. A plain fence only reads the lock, so a backend may hand its own token to a
 * visitor.
 */
const changesLock = (check: WorkCheck): check is LockCheck =>
  check.type === 'lock' && check.leasedKey !== undefined

/**
 * Numbers are never reused, so an entry never changes its owner, and one that has ended never
 * returns. Only a number above the counter could still become that of another caller's entry.
 */
function checkEntries(
  entries: readonly LockEntryId[],
  active: ActiveRequest,
  replica: Replica,
  proceed: () => void
): void {
  const { principal } = active.request
  const isOwnOrEnded = (id: LockEntryId): boolean => {
    const { locks, counter } = replica.state
    const entry = locks.entry(id, id.number)
    return entry === undefined ? id.number <= counter : entry.principal === principal
  }
  if (entries.every(isOwnOrEnded)) return proceed()
  // A new leader may not have applied the visitor's own grant yet.
  replica.read('strong', active, () => {
    if (entries.every(isOwnOrEnded)) return proceed()
    const message = `the lock was not granted to ${principal}; a visitor may use only its own locks`
    active.respond(rejected('forbidden', message))
  })
}

/**
 * Checks who owns the locks of a transaction. They may be in any partition, so it sends an
 * `await-grant` for each, whose owner that partition's leader checks.
 */
function askLeaders(
  deps: LockOwnersDeps,
  fences: LockCheck[],
  active: ActiveRequest,
  proceed: () => void
): void {
  const fence = fences.pop()
  if (fence === undefined) return proceed()
  const { key, isInternal, token: number } = fence
  const { principal, timeoutMs } = active.request
  deps.call(
    { kind: 'await-grant', key, isInternal, number },
    { principal, timeoutMs },
    (outcome) => {
      if (active.isExpired(deps.nodeReplicas.clock.monotonic())) return
      if (outcome.ok) return askLeaders(deps, fences, active, proceed)
      const { failure } = outcome
      active.respond(rejected(isDenial(failure) ? 'forbidden' : 'unavailable', failure.message))
    }
  )
}
