import { isSealedEpoch } from '../../../../src/base/protocol/backup/seal.ts'
import { startsWith } from '../../../../src/base/protocol/bytes.ts'
import {
  type Command,
  decodeCommand,
  type Operation
} from '../../../../src/base/protocol/commands/command.ts'
import type { LockName } from '../../../../src/base/protocol/commands/lock.ts'
import { partsOf, singleWriteOf } from '../../../../src/base/protocol/commands/operations.ts'
import type { Result } from '../../../../src/base/protocol/commands/result.ts'
import type { LockCheck, Work } from '../../../../src/base/protocol/commit/transaction.ts'
import type { GroupId } from '../../../../src/base/protocol/ids.ts'
import type { Entry, Index } from '../../../../src/core/raft/types.ts'
import type { LockEntry, LockRecord } from '../../../../src/core/state/locks/locks.ts'
import { decodeBody } from '../../../../src/core/state/log/log-entry.ts'
import { lockText, transactionName } from '../../../../src/core/state/rows/row-keys.ts'
import type { ApplyResult, StateMachine } from '../../../../src/core/state/state-machine.ts'
import { Violation } from '../../../../src/testing/simulation/violation.ts'
import { endedTokens } from './grant-ends.ts'

type EntryState = Readonly<
  Pick<LockEntry, 'ticket' | 'token' | 'shared' | 'limit' | 'owner' | 'renewals'>
>

interface LockState {
  readonly lock: LockName | undefined
  readonly token: number
  /** The prepared transaction that depends on the lock. */
  readonly dependent: string | undefined
  readonly holders: readonly EntryState[]
  readonly queue: readonly EntryState[]
}

interface ReplicaState {
  readonly group: GroupId
  readonly state: Pick<StateMachine, 'counter' | 'locks' | 'transactions'>
}

interface PreviousState {
  readonly locks: ReadonlyMap<string, LockState>
  readonly counter: number
}

const FREE_LOCK: LockState = {
  lock: undefined,
  token: 0,
  dependent: undefined,
  holders: [],
  queue: []
}
/** Owners with this prefix request a lock only once, so they must not be in its queue twice. */
export const UNIQUE_OWNER_PREFIX = 'once '

interface Removals {
  problemWith(entry: EntryState, lock: LockState): string | undefined
}

/** The holders of each lock, keyed by lockText. */
type Holders = ReadonlyMap<string, { readonly holders: readonly { readonly token: number }[] }>

interface Execution extends Pick<Entry, 'index' | 'data'> {
  readonly answers: readonly ApplyResult[]
  /** The group's revision counter before the entry. */
  readonly counter: number
}

/**
 * A key that a command writes or checks, with the command's tokens for the key's pessimistic lock.
 */
interface KeyAccess {
  readonly key: Uint8Array
  readonly tokens: readonly number[]
}

/**
 * Compares every lock before and after each log entry. A lock has one exclusive holder or only
 * shared holders up to their limit, tokens increase, and grants follow queue order. Holders and
 * waiters are removed only by release or expiry. No command bypasses a fence or a pessimistic lock.
 */
export class LockInvariants {
  readonly #before = new WeakMap<object, PreviousState>()

  onExecuted(
    { group, state }: ReplicaState,
    { data, kind, index }: Entry,
    answers: readonly ApplyResult[]
  ): void {
    if (kind !== 'command') return
    const { locks, transactions } = state
    const before = this.#before.get(locks)
    const { holders, waiters } = locks.counts
    const { counter } = state
    if (before === undefined && holders + waiters === 0) return
    const after = new Map<string, LockState>()
    const dependentOf = (lock: LockName): string | undefined => {
      const dependent = transactions.blockerOfLock(lock)
      return dependent === undefined ? undefined : transactionName(dependent)
    }
    for (const [lock] of locks.entries()) {
      if (!after.has(lock.name)) after.set(lock.name, copyLock(lock, dependentOf(lock)))
    }
    this.#before.set(locks, { locks: after, counter })
    const execution = { index, data, answers }
    const problem =
      findProblem(before?.locks, after, { execution, dependentOf }) ??
      staleFence(before?.locks, after, execution) ??
      (before && lockBypass(before.locks, after, { ...execution, counter: before.counter }))
    if (problem !== undefined) throw new Violation(`group ${group}, entry ${index}: ${problem}`)
  }
}

function copyLock(lock: LockRecord, dependent: string | undefined): LockState {
  const { token, holders, queue } = lock
  const copies = (slots: readonly LockEntry[]) => slots.map((entry) => ({ ...entry }))
  return { lock, token, dependent, holders: copies(holders), queue: copies(queue) }
}

function findProblem(
  before: ReadonlyMap<string, LockState> | undefined,
  after: ReadonlyMap<string, LockState>,
  {
    execution,
    dependentOf
  }: {
    readonly execution: Pick<Execution, 'data' | 'answers'>
    readonly dependentOf: (lock: LockName) => string | undefined
  }
): string | undefined {
  for (const lock of after.values()) {
    const problem = stateProblem(lock)
    if (problem !== undefined) return problem
  }
  if (before === undefined) return undefined
  let removals: Removals | undefined
  for (const name of new Set([...before.keys(), ...after.keys()])) {
    const [previous, current] = [before.get(name) ?? FREE_LOCK, after.get(name) ?? FREE_LOCK]
    const problem = transitionProblem(previous, current)
    if (problem !== undefined) return problem
    for (const slot of [...previous.holders, ...previous.queue]) {
      if ([...current.holders, ...current.queue].some(({ ticket }) => ticket === slot.ticket))
        continue
      const { lock, dependent } = previous
      const isPinned =
        lock !== undefined && dependent !== undefined && dependentOf(lock) === dependent
      if (slot.token > 0 && isPinned)
        return `token ${slot.token} was removed while ${dependent} depends on it`
      removals ??= removalsIn(execution)
      const violation = removals.problemWith(slot, previous)
      if (violation !== undefined) return violation
    }
  }
  return undefined
}

function stateProblem({ token, holders, queue }: LockState): string | undefined {
  if (holders.length > 1 && holders.some(({ shared }) => !shared)) {
    return `an exclusive lock has ${holders.length} holders`
  }
  const full = holders.find(({ limit }) => limit !== undefined && holders.length > limit)
  if (full !== undefined) return `a semaphore of ${full.limit} has ${holders.length} holders`
  if (holders.length === 0) return `a free lock has ${queue.length} waiters`
  const tokens = holders.map((entry) => entry.token)
  if (!isAscending(tokens) || tokens.some((one) => one > token)) {
    return `tokens ${tokens.join(', ')} are out of order or above the latest token ${token}`
  }
  const tickets = queue.map(({ ticket }) => ticket)
  if (!isAscending(tickets)) return `tickets ${tickets.join(', ')} are queued out of order`
  const owners = [...holders, ...queue].map(({ owner }) => owner)
  const twice = owners.find(
    (owner, i) => owner.startsWith(UNIQUE_OWNER_PREFIX) && owners.indexOf(owner) !== i
  )
  return twice === undefined ? undefined : `owner ${twice} appears twice in one lock`
}

function transitionProblem(previous: LockState, current: LockState): string | undefined {
  const known = new Set(previous.holders.map(({ ticket }) => ticket))
  for (const { ticket, token, shared } of current.holders) {
    if (known.has(ticket)) continue
    if (token <= previous.token)
      return `token ${token} was granted out of order, after token ${previous.token}`
    // Even a shared request must not overtake an earlier waiter.
    const overtaken = current.queue.find((other) => other.ticket < ticket)
    if (overtaken !== undefined) {
      return `${shared ? 'shared ' : ''}ticket ${ticket} overtook ${overtaken.ticket}`
    }
  }
  return undefined
}

/** Finds a fenced operation that succeeded although its token did not hold the lock. */
function staleFence(
  before: ReadonlyMap<string, LockState> | undefined,
  after: ReadonlyMap<string, LockState>,
  {
    index,
    data,
    answers
  }: Pick<Entry, 'index' | 'data'> & { readonly answers: readonly ApplyResult[] }
): string | undefined {
  const { commands } = decodeBody(data)
  const ended = new Set<number>()
  const checked = new Set<string>()
  for (const [i, answer] of answers.entries()) {
    if (before === undefined || answer.type !== 'result') continue
    const command = decodeCommand(commands[i] as Uint8Array)
    const { operation } = command
    for (const token of endedTokens(operation, answer.result)) ended.add(token)
    // Check only transactions that ran here; a duplicate returns an earlier result.
    if (happenedAt(answer.result) !== index || checked.has(transactionName(command))) continue
    checked.add(transactionName(command))
    for (const { token, ...lock } of fencesOf(operation)) {
      const name = lockText(lock)
      const holders = [before, after].flatMap((at) => at.get(name)?.holders ?? [])
      if (!ended.has(token) && holders.some((entry) => entry.token === token)) continue
      return `a fence accepted the stale token ${token}`
    }
  }
  return undefined
}

function fencesOf(operation: Operation): readonly LockCheck[] {
  const parts = partsOf(operation)
  return parts.length > 1 ? [] : locksOf(parts[0])
}

function locksOf(work: Work | undefined): readonly LockCheck[] {
  // Skip pessimistic locks (`isInternal`), because their check accepts a stale token if the lock is
  // free.
  return (work?.checks ?? [])
    .filter((check) => check.type === 'lock')
    .filter((one) => !one.isInternal)
}

function removalsIn({ data, answers }: Pick<Execution, 'data' | 'answers'>): Removals {
  const commands = decodeBody(data).commands.map(decodeCommand)
  const operations = commands.map(({ operation }) => operation)
  return {
    problemWith: (entry, lock) => {
      const isReleased = operations.some(
        (operation, i) => releases(operation, entry) || revokes(operation, answers[i], entry, lock)
      )
      if (isReleased || commands.some((command) => releasesOnCommit(command, lock)))
        return undefined
      const number = entry.token > 0 ? entry.token : entry.ticket
      const expiries = operations
        .flatMap((operation) => (operation.type === 'expire' ? operation.entries : []))
        .filter((expiry) => expiry.number === number)
      if (expiries.length === 0) return `lock entry ${number} vanished without release or expiry`
      if (expiries.some(({ renewals }) => renewals >= entry.renewals)) return undefined
      return `lock entry ${number} expired despite renewal ${entry.renewals}`
    }
  }
}

/** Sealing removes the waiters, even if it is blocked. A restore ends the grants of its prefix. */
function revokes(
  operation: Operation,
  answer: ApplyResult | undefined,
  { token }: EntryState,
  { lock }: LockState
): boolean {
  const isDone = answer?.type === 'result' && answer.result.type === 'done'
  if (operation.type === 'seal')
    return token === 0 && isSealedEpoch(operation.epoch) && (isDone || answer?.type === 'blocked')
  if (operation.type !== 'begin-restore' || !isDone) return false
  return token > 0 && lock?.isInternal === false && startsWith(lock.key, operation.prefix)
}

function releases(operation: Operation, { ticket, token }: EntryState): boolean {
  if (operation.type === 'leave') return operation.ticket === ticket
  // Any release matches a waiter (token 0), because a waiter can get the lock and release it within
  // one log entry.
  return operation.type === 'release' && (operation.token === token || token === 0)
}

/** Whether `command` releases an exclusive pessimistic lock by committing its transaction. */
function releasesOnCommit(command: Command, { lock, dependent, holders }: LockState): boolean {
  if (lock?.isInternal !== true || holders[0]?.shared !== false) return false
  const { operation } = command
  if (operation.type === 'transact' || operation.type === 'decide') {
    const parts = operation.type === 'decide' ? [operation.work] : operation.parts
    return parts.some(({ checks }) => {
      return checks.some((check) => check.type === 'lock' && check.token === holders[0]?.token)
    })
  }
  const commits =
    operation.type === 'commit' || (operation.type === 'resolve' && operation.committed)
  return commits && transactionName(command) === dependent
}

function isAscending(numbers: readonly number[]): boolean {
  return numbers.every((number, i) => i === 0 || number > (numbers[i - 1] as number))
}

/** Finds a command that accessed a key while another owner held the key's pessimistic lock. */
function lockBypass(before: Holders, after: Holders, execution: Execution): string | undefined {
  const { commands } = decodeBody(execution.data)
  for (const [i, answer] of execution.answers.entries()) {
    if (answer.type !== 'result') continue
    const { operation } = decodeCommand(commands[i] as Uint8Array)
    for (const { key, tokens } of accessesOf(operation, answer.result, execution)) {
      const name = lockText({ isInternal: true, key })
      const current = after.get(name)?.holders ?? []
      const held = (before.get(name)?.holders ?? [])
        .map(({ token }) => token)
        .filter((token) => current.some((holder) => holder.token === token))
      if (held.length === 0 || held.some((token) => tokens.includes(token))) continue
      return `${operation.type} bypassed the pessimistic lock with token ${held[0]}`
    }
  }
  return undefined
}

/** Returns the keys that the operation accessed. A duplicate command accesses no keys. */
function accessesOf(
  operation: Operation,
  result: Result,
  { index, counter }: Pick<Execution, 'index' | 'counter'>
): readonly KeyAccess[] {
  const write = singleWriteOf(operation)
  if (write !== undefined)
    return 'revision' in result && result.revision > counter ? [{ key: write.key, tokens: [] }] : []
  const parts = partsOf(operation)
  return happenedAt(result) === index && parts.length === 1 ? parts.flatMap(accessesOfWork) : []
}

function accessesOfWork({ checks, writes, priority }: Work): readonly KeyAccess[] {
  // A transaction with pessimistic locks overrides the locks in the log.
  if (priority !== undefined) return []
  const tokens = checks.flatMap((check) =>
    check.type === 'lock' && check.isInternal ? [check] : []
  )
  const keys = [
    ...checks.filter((check) => check.type !== 'lock' && check.type !== 'range'),
    ...writes
  ].map(({ key }) => key)
  return keys.map((key) => {
    const name = lockText({ isInternal: true, key })
    const own = tokens.filter((check) => lockText(check) === name).map(({ token }) => token)
    return { key, tokens: own }
  })
}

/** Returns the index at which the transaction was committed or prepared, if it was. */
function happenedAt(result: Result): Index | undefined {
  if (result.type === 'prepared') return result.vote.applied
  return result.type === 'transacted' ? result.votes[0]?.applied : undefined
}
