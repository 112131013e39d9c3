import { barrierOfSeal, isSealBarrier } from '../../../../src/base/protocol/backup/seal.ts'
import { utf8Text } from '../../../../src/base/protocol/bytes.ts'
import { type Command, decodeCommand } from '../../../../src/base/protocol/commands/command.ts'
import { partsOf, singleWriteOf } from '../../../../src/base/protocol/commands/operations.ts'
import type { Result } from '../../../../src/base/protocol/commands/result.ts'
import { type GroupId, type SessionId, SYSTEM_GROUP } from '../../../../src/base/protocol/ids.ts'
import { integerIn } from '../../../../src/base/protocol/keys/attributes.ts'
import type { DataOperation } from '../../../../src/base/protocol/keys/operation.ts'
import type { Entry, Index } from '../../../../src/core/raft/types.ts'
import { decodeBody } from '../../../../src/core/state/log/log-entry.ts'
import { CHUNK } from '../../../../src/core/state/redis/chunks.ts'
import { transactionName } from '../../../../src/core/state/rows/row-keys.ts'
import type { ApplyResult } from '../../../../src/core/state/state-machine.ts'
import { Violation } from '../../../../src/testing/simulation/violation.ts'
import type { PartitionEntry } from './partitions.ts'

interface SessionModel {
  ackedUpTo: number
  readonly seen: Set<number>
}

/** A key that only a standby's copier and increments without a condition or TTL have changed. */
interface Counter {
  readonly key: Uint8Array
  /** The running total at each log index, in ascending order; undefined while it was no counter. */
  readonly totals: (readonly [index: Index, total: number | undefined])[]
  readonly increments: number[]
}

interface GroupEffects {
  applied: Index
  readonly sessions: Map<SessionId, SessionModel>
  /** The counters by key. A key maps to undefined once another kind of operation has changed it. */
  readonly counters: Map<string, Counter | undefined>
  /** The writes of the copier's transactions, by name. They are emptied when they take effect. */
  readonly copies: Map<string, readonly DataOperation[]>
  /** The highest epoch that a `seal` command has named. */
  epoch: number
}

/**
 * Checks that a command takes effect once, however often it appears in the log: on every replica, a
 * key that is only incremented holds the sum of the distinct commands that kept it within their
 * bounds. On a standby, the sum continues from the value that the copier wrote.
 *
 * A sequence number takes effect on its first appearance, unless the session has already
 * acknowledged it, or the command is rejected or has come before its predecessor.
 *
 * The log decides whether a copier's write may take effect: its seal must not have ended. Such a
 * write may still abort. Whichever outcome the replica reports, its state must show it at the same
 * entry. transactions.ts checks the conditions of a commit.
 */
export class ExactlyOnceInvariants {
  readonly #groups = new Map<GroupId, GroupEffects>()

  /** Also checks the counters that the entry touched, unless a test corrupted the replica. */
  onExecuted({ replica, entry, answers }: PartitionEntry, isIntact: boolean): void {
    if (replica.group === SYSTEM_GROUP || entry.kind !== 'command') return
    const touched = new Set<string>()
    const effects = this.#of(replica.group)
    this.#run(effects, entry, { answers, touched })
    for (const key of isIntact ? touched : []) {
      const counter = effects.counters.get(key)
      if (counter !== undefined) check(replica, counter)
    }
  }

  /** Returns the increments of `key` in order, or undefined if other operations changed it too. */
  increments(key: string): readonly number[] | undefined {
    const owner = [...this.#groups.values()].find(({ counters }) => counters.has(key))
    return owner === undefined ? [] : owner.counters.get(key)?.increments
  }

  #of(group: GroupId): GroupEffects {
    return this.#groups.getOrInsertComputed(group, () => ({
      applied: 0,
      sessions: new Map(),
      counters: new Map(),
      copies: new Map(),
      epoch: 0
    }))
  }

  /**
   * Applies the entry to the model, unless the model already includes it. Always adds the entry's
   * keys to `touched`.
   */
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
      // This command acknowledges nothing, so those that it overtook may still take effect.
      if (command.operation.type === 'close-session') continue
      const isFirst = isNew && takesEffect(effects.sessions, command, answers[i])
      if (isFirst && command.operation.type === 'seal')
        effects.epoch = Math.max(effects.epoch, command.operation.epoch)
      if (isNew) {
        for (const key of replaceCounters(effects, command, answers[i], index)) touched.add(key)
      }
      const operation = singleWriteOf(command.operation)
      if (operation === undefined) continue
      const key = textOf(operation.key)
      if (isFirst) count(effects.counters, key, command, index)
      touched.add(key)
    }
  }
}

/** Returns the counters that a copier has written or tried to write. */
function replaceCounters(
  effects: GroupEffects,
  command: Command,
  answer: ApplyResult | undefined,
  index: Index
): readonly string[] {
  const { counters, copies } = effects
  for (const { key } of batchWritesOf(command)) counters.set(textOf(key), undefined)
  const own = copierWritesOf(command)
  if (own.length === 0 && singleWriteOf(command.operation) === undefined) {
    for (const { writes } of partsOf(command.operation))
      for (const { key } of writes) counters.set(textOf(key), undefined)
  }
  if (own.length === 0 && copies.size === 0) return []
  const named = [...own, ...(copies.get(transactionName(command)) ?? [])]
  const keys = named.map(({ key }) => textOf(key))
  // Ordinary transactions may have changed the copied keys that nobody increments.
  const touched = keys.filter((key) => counters.get(key)?.increments.length)
  const result = answer?.type === 'result' ? answer.result : undefined
  for (const write of committedCopies(effects, command, result)) {
    const [key, total] = [textOf(write.key), totalAfterCopy(write)]
    const counter: Counter = counters.get(key) ?? {
      key: write.key.slice(),
      totals: [[0, undefined]],
      increments: []
    }
    counter.totals.push([index, total])
    counters.set(key, total === undefined ? undefined : counter)
    touched.push(key)
  }
  return touched
}

function copierWritesOf({ operation, barrier }: Command): readonly DataOperation[] {
  const isCopier = barrier !== undefined && isSealBarrier(barrier)
  return (isCopier ? partsOf(operation)[0]?.writes : undefined) ?? []
}

/** Returns the writes of a copier that take effect in the group with this command. */
function committedCopies(
  { copies, epoch }: GroupEffects,
  command: Command,
  result: Result | undefined
): readonly DataOperation[] {
  const { operation, barrier = '' } = command
  const name = transactionName(command)
  const own = copierWritesOf(command)
  const isAccepted = result?.type === 'prepared' || result?.type === 'transacted'
  if (own.length > 0 && isAccepted && !copies.has(name)) {
    // The barriers of seals are numbers of equal length.
    if (barrier < barrierOfSeal(epoch))
      throw new Violation(`transaction ${name} of a copier is accepted after its seal has ended`)
    copies.set(name, own)
  }
  const writes = copies.get(name)
  const commits =
    operation.type === 'resolve'
      ? operation.committed && result !== undefined
      : result?.type === 'transacted'
  if (writes === undefined || !commits) return []
  copies.set(name, [])
  return writes
}

/** Returns undefined unless the write leaves the key absent, or an integer without a TTL. */
function totalAfterCopy(write: DataOperation): number | undefined {
  if (write.type !== 'put') return write.type === 'delete' ? 0 : undefined
  const { value, ttlMs, paged, copied } = write
  if ((ttlMs ?? paged?.expiresAt ?? paged?.pageSet) !== undefined) return undefined
  return integerIn({ value, attributes: copied?.attributes })
}

function takesEffect(
  sessions: Map<SessionId, SessionModel>,
  { session, seq, ackedUpTo, predecessors }: Command,
  answer: ApplyResult | undefined
): boolean {
  const known = sessions.getOrInsertComputed(session, () => ({
    ackedUpTo: 0,
    seen: new Set<number>()
  }))
  if (seq <= known.ackedUpTo || known.seen.has(seq)) return false
  // Do not mark a blocked or shed command as seen: it may be retried with the same sequence number.
  const isRejected = answer?.type === 'rejected'
  if (answer?.type === 'blocked' || (isRejected && answer.code === 'overloaded')) return false
  known.seen.add(seq)
  if (isRejected) return false
  known.ackedUpTo = Math.max(known.ackedUpTo, ackedUpTo)
  return !(predecessors && answer?.type === 'result' && answer.result.type === 'aborted')
}

function count(
  counters: Map<string, Counter | undefined>,
  key: string,
  { operation }: Command,
  index: Index
): void {
  if (operation.type !== 'increment' || (operation.ifRevision ?? operation.ttlMs) !== undefined) {
    counters.set(key, undefined)
    return
  }
  if (!counters.has(key))
    counters.set(key, { key: operation.key.slice(), totals: [], increments: [] })
  const counter = counters.get(key)
  if (counter === undefined) return
  const total = (counter.totals.at(-1)?.[1] ?? 0) + operation.by
  if (total < (operation.min ?? total) || total > (operation.max ?? total)) return
  counter.increments.push(operation.by)
  counter.totals.push([index, total])
}

function batchWritesOf({ operation }: Command): readonly Pick<DataOperation, 'key'>[] {
  if (operation.type === 'restore') return operation.records
  if (operation.type === 'store-chunks')
    return operation.chunks.flatMap((chunk) => CHUNK.decode(chunk).writes)
  return operation.type === 'store-batch' ? operation.writes : []
}

function check({ group, id, state }: PartitionEntry['replica'], { key, totals }: Counter): void {
  const { index } = state.applied
  let at = totals.length - 1
  while (at >= 0 && (totals[at]?.[0] ?? 0) > index) at--
  const expected = at < 0 ? 0 : totals[at]?.[1]
  if (expected === undefined) return
  const record = state.read(key)
  const actual = record === undefined ? 0 : Number(utf8Text(record.value))
  if (actual === expected) return
  throw new Violation(
    `group ${group}: replica ${id} has ${textOf(key)} = ${actual} at index ${index}, but the ` +
      `increments add up to ${expected}`
  )
}

const textOf = (key: Uint8Array): string => Buffer.prototype.latin1Slice.call(key, 0, key.length)
