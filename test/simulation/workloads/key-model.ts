import { utf8 } from '../../../src/base/protocol/bytes.ts'
import { type GroupId, groupOfPartition } from '../../../src/base/protocol/ids.ts'
import { partitionOf } from '../../../src/base/protocol/keys/partitioning.ts'
import type { Table } from '../../../src/core/state/rows/rows.ts'
import { loadSavedState, NO_ROWS } from '../../../src/core/state/saved-state/meta.ts'
import type { StateLimits } from '../../../src/core/state/state-limits.ts'
import { StateMachine } from '../../../src/core/state/state-machine.ts'
import type { Shadows } from '../../support/simulation/invariants/shadow-logs.ts'
import { type ExpectedKey, textOf } from '../checkers/scans.ts'

/** The state of a key from `index` on. */
interface Version {
  readonly index: number
  readonly truth: ExpectedKey
}

interface Group {
  readonly state: StateMachine
  readonly versions: ReadonlyMap<string, Version[]>
}

/** An unordered in-memory table. */
class PlainTable implements Table {
  readonly #records = new Map<string, Uint8Array>()

  get(key: Uint8Array): Uint8Array | undefined {
    return this.#records.get(textOf(key))
  }

  set(key: Uint8Array, value: Uint8Array | undefined): void {
    if (value === undefined) this.#records.delete(textOf(key))
    else this.#records.set(textOf(key), value.slice())
  }
}

/**
 * Tracks the state of some keys at every log index. Applies each entry to a separate state machine,
 * without the write-back cache, the store or snapshots.
 */
export class KeyModel implements Shadows {
  readonly #groups = new Map<GroupId, Group>()

  /** `limits` must equal those of the nodes, because they affect the results of commands. */
  constructor(keys: readonly string[], partitions: number, limits: Partial<StateLimits>) {
    for (let partition = 0; partition < partitions; partition++) {
      const group = groupOfPartition(partition)
      const own = keys.filter((key) => partitionOf(utf8(key), partitions) === partition)
      const saved = loadSavedState(undefined, NO_ROWS)
      const state = new StateMachine({ group, table: new PlainTable(), limits }, saved)
      this.#groups.set(group, { state, versions: new Map(own.map((key) => [key, []])) })
    }
  }

  create(group: GroupId): StateMachine {
    return (this.#groups.get(group) as Group).state
  }

  onAdvanced(state: StateMachine): void {
    for (const [key, list] of this.#groups.get(state.group)?.versions ?? [])
      note(list, state.applied.index, truthOf(state, key))
  }

  /** Some replica must have applied `index`. */
  at(group: GroupId, index: number): readonly ExpectedKey[] {
    const versions = this.#groups.get(group)?.versions ?? new Map<string, Version[]>()
    return [...versions.values()].flatMap((list) => {
      const version = list.findLast((one) => one.index <= index)
      return version === undefined ? [] : [version.truth]
    })
  }
}

function truthOf(state: StateMachine, key: string): ExpectedKey {
  const bytes = utf8(key)
  const record = state.read(bytes)
  const intent = state.transactions.intentOn(bytes)
  return {
    key,
    revision: record?.revision ?? 0,
    hasTtl: record?.expiresAt !== undefined,
    intended: intent === undefined ? undefined : (intent.next?.revision ?? 0)
  }
}

function note(list: Version[], index: number, truth: ExpectedKey): void {
  const last = list.at(-1)?.truth
  const isSame =
    last?.revision === truth.revision &&
    last.hasTtl === truth.hasTtl &&
    last.intended === truth.intended
  if (!isSame) list.push({ index, truth })
}
