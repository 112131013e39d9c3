import { utf8 } from '../../../src/base/protocol/bytes.ts'
import { encodeCommand, type Operation } from '../../../src/base/protocol/commands/command.ts'
import { hex } from '../../../src/base/protocol/ids.ts'
import { encodeBody } from '../../../src/core/state/log/log-entry.ts'
import {
  LOCK_PREFIX,
  META_KEY,
  SESSION_PREFIX,
  TRANSACTION_PREFIX
} from '../../../src/core/state/rows/row-keys.ts'
import type { Table } from '../../../src/core/state/rows/rows.ts'
import {
  loadSavedState,
  NO_ROWS,
  type SavedState
} from '../../../src/core/state/saved-state/meta.ts'
import { type ApplyResult, StateMachine } from '../../../src/core/state/state-machine.ts'

/** An in-memory stand-in for the write-back cache and LevelDB. */
export class MapTable implements Table {
  readonly records = new Map<string, readonly [Uint8Array, Uint8Array]>()

  get(key: Uint8Array): Uint8Array | undefined {
    return this.records.get(hex(key))?.[1]
  }

  set(key: Uint8Array, value: Uint8Array | undefined): void {
    if (value === undefined) this.records.delete(hex(key))
    else this.records.set(hex(key), [key, value])
  }

  /** Loads the state as a restart does. `backwards` reverses the order of the rows. */
  saved(backwards = false): SavedState {
    const under = (prefix: Uint8Array) => {
      const rows = [...this.records.values()].filter(([key]) => key[0] === prefix[0])
      return backwards ? rows.reverse() : rows
    }
    return loadSavedState(this.get(META_KEY), {
      sessions: under(SESSION_PREFIX),
      transactions: under(TRANSACTION_PREFIX),
      locks: under(LOCK_PREFIX)
    })
  }

  copy(): MapTable {
    const copy = new MapTable()
    for (const [key, record] of this.records) copy.records.set(key, record)
    return copy
  }

  /** All rows as text, in key order. */
  dump(): string {
    const lines = [...this.records].map(([key, [, value]]) => `${key} ${hex(value)}`)
    return lines.sort().join('\n')
  }
}

export const SESSION = '0123456789abcdef0123456789abcdef'

/** Applies one operation per entry, from a single well-behaved session. */
export class Runner {
  readonly table = new MapTable()
  readonly machine: StateMachine
  time = 1_000_000
  clusterVersion = 1
  #seq = 0

  constructor(group = 1) {
    this.machine = new StateMachine(
      { group, table: this.table },
      loadSavedState(undefined, NO_ROWS)
    )
  }

  run(operation: Operation): ApplyResult {
    const { index } = this.machine.applied
    this.#seq++
    const numbers = {
      session: SESSION,
      seq: this.#seq,
      ackedUpTo: this.#seq - 1,
      knownApplied: index
    }
    const body = encodeBody(
      this.time,
      [encodeCommand({ ...numbers, operation })],
      this.clusterVersion
    )
    return this.machine.apply(index + 1, 1, body)[0] as ApplyResult
  }

  put(key: string, value: string, more: { ttlMs?: number; ifRevision?: number } = {}): ApplyResult {
    return this.run({ type: 'put', key: utf8(key), value: utf8(value), ...more })
  }

  increment(key: string, by: number, more: { ifRevision?: number } = {}): ApplyResult {
    return this.run({ type: 'increment', key: utf8(key), by, ...more })
  }

  touch(key: string, ttlMs?: number, more: { ifRevision?: number } = {}): ApplyResult {
    const ttl = ttlMs === undefined ? {} : { ttlMs }
    return this.run({ type: 'touch', key: utf8(key), ...ttl, ...more })
  }

  delete(key: string, more: { ifRevision?: number } = {}): ApplyResult {
    return this.run({ type: 'delete', key: utf8(key), ...more })
  }

  /** Value, revision, created, expiresAt. */
  read(key: string): readonly [string, number, number, number | undefined] | undefined {
    const record = this.machine.read(utf8(key))
    if (record === undefined) return undefined
    const value = new TextDecoder().decode(record.value)
    return [value, record.revision, record.created, record.expiresAt]
  }
}
