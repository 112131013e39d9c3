import { type GroupId, SYSTEM_GROUP } from '../../../../src/base/protocol/ids.ts'
import { decodeConfiguration } from '../../../../src/core/raft/codec.ts'
import type { Entry } from '../../../../src/core/raft/types.ts'
import type { LogPort } from '../../../../src/core/replication/partition/replica-port.ts'
import { beginStates } from '../../../../src/core/replication/stored-states.ts'
import type { LogState } from '../../../../src/core/state/log-state.ts'
import type { StateMachine } from '../../../../src/core/state/state-machine.ts'
import type { LogIds } from './log-ids.ts'

/** A second set of state machines, built only from the log entries. */
export interface Shadows {
  /** Returns an empty state. */
  create(group: GroupId): StateMachine
  onAdvanced(state: StateMachine): void
}

/** Applies each entry of the partitions' logs to `shadows` once, through splits and merges. */
export class ShadowLogs {
  readonly #shadows: Shadows
  readonly #ids: LogIds
  /** By the number that LogIds gives each log. */
  readonly #logs = new Map<number, LogState>()
  readonly #begun = new Set<GroupId>()

  constructor(shadows: Shadows, ids: LogIds) {
    this.#shadows = shadows
    this.#ids = ids
  }

  /** Begins a log that is still at the start of the cluster. */
  onOpened({ group, states }: LogPort): void {
    if (group === SYSTEM_GROUP || states.applied.index !== 1 || this.#begun.has(group)) return
    this.#begun.add(group)
    const [host, ...guests] = states.groups.map((one) => this.#shadows.create(one)) as [
      StateMachine,
      ...StateMachine[]
    ]
    const { members } = decodeConfiguration(states.host.configuration)
    this.#logs.set(group, beginStates(members, host, guests))
  }

  onExecuted(log: number, entry: Entry): void {
    const states = this.#logs.get(log)
    if (states === undefined || entry.index !== states.applied.index + 1) return
    const { touched, created, adopted } = states.apply(entry, (group) =>
      this.#logs.get(this.#ids.latest(group))
    )
    for (const state of touched) this.#shadows.onAdvanced(state)
    for (const one of created) this.#logs.set(this.#ids.latest(one.group), one)
    for (const one of adopted) this.#logs.delete(this.#ids.latest(one.group))
  }
}
