import { type Command, decodeCommand, type Operation } from '../../protocol/command.ts'
import type { GroupId } from '../../protocol/ids.ts'
import type { LockName } from '../../protocol/lock.ts'
import type { Result } from '../../protocol/result.ts'
import type { LockCheck, Work } from '../../protocol/transaction.ts'
import type { Entry, Index } from '../../raft/types.ts'
import type { LockEntry, LockRecord } from '../../state/locks.ts'
import { decodeBody } from '../../state/log-entry.ts'
import { lockText, transactionName } from '../../state/row-keys.ts'
import type { ApplyResult, StateMachine } from '../../state/state-machine.ts'
import { Violation } from '../violation.ts'

interface EntryState {
  readonly ticket: number
  readonly token: number
  readonly shared: boolean
  readonly owner: string
  readonly renewals: number
}

interface LockState {
  readonly lock: LockName | undefined
  readonly token: number
  /** The transaction that relies on it. */
  readonly dependent: string | undefined
  readonly holders: readonly EntryState[]
  readonly queue: readonly EntryState[]
}

/** A replica, as far as it is looked at. */
interface ReplicaState {
  readonly group: GroupId
  readonly state: Pick<StateMachine, 'counter' | 'locks' | 'transactions'>
}

/** What one entry left to the next. */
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
/** Owners with it are of one acquire each: they must never have two places. */
export const UNIQUE_OWNER_PREFIX = 'once '

/**
 * Locks at every point of apply, on each replica (docs/locks.md): one holder or several who share;
 * tokens rise; nobody is overtaken; a place ends only by what may end it, and an acquire has one;
 * nobody touches a key under somebody else's guard. Compares each lock before an entry with the
 * same lock after it.
 */
export class LockInvariants {
  readonly #before = new WeakMap<object, PreviousState>()

  /** `replica` ran this entry just now. */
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
      findProblem(before?.locks, after, { entry: data, dependentOf }) ??
      staleFence(before?.locks, after, execution) ??
      (before && lockBypass(before.locks, after, { ...execution, counter: before.counter }))
    if (problem !== undefined) throw new Violation(`group ${group}, entry ${index}: ${problem}`)
  }
}

function copyLock(lock: LockRecord, dependent: string | undefined): LockState {
  const { token, holders, queue } = lock
  const copies = (slots: readonly LockEntry[]) => slots.map((slot) => ({ ...slot }))
  return { lock, token, dependent, holders: copies(holders), queue: copies(queue) }
}

function findProblem(
  before: ReadonlyMap<string, LockState> | undefined,
  after: ReadonlyMap<string, LockState>,
  {
    entry,
    dependentOf
  }: {
    readonly entry: Uint8Array
    readonly dependentOf: (lock: LockName) => string | undefined
  }
): string | undefined {
  for (const lock of after.values()) {
    const problem = stateProblem(lock)
    if (problem !== undefined) return problem
  }
  // Nobody looked at the state that this one was opened with.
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
        return `token ${slot.token} is gone, and ${dependent} relies on it`
      removals ??= removalsIn(entry)
      const violation = removals.problemWith(slot, previous)
      if (violation !== undefined) return violation
    }
  }
  return undefined
}

/** What is wrong with one lock as it is. */
export function stateProblem({ token, holders, queue }: LockState): string | undefined {
  if (holders.length > 1 && holders.some(({ shared }) => !shared)) {
    return `${holders.length} hold a lock that not all of them share`
  }
  if (holders.length === 0) return `${queue.length} wait for a lock that nobody holds`
  const tokens = holders.map((slot) => slot.token)
  if (!isAscending(tokens) || tokens.some((one) => one > token)) {
    return `tokens ${tokens.join(', ')} of one lock, and ${token} was the last`
  }
  const tickets = queue.map(({ ticket }) => ticket)
  if (!isAscending(tickets)) return `tickets ${tickets.join(', ')} wait in this order`
  const owners = [...holders, ...queue].map(({ owner }) => owner)
  const twice = owners.find(
    (owner, i) => owner.startsWith(UNIQUE_OWNER_PREFIX) && owners.indexOf(owner) !== i
  )
  return twice === undefined ? undefined : `${twice} has two places at one lock`
}

/** What an entry did wrong to one lock. */
export function transitionProblem(previous: LockState, current: LockState): string | undefined {
  const known = new Set(previous.holders.map(({ ticket }) => ticket))
  for (const { ticket, token, shared } of current.holders) {
    if (known.has(ticket)) continue
    if (token <= previous.token) return `token ${token} after ${previous.token}`
    // Behind an exclusive one nobody comes in; behind those who share, whoever else shares does.
    const overtaken = current.queue.find((other) => other.ticket < ticket)
    if (overtaken !== undefined) {
      return `${shared ? 'shared ' : ''}ticket ${ticket} overtook ${overtaken.ticket}`
    }
  }
  return undefined
}

/** Something that happened under a fence whose lock was not held with its token. */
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
  for (const [i, answer] of answers.entries()) {
    // A copy of what happened before has the answer of then.
    if (before === undefined || answer.type !== 'result') continue
    if (happenedAt(answer.result) !== index) continue
    const { operation } = decodeCommand(commands[i] as Uint8Array)
    for (const { token, ...lock } of fencesOf(operation)) {
      const name = lockText(lock)
      const holders = [before, after].flatMap((at) => at.get(name)?.holders ?? [])
      if (holders.some((slot) => slot.token === token)) continue
      return `a fence of token ${token} let through what it had to stop`
    }
  }
  return undefined
}

function fencesOf(operation: Operation): readonly LockCheck[] {
  switch (operation.type) {
    case 'transact':
      return operation.parts.length > 1 ? [] : locksOf(operation.parts[0])
    case 'create':
    case 'prepare':
      return locksOf(operation.work)
    default:
      return []
  }
}

function locksOf(work: Work | undefined): readonly LockCheck[] {
  // A guard is no condition: whoever lost it passes where nobody else has it.
  return (work?.checks ?? []).filter((check) => check.type === 'lock').filter((one) => !one.guard)
}

/** What an entry says of the ends of places. */
interface Removals {
  problemWith(slot: EntryState, of: LockState): string | undefined
}

function removalsIn(entry: Uint8Array): Removals {
  const commands = decodeBody(entry).commands.map(decodeCommand)
  const operations = commands.map(({ operation }) => operation)
  return {
    problemWith: (slot, of) => {
      const isReleased = operations.some((operation) => releases(operation, slot))
      if (isReleased || commands.some((command) => releasesOnCommit(command, of))) return undefined
      const number = slot.token > 0 ? slot.token : slot.ticket
      const expiries = operations
        .flatMap((operation) => (operation.type === 'expire' ? operation.entries : []))
        .filter((expiry) => expiry.number === number)
      if (expiries.length === 0) return `place ${number} is gone, and nobody gave it up`
      if (expiries.some(({ renewals }) => renewals >= slot.renewals)) return undefined
      return `place ${number} expired after ${slot.renewals} renewals, as if it were fewer`
    }
  }
}

function releases(operation: Operation, { ticket, token }: EntryState): boolean {
  if (operation.type === 'leave') return operation.ticket === ticket
  // One that waited before may have been granted in the same entry; its token is not known here.
  return operation.type === 'release' && (operation.token === token || token === 0)
}

/** Whether it may end a guard, which ends with what it was for; one that is shared does not. */
function releasesOnCommit(command: Command, { lock, dependent, holders }: LockState): boolean {
  if (lock?.guard !== true || holders[0]?.shared !== false) return false
  const { operation } = command
  if (operation.type === 'transact') {
    return operation.parts.some(({ checks }) => {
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

/** A lock as it is seen: by lockText, who holds it. */
type Holders = ReadonlyMap<string, { readonly holders: readonly { readonly token: number }[] }>

interface Execution extends Pick<Entry, 'index' | 'data'> {
  readonly answers: readonly ApplyResult[]
  /** Of the group, before the entry. */
  readonly counter: number
}

/** A key that was changed or relied on, and the guards of it that were shown. */
interface KeyAccess {
  readonly key: Uint8Array
  readonly tokens: readonly number[]
}

/**
 * Something that an entry did to a key while somebody else held its guard from before that entry to
 * after it.
 */
export function lockBypass(
  before: Holders,
  after: Holders,
  execution: Execution
): string | undefined {
  const { commands } = decodeBody(execution.data)
  for (const [i, answer] of execution.answers.entries()) {
    if (answer.type !== 'result') continue
    const { operation } = decodeCommand(commands[i] as Uint8Array)
    for (const { key, tokens } of accessesOf(operation, answer.result, execution)) {
      const name = lockText({ guard: true, key })
      const current = after.get(name)?.holders ?? []
      const held = (before.get(name)?.holders ?? [])
        .map(({ token }) => token)
        .filter((token) => current.some((holder) => holder.token === token))
      if (held.length === 0 || held.some((token) => tokens.includes(token))) continue
      return `${operation.type} did something to a key under guard ${held[0]}`
    }
  }
  return undefined
}

/** What `operation` did now: a copy of what was done before has the answer of then. */
function accessesOf(
  operation: Operation,
  result: Result,
  { index, counter }: Pick<Execution, 'index' | 'counter'>
): readonly KeyAccess[] {
  switch (operation.type) {
    case 'put':
    case 'delete':
    case 'increment':
    case 'touch':
      return 'revision' in result && result.revision > counter
        ? [{ key: operation.key, tokens: [] }]
        : []
    case 'once':
      return accessesOf(operation.operation, result, { index, counter })
    case 'transact':
      return happenedAt(result) === index && operation.parts.length === 1
        ? operation.parts.flatMap(accessesOfWork)
        : []
    case 'create':
    case 'prepare':
      return happenedAt(result) === index ? accessesOfWork(operation.work) : []
    default:
      return []
  }
}

function accessesOfWork({ checks, writes }: Work): readonly KeyAccess[] {
  const tokens = checks.flatMap((check) => (check.type === 'lock' && check.guard ? [check] : []))
  const keys = [...checks.filter(({ type }) => type !== 'lock'), ...writes].map(({ key }) => key)
  return keys.map((key) => {
    const name = lockText({ guard: true, key })
    const own = tokens.filter((check) => lockText(check) === name).map(({ token }) => token)
    return { key, tokens: own }
  })
}

/** The index at which what was asked for happened, or was prepared; undefined: it was not. */
export function happenedAt(result: Result): Index | undefined {
  if (result.type === 'prepared') return result.vote.applied
  return result.type === 'transacted' ? result.votes[0]?.applied : undefined
}
