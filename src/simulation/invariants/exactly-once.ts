import { utf8Text } from '../../protocol/bytes.ts'
import { type Command, decodeCommand } from '../../protocol/command.ts'
import { type GroupId, type SessionId, SYSTEM_GROUP } from '../../protocol/ids.ts'
import type { DataOperation } from '../../protocol/key-operation.ts'
import type { Entry, Index } from '../../raft/types.ts'
import type { ReplicaView } from '../../replication/replica-view.ts'
import { decodeBody } from '../../state/log-entry.ts'
import type { ApplyResult } from '../../state/state-machine.ts'
import { Violation } from '../violation.ts'

/** What is known of one session in one group. */
interface SessionModel {
  ackedUpTo: number
  readonly seen: Set<number>
}

/** A key that nothing but unconditional increments has ever touched. */
interface Counter {
  readonly key: Uint8Array
  /** Ascending: where the log stood, and what had been counted by then. */
  readonly totals: (readonly [index: Index, total: number])[]
  /** What was counted, in its order. */
  readonly increments: number[]
}

interface GroupEffects {
  applied: Index
  readonly sessions: Map<SessionId, SessionModel>
  /** Undefined: the key was also changed in another way. */
  readonly counters: Map<string, Counter | undefined>
}

/**
 * Exactly once (design §7), by an exact counter: however often a command stands in the log, it
 * counts once. Keys that are only ever incremented must hold, on every replica and after every
 * entry, exactly the sum of what distinct commands asked for.
 *
 * Its model of a session is the whole promise: a number counts the first time it comes, unless the
 * session has said that it is done with it, or the copy was sent back: then it must never count.
 */
export class ExactlyOnceInvariants {
  readonly #groups = new Map<GroupId, GroupEffects>()
  /** Keys that entries spoke of which a replica ran, and has not told to be applied yet. */
  readonly #touched = new WeakMap<ReplicaView, Set<string>>()

  /** `replica` ran `entry`, and its commands were answered so. */
  onExecuted(replica: ReplicaView, entry: Entry, answers: readonly ApplyResult[]): void {
    if (replica.group === SYSTEM_GROUP || entry.kind !== 'command') return
    const touched = this.#touched.get(replica) ?? new Set()
    this.#touched.set(replica, touched)
    this.#run(this.#of(replica.group), entry, { answers, touched })
  }

  /**
   * All that `replica` ran is applied. `isSound`: nothing but its entries can have made its state.
   */
  onApplied(replica: ReplicaView, isIntact: boolean): void {
    const touched = this.#touched.get(replica)
    this.#touched.delete(replica)
    // The state is that of the last of them.
    if (!isIntact || touched === undefined) return
    const effects = this.#of(replica.group)
    for (const key of touched) {
      const counter = effects.counters.get(key)
      if (counter !== undefined) check(replica, counter)
    }
  }

  /** All that was ever counted on `key`, in order; undefined if it is no mere counter. */
  increments(key: string): readonly number[] | undefined {
    for (const { counters } of this.#groups.values()) {
      if (counters.has(key)) return counters.get(key)?.increments
    }
    return []
  }

  #of(group: GroupId): GroupEffects {
    let found = this.#groups.get(group)
    if (found === undefined) {
      found = { applied: 0, sessions: new Map(), counters: new Map() }
      this.#groups.set(group, found)
    }
    return found
  }

  /** Counts what `entry` does, the first time it is seen; adds the keys it speaks of. */
  #run(
    effects: GroupEffects,
    { index, data }: Entry,
    {
      answers,
      touched
    }: { readonly answers: readonly ApplyResult[]; readonly touched: Set<string> }
  ): void {
    const isNew = index > effects.applied
    effects.applied = Math.max(effects.applied, index)
    for (const [i, bytes] of decodeBody(data).commands.entries()) {
      const command = decodeCommand(bytes)
      const isFirst = isNew && takesEffect(effects.sessions, command, answers[i])
      const operation = changeOf(command)
      if (operation === undefined) continue
      const key = textOf(operation.key)
      if (isFirst) count(effects.counters, key, command, index)
      touched.add(key)
    }
  }
}

/** Whether this copy of the command is the one that counts. */
function takesEffect(
  sessions: Map<SessionId, SessionModel>,
  { session, seq, ackedUpTo }: Command,
  answer: ApplyResult | undefined
): boolean {
  let known = sessions.get(session)
  if (known === undefined) {
    known = { ackedUpTo: 0, seen: new Set() }
    sessions.set(session, known)
  }
  if (seq <= known.ackedUpTo || known.seen.has(seq)) return false
  // Such a copy may come again under the same number.
  const isRejected = answer?.type === 'rejected'
  if (answer?.type === 'blocked' || (isRejected && answer.code === 'overloaded')) return false
  known.seen.add(seq)
  if (isRejected) return false
  known.ackedUpTo = Math.max(known.ackedUpTo, ackedUpTo)
  return true
}

function count(
  counters: Map<string, Counter | undefined>,
  key: string,
  { operation }: Command,
  index: Index
): void {
  const isPlainIncrement = operation.type === 'increment' && operation.ifRevision === undefined
  if (!isPlainIncrement) {
    counters.set(key, undefined)
    return
  }
  if (!counters.has(key))
    counters.set(key, { key: operation.key.slice(), totals: [], increments: [] })
  const counter = counters.get(key)
  if (counter === undefined) return
  counter.increments.push(operation.by)
  counter.totals.push([index, (counter.totals.at(-1)?.[1] ?? 0) + operation.by])
}

/** The change of a key that a command is, or carries. */
function changeOf({ operation }: Command): DataOperation | undefined {
  switch (operation.type) {
    case 'put':
    case 'delete':
    case 'increment':
    case 'touch':
      return operation
    case 'once':
      return operation.operation
    default:
      return undefined
  }
}

function check({ group, id, state }: ReplicaView, { key, totals }: Counter): void {
  const { index } = state.applied
  let at = totals.length - 1
  while (at >= 0 && (totals[at]?.[0] ?? 0) > index) at--
  const expected = totals[at]?.[1] ?? 0
  const record = state.read(key)
  const actual = record === undefined ? 0 : Number(utf8Text(record.value))
  if (actual === expected) return
  throw new Violation(
    `group ${group}: replica ${id} counts ${actual} at ${index} under ${textOf(key)}, and what was ` +
      `asked for makes ${expected}`
  )
}

const textOf = (key: Uint8Array): string => Buffer.prototype.latin1Slice.call(key, 0, key.length)
