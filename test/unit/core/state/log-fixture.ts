import { utf8, utf8Text } from '../../../../src/base/protocol/bytes.ts'
import type { LogChange } from '../../../../src/base/protocol/cluster/log-change.ts'
import {
  type Command,
  encodeCommand,
  type Operation
} from '../../../../src/base/protocol/commands/command.ts'
import type { GroupId } from '../../../../src/base/protocol/ids.ts'
import { beginStates } from '../../../../src/core/replication/stored-states.ts'
import { type EntryHead, encodeSharedBody } from '../../../../src/core/state/log/log-entry.ts'
import { type AppliedEntry, LogState } from '../../../../src/core/state/log-state.ts'
import { IntegrityCheck } from '../../../../src/core/state/saved-state/integrity-check.ts'
import { loadSavedState, NO_ROWS } from '../../../../src/core/state/saved-state/meta.ts'
import { StateMachine } from '../../../../src/core/state/state-machine.ts'
import { MapTable, SESSION } from '../../../support/state/fixture.ts'

export const MEMBERS = [...'abc'].map((node, i) => ({ replica: i + 1, node, voter: true }))

/** One replica of a log. The first of its groups is the host. */
export class LogFixture {
  log: LogState
  term = 1
  head: EntryHead = { time: 1_000, stamp: 0, clusterVersion: 3 }
  /** The log that an adoption finds on the same node. */
  source: LogFixture | undefined
  /** The data of all its entries. */
  readonly entries: Uint8Array[] = []
  readonly #tables = new Map<GroupId, MapTable>()

  constructor(...groups: readonly GroupId[]) {
    const [host, ...guests] = groups.map((group) => {
      const table = new MapTable()
      this.#tables.set(group, table)
      return new StateMachine({ group, table }, loadSavedState(undefined, NO_ROWS))
    })
    this.log = beginStates(MEMBERS, host as StateMachine, guests)
  }

  get indexes(): readonly number[] {
    return this.log.partitions.map(({ applied }) => applied.index)
  }

  /** Applies the command in its own entry, and unwraps the result. */
  run(group: GroupId, seq: number, operation: Operation, more?: Partial<Command>): unknown {
    const [answer] = this.#apply(group, seq, operation, more).results
    return answer?.type === 'result' ? answer.result : answer
  }

  change(change: LogChange): AppliedEntry {
    return this.#apply(this.log.group, 1, { type: 'change-log', ...change })
  }

  text(group: GroupId, key: string): string | undefined {
    const record = this.log.get(group)?.read(utf8(key))
    return record && utf8Text(record.value)
  }

  /** The partition as a restart finds and verifies it after a flush. */
  reopen(group: GroupId): StateMachine {
    this.log.prepareFlush()
    const table = (this.#tables.get(group) as MapTable).copy()
    const check = new IntegrityCheck()
    for (const [key, value] of table.records.values()) check.add(key, value)
    check.finish()
    return new StateMachine({ group, table }, table.saved())
  }

  restarted(): LogState {
    const [host, ...guests] = this.log.groups.map((group) => this.reopen(group))
    return new LogState(host as StateMachine, guests)
  }

  #apply(group: GroupId, seq: number, operation: Operation, more?: Partial<Command>): AppliedEntry {
    const command = encodeCommand({
      session: SESSION,
      seq,
      ackedUpTo: 0,
      knownApplied: 1,
      operation,
      ...more
    })
    const data = encodeSharedBody(this.head, [group], [command])
    this.entries.push(data)
    const entry = { index: this.log.applied.index + 1, term: this.term, data }
    return this.log.apply({ ...entry, kind: 'command' }, () => this.source?.log)
  }
}
