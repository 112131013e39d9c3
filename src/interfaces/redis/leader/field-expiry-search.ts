import type { Timers } from '../../../base/platform/clock.ts'
import { decodeRecord, type KeyRecord } from '../../../base/protocol/keys/record.ts'
import { spanOfPrefix } from '../../../base/protocol/reads/scan.ts'
import { hasExpiryHeader, prefixOfSection } from '../../../base/protocol/redis/databases.ts'
import type { NodeReplicas } from '../../../core/replication/node-replicas.ts'
import type { ReadView } from '../../../core/replication/partition/read-view.ts'
import type { Replica } from '../../../core/replication/replica.ts'
import { hasShortHeader } from '../../../core/state/keys/keys.ts'
import { runUnlessDamaged } from '../../../core/state/rows/damage.ts'
import { dataSpan, userKeyOf } from '../../../core/state/rows/row-keys.ts'

export interface SearchDeps {
  readonly timers: Timers
  readonly nodeReplicas: Pick<NodeReplicas, 'replicas'>
}

type OnFound = (replica: Replica, key: Uint8Array, record: KeyRecord | undefined) => void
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
  readonly #onFound: OnFound
  /** The term of the latest search, and the group time at which to repeat it. */
  readonly #searches = new WeakMap<Replica, { readonly term: number; repeatAt: number }>()
  #isRunning = false

  constructor(deps: SearchDeps, onFound: OnFound) {
    this.#deps = deps
    this.#onFound = onFound
  }

  tick(): void {
    for (const replica of this.#deps.nodeReplicas.replicas()) {
      if (this.#isRunning) return
      const { isSealed, seal } = replica.state.barriers
      if (isSealed || !replica.mayServe || !replica.tryRead()) continue
      // A sealed partition forgets its due hashes, so a promotion counts as a new term.
      const term = replica.term + seal.epoch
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
    this.#isRunning = first !== undefined
    if (first === undefined) return
    const view = leaderView(replica)
    if (view === undefined) return this.#abandon(replica)
    const [gte, lt] = first
    const range = { gte, lt, isHeadEnough: hasShortHeader }
    const options = { range, limit: PAGE_ROWS, project: withFirstValueByte }
    view.range(options, (page) => {
      const current = leaderView(replica)
      if (page === undefined || current === undefined) return this.#abandon(replica)
      const { entries, next } = page
      runUnlessDamaged(() => {
        for (const [rowKey, row] of entries) {
          const key = userKeyOf(rowKey)
          const { attributes, value } = decodeRecord(row)
          if (attributes?.pageSet !== undefined && hasExpiryHeader(value))
            this.#onFound(replica, key, current.peek(key))
        }
      })
      const left: readonly Range[] = next === undefined ? rest : [[next, lt], ...rest]
      this.#deps.timers.after(PAGE_PAUSE_MS, () => this.#read(replica, left))
    })
  }

  /** A later tick begins the search anew. */
  #abandon(replica: Replica): void {
    this.#isRunning = false
    this.#searches.delete(replica)
  }
}

const leaderView = (replica: Replica): ReadView | undefined =>
  replica.isLeader ? replica.tryRead() : undefined

function withFirstValueByte(stored: Uint8Array): Uint8Array {
  const end = stored.length - decodeRecord(stored).value.length + 1
  return new Uint8Array(stored.subarray(0, end))
}
