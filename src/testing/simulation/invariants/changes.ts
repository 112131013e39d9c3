import { equalBytes, utf8Text } from '../../../base/protocol/bytes.ts'
import type { GroupId } from '../../../base/protocol/ids.ts'
import { changedKey, changedRecord, type KeyChange } from '../../../core/state/keys.ts'
import { loadSavedState } from '../../../core/state/meta.ts'
import { DATA_PREFIX } from '../../../core/state/row-keys.ts'
import type { Table } from '../../../core/state/rows.ts'
import type { StateLimits } from '../../../core/state/state-limits.ts'
import { StateMachine } from '../../../core/state/state-machine.ts'
import { Violation } from '../violation.ts'
import type { Shadows } from './shadow-logs.ts'

interface CommittedChange {
  readonly position: number
  /** Order among the changes with the same position. */
  readonly ordinal: number
  readonly key: string
  readonly revision: number
  /** Undefined for a deletion. */
  readonly value: string | undefined
  readonly expired: boolean
}

interface RowWrite {
  readonly at: Uint8Array
  readonly record: Uint8Array | undefined
}

const NO_ROWS = { sessions: [], transactions: [], locks: [] } as const

/** A second state machine of a group, built only from its log entries. */
interface Shadow {
  readonly table: RecordingTable
  readonly state: StateMachine
  readonly changes: CommittedChange[]
  reported: KeyChange[]
}

class RecordingTable implements Table {
  readonly #rows = new Map<string, Uint8Array>()
  writes: RowWrite[] = []

  get(key: Uint8Array): Uint8Array | undefined {
    return this.#rows.get(nameOf(key))
  }

  set(key: Uint8Array, value: Uint8Array | undefined): void {
    if (key[0] === DATA_PREFIX[0]) this.writes.push({ at: key, record: value })
    if (value === undefined) this.#rows.delete(nameOf(key))
    else this.#rows.set(nameOf(key), value)
  }
}

/**
 * Records all committed key changes as the reference for watches. Also checks that the state
 * machine reports exactly the changes that it writes to its table.
 */
export class ChangeInvariants implements Shadows {
  readonly #shadows = new Map<GroupId, Shadow>()
  readonly #limits: Partial<StateLimits> | undefined

  /** `limits` must equal those of the nodes, because they affect the results of commands. */
  constructor(limits?: Partial<StateLimits>) {
    this.#limits = limits
  }

  /** Returns the changes in apply order. */
  of(group: GroupId): readonly CommittedChange[] {
    return this.#shadows.get(group)?.changes ?? []
  }

  groups(): Iterable<GroupId> {
    return this.#shadows.keys()
  }

  onAdvanced({ group }: StateMachine): void {
    this.#collect(group, this.#shadows.get(group) as Shadow)
  }

  create(group: GroupId): StateMachine {
    const table = new RecordingTable()
    const options = { group, table, limits: this.#limits }
    const state = new StateMachine(options, loadSavedState(undefined, NO_ROWS))
    const shadow: Shadow = { table, state, changes: [], reported: [] }
    state.listener = (change) => shadow.reported.push(change)
    this.#shadows.set(group, shadow)
    return state
  }

  #collect(group: GroupId, shadow: Shadow): void {
    const { table, reported, changes } = shadow
    const { writes } = table
    table.writes = []
    shadow.reported = []
    // Overwriting an expired key is one write but two reported changes, so leave out the expiry.
    const written = reported.filter((one, i) => {
      const next = reported[i + 1]
      return !(
        one.expired &&
        next?.position === one.position &&
        equalBytes(next.rowKey, one.rowKey)
      )
    })
    const isSame = written.every(({ rowKey, record }, i) => {
      const write = writes[i]
      return write !== undefined && equalBytes(write.at, rowKey) && write.record === record
    })
    if (!isSame || written.length !== writes.length) {
      throw new Violation(
        `group ${group}: ${writes.length} writes do not match ${written.length} reported changes`
      )
    }
    for (const change of reported) {
      const last = changes.at(-1)
      if (last !== undefined && change.position < last.position) {
        throw new Violation(
          `group ${group}: the change position went back from ${last.position} to ` +
            `${change.position}`
        )
      }
      changes.push(toCommittedChange(change, last))
    }
  }
}

function toCommittedChange(
  change: KeyChange,
  before: CommittedChange | undefined
): CommittedChange {
  const { position, revision, expired } = change
  const value = changedRecord(change)?.value
  return {
    position,
    ordinal: before?.position === position ? before.ordinal + 1 : 0,
    key: utf8Text(changedKey(change)) ?? '',
    revision,
    value: value === undefined ? undefined : (utf8Text(value) ?? ''),
    expired
  }
}

function nameOf(bytes: Uint8Array): string {
  let name = ''
  for (const byte of bytes) name += String.fromCharCode(byte)
  return name
}
