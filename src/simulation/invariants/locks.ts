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

interface SeenPlace {
  readonly ticket: number
  readonly token: number
  readonly shared: boolean
  readonly owner: string
  readonly renewals: number
}

interface SeenLock {
  readonly lock: LockName | undefined
  readonly token: number
  /** The transaction that relies on it. */
  readonly keeper: string | undefined
  readonly holders: readonly SeenPlace[]
  readonly queue: readonly SeenPlace[]
}

/** A replica, as far as it is looked at. */
interface Seen {
  readonly group: GroupId
  readonly state: Pick<StateMachine, 'counter' | 'locks' | 'transactions'>
}

/** What one entry left to the next. */
interface Before {
  readonly locks: ReadonlyMap<string, SeenLock>
  readonly counter: number
}

const NOBODY: SeenLock = { lock: undefined, token: 0, keeper: undefined, holders: [], queue: [] }
/** Owners with it are of one acquire each: they must never have two places. */
export const SINGLE = 'once '

/**
 * Locks at every point of apply, on each replica (docs/locks.md): one holder or several who share;
 * tokens rise; nobody is overtaken; a place ends only by what may end it, and an acquire has one;
 * nobody touches a key under somebody else's guard. Compares each lock before an entry with the
 * same lock after it.
 */
export class LocksOracle {
  readonly #before = new WeakMap<object, Before>()

  /** `replica` ran this entry just now. */
  ran({ group, state }: Seen, { data, kind, index }: Entry, answers: readonly ApplyResult[]): void {
    if (kind !== 'command') return
    const { locks, transactions } = state
    const before = this.#before.get(locks)
    const { holders, waiters } = locks.counts
    const { counter } = state
    if (before === undefined && holders + waiters === 0) return
    const after = new Map<string, SeenLock>()
    const keeperOf = (lock: LockName): string | undefined => {
      const keeper = transactions.blockerOfLock(lock)
      return keeper === undefined ? undefined : transactionName(keeper)
    }
    for (const [lock] of locks.entries()) {
      if (!after.has(lock.name)) after.set(lock.name, seen(lock, keeperOf(lock)))
    }
    this.#before.set(locks, { locks: after, counter })
    const ran = { index, data, answers }
    const ill =
      illOf(before?.locks, after, { entry: data, keeperOf }) ??
      staleFence(before?.locks, after, ran) ??
      (before && trespass(before.locks, after, { ...ran, counter: before.counter }))
    if (ill !== undefined) throw new Violation(`group ${group}, entry ${index}: ${ill}`)
  }
}

function seen(lock: LockRecord, keeper: string | undefined): SeenLock {
  const { token, holders, queue } = lock
  const copies = (places: readonly LockEntry[]) => places.map((place) => ({ ...place }))
  return { lock, token, keeper, holders: copies(holders), queue: copies(queue) }
}

function illOf(
  before: ReadonlyMap<string, SeenLock> | undefined,
  after: ReadonlyMap<string, SeenLock>,
  {
    entry,
    keeperOf
  }: {
    readonly entry: Uint8Array
    readonly keeperOf: (lock: LockName) => string | undefined
  }
): string | undefined {
  for (const lock of after.values()) {
    const ill = illNow(lock)
    if (ill !== undefined) return ill
  }
  // Nobody looked at the state that this one was opened with.
  if (before === undefined) return undefined
  let ends: Ends | undefined
  for (const name of new Set([...before.keys(), ...after.keys()])) {
    const [was, is] = [before.get(name) ?? NOBODY, after.get(name) ?? NOBODY]
    const ill = illStep(was, is)
    if (ill !== undefined) return ill
    for (const place of [...was.holders, ...was.queue]) {
      if ([...is.holders, ...is.queue].some(({ ticket }) => ticket === place.ticket)) continue
      const { lock, keeper } = was
      const isKept = lock !== undefined && keeper !== undefined && keeperOf(lock) === keeper
      if (place.token > 0 && isKept)
        return `token ${place.token} is gone, and ${keeper} relies on it`
      ends ??= endsIn(entry)
      const wrong = ends.wrongEnd(place, was)
      if (wrong !== undefined) return wrong
    }
  }
  return undefined
}

/** What is wrong with one lock as it is. */
export function illNow({ token, holders, queue }: SeenLock): string | undefined {
  if (holders.length > 1 && holders.some(({ shared }) => !shared)) {
    return `${holders.length} hold a lock that not all of them share`
  }
  if (holders.length === 0) return `${queue.length} wait for a lock that nobody holds`
  const tokens = holders.map((place) => place.token)
  if (!isAscending(tokens) || tokens.some((one) => one > token)) {
    return `tokens ${tokens.join(', ')} of one lock, and ${token} was the last`
  }
  const tickets = queue.map(({ ticket }) => ticket)
  if (!isAscending(tickets)) return `tickets ${tickets.join(', ')} wait in this order`
  const owners = [...holders, ...queue].map(({ owner }) => owner)
  const twice = owners.find((owner, i) => owner.startsWith(SINGLE) && owners.indexOf(owner) !== i)
  return twice === undefined ? undefined : `${twice} has two places at one lock`
}

/** What an entry did wrong to one lock. */
export function illStep(was: SeenLock, is: SeenLock): string | undefined {
  const known = new Set(was.holders.map(({ ticket }) => ticket))
  for (const { ticket, token, shared } of is.holders) {
    if (known.has(ticket)) continue
    if (token <= was.token) return `token ${token} after ${was.token}`
    // Behind an exclusive one nobody comes in; behind those who share, whoever else shares does.
    const passed = is.queue.find((other) => other.ticket < ticket)
    if (passed !== undefined) {
      return `${shared ? 'shared ' : ''}ticket ${ticket} overtook ${passed.ticket}`
    }
  }
  return undefined
}

/** Something that happened under a fence whose lock was not held with its token. */
function staleFence(
  before: ReadonlyMap<string, SeenLock> | undefined,
  after: ReadonlyMap<string, SeenLock>,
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
      if (holders.some((place) => place.token === token)) continue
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
interface Ends {
  wrongEnd(place: SeenPlace, of: SeenLock): string | undefined
}

function endsIn(entry: Uint8Array): Ends {
  const commands = decodeBody(entry).commands.map(decodeCommand)
  const operations = commands.map(({ operation }) => operation)
  return {
    wrongEnd: (place, of) => {
      const asked = operations.some((operation) => givesUp(operation, place))
      if (asked || commands.some((command) => spends(command, of))) return undefined
      const number = place.token > 0 ? place.token : place.ticket
      const expiries = operations
        .flatMap((operation) => (operation.type === 'expire' ? operation.entries : []))
        .filter((expiry) => expiry.number === number)
      if (expiries.length === 0) return `place ${number} is gone, and nobody gave it up`
      if (expiries.some(({ renewals }) => renewals >= place.renewals)) return undefined
      return `place ${number} expired after ${place.renewals} renewals, as if it were fewer`
    }
  }
}

function givesUp(operation: Operation, { ticket, token }: SeenPlace): boolean {
  if (operation.type === 'leave') return operation.ticket === ticket
  // One that waited before may have been granted in the same entry; its token is not known here.
  return operation.type === 'release' && (operation.token === token || token === 0)
}

/** Whether it may end a guard, which ends with what it was for; one that is shared does not. */
function spends(command: Command, { lock, keeper, holders }: SeenLock): boolean {
  if (lock?.guard !== true || holders[0]?.shared !== false) return false
  const { operation } = command
  if (operation.type === 'transact') {
    return operation.parts.some(({ checks }) => {
      return checks.some((check) => check.type === 'lock' && check.token === holders[0]?.token)
    })
  }
  const commits =
    operation.type === 'commit' || (operation.type === 'resolve' && operation.committed)
  return commits && transactionName(command) === keeper
}

function isAscending(numbers: readonly number[]): boolean {
  return numbers.every((number, i) => i === 0 || number > (numbers[i - 1] as number))
}

/** A lock as it is seen: by lockText, who holds it. */
type Holders = ReadonlyMap<string, { readonly holders: readonly { readonly token: number }[] }>

interface Ran extends Pick<Entry, 'index' | 'data'> {
  readonly answers: readonly ApplyResult[]
  /** Of the group, before the entry. */
  readonly counter: number
}

/** A key that was changed or relied on, and the guards of it that were shown. */
interface Touch {
  readonly key: Uint8Array
  readonly shown: readonly number[]
}

/**
 * Something that an entry did to a key while somebody else held its guard from before that entry to
 * after it.
 */
export function trespass(before: Holders, after: Holders, ran: Ran): string | undefined {
  const { commands } = decodeBody(ran.data)
  for (const [i, answer] of ran.answers.entries()) {
    if (answer.type !== 'result') continue
    const { operation } = decodeCommand(commands[i] as Uint8Array)
    for (const { key, shown } of touched(operation, answer.result, ran)) {
      const name = lockText({ guard: true, key })
      const is = after.get(name)?.holders ?? []
      const held = (before.get(name)?.holders ?? [])
        .map(({ token }) => token)
        .filter((token) => is.some((holder) => holder.token === token))
      if (held.length === 0 || held.some((token) => shown.includes(token))) continue
      return `${operation.type} did something to a key under guard ${held[0]}`
    }
  }
  return undefined
}

/** What `operation` did now: a copy of what was done before has the answer of then. */
function touched(
  operation: Operation,
  result: Result,
  { index, counter }: Pick<Ran, 'index' | 'counter'>
): readonly Touch[] {
  switch (operation.type) {
    case 'put':
    case 'delete':
    case 'increment':
    case 'touch':
      return 'revision' in result && result.revision > counter
        ? [{ key: operation.key, shown: [] }]
        : []
    case 'once':
      return touched(operation.operation, result, { index, counter })
    case 'transact':
      return happenedAt(result) === index && operation.parts.length === 1
        ? operation.parts.flatMap(touchedBy)
        : []
    case 'create':
    case 'prepare':
      return happenedAt(result) === index ? touchedBy(operation.work) : []
    default:
      return []
  }
}

function touchedBy({ checks, writes }: Work): readonly Touch[] {
  const shown = checks.flatMap((check) => (check.type === 'lock' && check.guard ? [check] : []))
  const keys = [...checks.filter(({ type }) => type !== 'lock'), ...writes].map(({ key }) => key)
  return keys.map((key) => {
    const name = lockText({ guard: true, key })
    const own = shown.filter((check) => lockText(check) === name).map(({ token }) => token)
    return { key, shown: own }
  })
}

/** The index at which what was asked for happened, or was prepared; undefined: it was not. */
export function happenedAt(result: Result): Index | undefined {
  if (result.type === 'prepared') return result.vote.applied
  return result.type === 'transacted' ? result.votes[0]?.applied : undefined
}
