import type { Timers } from '../../../base/platform/clock.ts'
import { hasExpiryHeader, prefixOfSection } from '../../../base/protocol/redis/databases.ts'
import { spanOfPrefix } from '../../../base/protocol/scan.ts'
import type { Replica } from '../../../core/replication/replica.ts'
import type { ReplicaHost } from '../../../core/replication/replica-host.ts'
import { runUnlessDamaged } from '../../../core/state/damage.ts'
import { decodeRecord, hasShortHeader } from '../../../core/state/keys.ts'
import { dataSpan, userKeyOf } from '../../../core/state/row-keys.ts'
import type { CountDeps } from './partition-counts.ts'

export interface SearchDeps extends CountDeps {
  readonly timers: Timers
  readonly host: Pick<ReplicaHost, 'replicas'>
}

type Range = readonly [gte: Uint8Array, lt: Uint8Array]

const PAGE_ROWS = 512
const PAGE_PAUSE_MS = 10
const REPEAT_MS_MIN = 60_000

/**
 * Finds the hashes with expiring fields that a leader does not know from its own writes. It reads
 * one page at a time for the whole node, and only from sections that have had such a hash.
 */
export class FieldExpirySearch {
  readonly #deps: SearchDeps
  readonly #onFound: (replica: Replica, key: Uint8Array) => void
  /** The term of the latest search, and the group time at which to repeat it. */
  readonly #searches = new WeakMap<Replica, { readonly term: number; repeatAt: number }>()
  #isRunning = false

  constructor(deps: SearchDeps, onFound: (replica: Replica, key: Uint8Array) => void) {
    this.#deps = deps
    this.#onFound = onFound
  }

  tick(): void {
    for (const replica of this.#deps.host.replicas()) {
      if (this.#isRunning) return
      if (!replica.mayServe || !replica.isReadable) continue
      const term = replica.raft.currentTerm
      const latest = this.#searches.get(replica)
      if (latest?.term === term && replica.clock.peek() < latest.repeatAt) continue
      this.#searches.set(replica, { term, repeatAt: Infinity })
      const ranges = replica.state.databases.sectionsWithExpiringFields.map((section) =>
        dataSpan(spanOfPrefix(prefixOfSection(section)))
      )
      this.#read(replica, ranges)
    }
  }

  /** Searches again for a hash that the caller has no room to remember. */
  repeat(replica: Replica, dueAt: number): void {
    const latest = this.#searches.get(replica)
    const at = Math.max(dueAt, replica.clock.peek() + REPEAT_MS_MIN)
    if (latest !== undefined) latest.repeatAt = Math.min(latest.repeatAt, at)
  }

  #read(replica: Replica, [first, ...rest]: readonly Range[]): void {
    const mayRead = (): boolean => replica.isLeader && replica.isReadable
    this.#isRunning = first !== undefined && mayRead()
    if (first === undefined) return
    if (!this.#isRunning) return void this.#searches.delete(replica)
    const [gte, lt] = first
    const range = { gte, lt, isHeadEnough: hasShortHeader }
    const options = { range, limit: PAGE_ROWS, project: withFirstValueByte }
    this.#deps.readRange(replica.group, options, ({ entries, next }) => {
      runUnlessDamaged(() => {
        for (const [rowKey, row] of mayRead() ? entries : []) {
          const { attributes, value } = decodeRecord(row)
          if (attributes?.pageSet !== undefined && hasExpiryHeader(value))
            this.#onFound(replica, userKeyOf(rowKey))
        }
      })
      const left: readonly Range[] = next === undefined ? rest : [[next, lt], ...rest]
      this.#deps.timers.after(PAGE_PAUSE_MS, () => this.#read(replica, left))
    })
  }
}

function withFirstValueByte(stored: Uint8Array): Uint8Array {
  const end = stored.length - decodeRecord(stored).value.length + 1
  return new Uint8Array(stored.subarray(0, end))
}
