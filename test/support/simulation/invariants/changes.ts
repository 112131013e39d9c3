import { equalBytes, utf8Text } from '../../../../src/base/protocol/bytes.ts'
import type { Stamp } from '../../../../src/base/protocol/history/stamp.ts'
import type { GroupId } from '../../../../src/base/protocol/ids.ts'
import type { KeyChange, KeyRecord } from '../../../../src/base/protocol/keys/record.ts'
import type { WatchedChange } from '../../../../src/base/protocol/reads/watch.ts'
import type { Index } from '../../../../src/core/raft/types.ts'
import type { PartitionHistory } from '../../../../src/core/state/history/partition-history.ts'
import { changedKey, changedRecord } from '../../../../src/core/state/keys/keys.ts'
import type { FlushedKeys } from '../../../../src/core/state/redis/databases.ts'
import { DATA_PREFIX, PAGE_PREFIX } from '../../../../src/core/state/rows/row-keys.ts'
import type { Table } from '../../../../src/core/state/rows/rows.ts'
import { loadSavedState } from '../../../../src/core/state/saved-state/meta.ts'
import type { StateLimits } from '../../../../src/core/state/state-limits.ts'
import { StateMachine } from '../../../../src/core/state/state-machine.ts'
import { Violation } from '../../../../src/testing/simulation/violation.ts'
import type { Shadows } from './shadow-logs.ts'
import { keyNameOf } from './transaction-parts.ts'

export interface CommittedChange extends Pick<WatchedChange, 'position' | 'revision' | 'expired'> {
  readonly group: GroupId
  /** The partition's index at the entry that made the change. */
  readonly index: Index
  readonly stamp: Stamp
  /** Order among the changes with the same position. */
  readonly ordinal: number
  readonly key: string
  /** Undefined for a deletion. */
  readonly value: string | undefined
  readonly record: KeyRecord | undefined
  /** The change of the same key before this one. */
  readonly previous: CommittedChange | undefined
}

interface RowWrite {
  readonly at: Uint8Array
  readonly record: Uint8Array | undefined
}

type Stamped<T> = T & { readonly stamp: Stamp }

const NO_ROWS = { sessions: [], transactions: [], locks: [] } as const

/** A second state machine of a group, built only from its log entries. */
interface Shadow {
  readonly table: RecordingTable
  readonly state: StateMachine
  readonly changes: CommittedChange[]
  readonly pageWrites: Stamped<RowWrite>[]
  readonly flushes: Stamped<{ readonly flushed: FlushedKeys }>[]
  reported: Stamped<KeyChange>[]
}

class RecordingTable implements Table {
  readonly #rows = new Map<string, Uint8Array>()
  writes: RowWrite[] = []
  onPage: ((write: RowWrite) => void) | undefined

  get(key: Uint8Array): Uint8Array | undefined {
    return this.#rows.get(keyNameOf(key))
  }

  set(key: Uint8Array, value: Uint8Array | undefined): void {
    if (key[0] === DATA_PREFIX[0]) this.writes.push({ at: key, record: value })
    if (key[0] === PAGE_PREFIX[0]) this.onPage?.({ at: key, record: value })
    if (value === undefined) this.#rows.delete(keyNameOf(key))
    else this.#rows.set(keyNameOf(key), value)
  }
}

/**
 * Records all committed changes as the reference for watches, feeds and snapshots. Also checks that
 * the state machine reports exactly the changes that it writes to its table.
 */
export class ChangeInvariants implements Shadows {
  /** Called after each entry, with the changes that it has made in one partition. */
  listener: ((state: StateMachine, added: readonly CommittedChange[]) => void) | undefined
  readonly #lastChanges = new Map<string, CommittedChange>()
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

  /** The change that gave `key` this revision, once it is applied. */
  find(key: string, revision: number): CommittedChange | undefined {
    let change = this.#lastChanges.get(key)
    while (change !== undefined && change.revision > revision) change = change.previous
    return change?.revision === revision ? change : undefined
  }

  /** The changes that wrote the keys of a moment. Includes expired keys that await their sweep. */
  keysAt(stamp: Stamp): CommittedChange[] {
    return [...this.#lastChanges.values()].flatMap((last) => {
      let change: CommittedChange | undefined = last
      while (change !== undefined && change.stamp > stamp) change = change.previous
      return change?.record === undefined ? [] : [change]
    })
  }

  /** Whether a Redis flush has hidden what `change` wrote by the moment `stamp`. */
  isFlushed({ group, key, revision }: CommittedChange, stamp: Stamp): boolean {
    const last = this.#shadows.get(group)?.flushes.findLast((one) => one.stamp <= stamp)
    return last?.flushed.has(Buffer.from(key, 'latin1'), revision) ?? false
  }

  /** The writes of the rows of Redis collections, in apply order. */
  pageWritesOf(group: GroupId): readonly Stamped<RowWrite>[] {
    return this.#shadows.get(group)?.pageWrites ?? []
  }

  /** The history at the latest entry that any replica has applied. */
  historyOf(group: GroupId): PartitionHistory | undefined {
    return this.#shadows.get(group)?.state.history
  }

  /**
   * Returns a function that tells whether the histories of all groups have satisfied `covers` ever
   * since this call.
   */
  trackCoverage(covers: (history: PartitionHistory, group: GroupId) => boolean): () => boolean {
    const begun = Array.from(this.#shadows.values(), ({ state: { history, group } }) => {
      return { history, group, since: history.settings.since }
    })
    return () =>
      begun.length > 0 &&
      begun.length === this.#shadows.size &&
      begun.every(
        ({ history, group, since }) =>
          since > 0 && since === history.settings.since && covers(history, group)
      )
  }

  groups(): Iterable<GroupId> {
    return this.#shadows.keys()
  }

  onAdvanced(state: StateMachine): void {
    const shadow = this.#shadows.get(state.group) as Shadow
    const { changes, flushes } = shadow
    const { flushed } = state.databases
    if (flushed !== flushes.at(-1)?.flushed) flushes.push({ stamp: state.stamps.applied, flushed })
    const known = changes.length
    this.#collect(state.group, shadow)
    this.listener?.(state, changes.slice(known))
  }

  create(group: GroupId): StateMachine {
    const table = new RecordingTable()
    const options = { group, table, limits: this.#limits }
    const state = new StateMachine(options, loadSavedState(undefined, NO_ROWS))
    const shadow: Shadow = { table, state, changes: [], pageWrites: [], flushes: [], reported: [] }
    state.listener = (change) => shadow.reported.push({ ...change, stamp: state.stamps.ofChange })
    table.onPage = (write) => shadow.pageWrites.push({ ...write, stamp: state.stamps.ofChange })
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
      this.#add(shadow, change)
    }
  }

  #add({ state, changes }: Shadow, change: Stamped<KeyChange>): void {
    const { position, revision, expired, stamp } = change
    const [key, record, before] = [
      keyNameOf(changedKey(change)),
      changedRecord(change),
      changes.at(-1)
    ]
    const committed: CommittedChange = {
      group: state.group,
      index: state.applied.index,
      stamp,
      position,
      ordinal: before?.position === position ? before.ordinal + 1 : 0,
      key,
      revision,
      value: record && (utf8Text(record.value) ?? ''),
      record,
      expired,
      previous: this.#lastChanges.get(key)
    }
    changes.push(committed)
    this.#lastChanges.set(key, committed)
  }
}
