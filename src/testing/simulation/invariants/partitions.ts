import { decodeCommand, encodeCommand, operationTypeOf } from '../../../base/protocol/command.ts'
import type { GroupId, ReplicaId } from '../../../base/protocol/ids.ts'
import type { Entry, Index, Term } from '../../../core/raft/types.ts'
import type { LogPort } from '../../../core/replication/partition/replica-port.ts'
import { decodeBody, encodeBody } from '../../../core/state/log/log-entry.ts'
import type { AppliedEntry } from '../../../core/state/log-state.ts'
import type { ApplyResult, StateMachine } from '../../../core/state/state-machine.ts'
import { Violation } from '../violation.ts'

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
 * Divides an entry among the partitions that it advanced. A transaction within the log appears in
 * each as a transaction of that one part.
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
    const command =
      type === 'transact' && body?.groups !== undefined ? decodeCommand(bytes) : undefined
    const result = answer.type === 'result' ? answer.result : undefined
    if (command?.operation.type !== 'transact' || result?.type !== 'transacted')
      add(body?.groups?.[i] ?? host, bytes, answer)
    else {
      for (const [at, part] of command.operation.parts.entries()) {
        if (part.checks.length + part.writes.length === 0) continue
        const own = encodeCommand({
          ...command,
          operation: { type: 'transact', inOrder: false, parts: [part] }
        })
        add(part.group, own, {
          type: 'result',
          result: { type: 'transacted', votes: result.votes.slice(at, at + 1) }
        })
      }
    }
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
