import {
  type Command,
  decodeCommand,
  encodeCommand,
  type Operation,
  operationTypeOf
} from '../../../../src/base/protocol/commands/command.ts'
import type { Result, Vote } from '../../../../src/base/protocol/commands/result.ts'
import type { Part, TransactionId } from '../../../../src/base/protocol/commit/transaction.ts'
import type { GroupId, ReplicaId } from '../../../../src/base/protocol/ids.ts'
import { BATCH_WRITES_MAX } from '../../../../src/base/protocol/limits.ts'
import type { Entry, Index, Term } from '../../../../src/core/raft/types.ts'
import type { LogPort } from '../../../../src/core/replication/partition/replica-port.ts'
import { decodeBody, encodeBody } from '../../../../src/core/state/log/log-entry.ts'
import type { AppliedEntry } from '../../../../src/core/state/log-state.ts'
import type { ApplyResult, StateMachine } from '../../../../src/core/state/state-machine.ts'
import { Violation } from '../../../../src/testing/simulation/violation.ts'
import { votedChains } from './passed-chains.ts'

/** A partition's share of an entry, as if it had a log of its own. */
export interface PartitionEntry {
  readonly replica: {
    readonly group: GroupId
    readonly id: ReplicaId
    readonly state: StateMachine
  }
  readonly entry: Entry
  readonly answers: readonly ApplyResult[]
}

/**
 * Divides an entry among the partitions that it advanced. A transaction within the log, or a step
 * of a round, appears in each as a command for that one part. So does each write of a batch.
 */
export function partitionEntries(
  { group: host, id }: LogPort,
  entry: Entry,
  { touched, results }: AppliedEntry
): readonly PartitionEntry[] {
  const body = entry.kind === 'command' ? decodeBody(entry.data) : undefined
  const shares = new Map(
    touched.map(({ group }) => [
      group,
      { commands: [] as Uint8Array[], answers: [] as ApplyResult[] }
    ])
  )
  const add = (group: GroupId, command: Uint8Array, answer: ApplyResult): void => {
    shares.get(group)?.commands.push(command)
    shares.get(group)?.answers.push(answer)
  }
  for (const [i, bytes] of body?.commands.entries() ?? []) {
    const answer = results[i] as ApplyResult
    const type = operationTypeOf(bytes)
    if (bytes.length === 0 || answer.type === 'skipped' || type === 'change-log') continue
    if (type === 'write-batch') {
      const command = decodeCommand(bytes)
      const empty = encodeCommand({ ...command, operation: { type, writes: [] } })
      add(body?.groups?.[i] ?? host, empty, answer)
      for (const [group, write, result] of answer.type === 'result'
        ? unbatched(command, answer.result)
        : [])
        add(group, encodeCommand(write), { type: 'result', result })
      continue
    }
    const isDivided =
      type?.endsWith('-round') || (type === 'transact' && body?.groups !== undefined)
    const result = answer.type === 'result' ? answer.result : undefined
    const parts = isDivided && result ? divided(decodeCommand(bytes), result) : undefined
    if (parts === undefined) add(body?.groups?.[i] ?? host, bytes, answer)
    for (const [group, command, result] of parts ?? [])
      add(group, encodeCommand(command), { type: 'result', result })
  }
  return touched.map((state) => {
    const { commands = [], answers = [] } = shares.get(state.group) ?? {}
    const data = body === undefined ? entry.data : encodeBody(body.time, commands)
    return {
      replica: { group: state.group, id, state },
      entry: { ...state.applied, kind: entry.kind, data },
      answers
    }
  })
}

type Share = readonly [GroupId, Command, Result]

/** The writes that a batch has run, each with an id of its own that a duplicate repeats. */
function unbatched(
  { session, seq, barrier, operation }: Command,
  result: Result
): readonly Share[] {
  if (operation.type !== 'write-batch' || result.type !== 'batched') return []
  const header = {
    session: [...session].reverse().join(''),
    ackedUpTo: 0,
    knownApplied: 0,
    barrier
  }
  return operation.writes.flatMap((write, i): Share[] => {
    const batched = result.results[i]
    if (write === undefined || batched === undefined) return []
    const own = { ...header, seq: seq * BATCH_WRITES_MAX + i, operation: write.operation }
    return [[write.group, own, batched.result]]
  })
}

/** The commands by which single partitions would have done the same, if there are several. */
function divided(command: Command, result: Result): readonly Share[] | undefined {
  const { operation } = command
  const as = ({ session, seq }: TransactionId, step: Operation): Command => {
    const { barrier } = command
    return { session, seq, ackedUpTo: 0, knownApplied: 0, barrier, operation: step }
  }
  const transacted = (of: (step: Operation) => Command, part: Part, vote: Vote): Share[] => {
    const own = of({ type: 'transact', parts: [part], hasOneResult: true })
    const isEmpty = part.checks.length + part.writes.length === 0
    return isEmpty ? [] : [[part.group, own, { type: 'transacted', votes: [vote] }]]
  }
  const resolved = (group: GroupId, id: TransactionId, committed: boolean): Share => [
    group,
    as(id, { type: 'resolve', committed }),
    { type: 'ended', committed }
  ]
  switch (operation.type) {
    case 'prepare-round':
      return votedChains(command, operation.chains, result).flatMap(({ id, members = [] }) =>
        members
          .flatMap(({ voted }) => voted)
          .filter(([{ checks, writes }]) => checks.length + writes.length > 0)
          .map(([work, vote]): Share => {
            const step = { ...operation, type: 'prepare', work } as const
            return [work.group, as(id, step), { type: 'prepared', vote }]
          })
      )
    case 'decide-round':
      return votedChains(command, operation.chains, result).flatMap(({ id, members = [] }) =>
        members.flatMap((member) => [
          ...member.voted.flatMap(([part, vote]) =>
            transacted((step) => as(member, step), part, vote)
          ),
          ...member.votes.map(({ group }) => resolved(group, id, true))
        ])
      )
    case 'resolve-round':
      return operation.parts.map(({ group, seq, committed }) =>
        resolved(group, { session: command.session, seq }, committed)
      )
    default:
      if (operation.type !== 'transact' || result.type !== 'transacted') return undefined
      return operation.parts.flatMap((part, i) =>
        transacted((step) => ({ ...command, operation: step }), part, result.votes[i] as Vote)
      )
  }
}

interface Version {
  readonly digest: string | undefined
  /** The log that advanced the partition to this index. */
  readonly log: number
  readonly term: Term
  readonly time: number
  readonly counter: number
}

/**
 * Checks that a partition has one history, in whichever logs: each index comes from one log, equal
 * indexes have equal states, and term, time and counter never go back.
 */
export class PartitionInvariants {
  readonly #versions = new Map<GroupId, Version[]>()

  /** The highest index that any replica has applied, which is never above the commit index. */
  lastIndex(group: GroupId): Index {
    return Math.max(1, (this.#versions.get(group)?.length ?? 0) - 1)
  }

  /** `state` has just been advanced by `log`. A corrupted replica's digest is not compared. */
  onAdvanced(log: LogPort, state: StateMachine, isIntact: boolean): void {
    const { group, applied, time, counter } = state
    const versions = this.#versions.get(group) ?? []
    this.#versions.set(group, versions)
    const where = `group ${group}: replica ${log.id} at ${applied.index}`
    const known = versions[applied.index]
    if (known !== undefined && known.log !== log.group)
      throw new Violation(
        `${where} is written by log ${log.group}, and elsewhere by log ${known.log}`
      )
    const before = versions[applied.index - 1]
    if (
      isIntact &&
      before?.digest !== undefined &&
      (applied.term < before.term || time < before.time || counter < before.counter)
    )
      throw new Violation(`${where} has a lower term, time or counter than before`)
    if (before !== undefined && before.log !== log.group && applied.term <= before.term)
      throw new Violation(`${where} has kept its term in another log`)
    if (isIntact) this.checkState(log, state)
    if (known?.digest !== undefined) return
    versions[applied.index] = {
      digest: isIntact ? state.digest() : undefined,
      log: log.group,
      term: applied.term,
      time,
      counter
    }
  }

  checkState({ id }: LogPort, state: StateMachine): void {
    const { group, applied } = state
    const expected = this.#versions.get(group)?.[applied.index]?.digest
    if (expected === undefined || expected === state.digest()) return
    throw new Violation(
      `group ${group}: the state of replica ${id} at ${applied.index} is ${state.digest()}; ` +
        `expected ${expected}`
    )
  }
}
