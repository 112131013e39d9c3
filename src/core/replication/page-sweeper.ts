import type { KeyRange } from '../../base/platform/state-store.ts'
import type { PageSet } from '../../base/protocol/evaluation/pages.ts'
import { PAGES_SINCE } from '../../base/protocol/formats.ts'
import { SYSTEM_GROUP } from '../../base/protocol/ids.ts'
import { SWEEP_BATCH_MAX } from '../../base/protocol/limits.ts'
import { pageOfRow, pageSetOfRow, pageSpan, UNREFERENCED_SPAN } from '../state/pages.ts'
import type { RangePage } from '../storage/cache/range-read.ts'
import type { WriteBackCache } from '../storage/cache/write-back-cache.ts'
import { leaderCommand, type ReplyContent } from './commands.ts'
import type { Replica } from './replica.ts'
import type { ReplicaHost } from './replica-host.ts'

/** The most page sets (one per deleted large value) that a group sweeps at a time. */
const SETS_MAX = 16
const NO_BYTES = new Uint8Array(0)

type OnSwept = (isSwept: boolean) => void

/** Deletes the pages that no key refers to any more, in the groups that this node leads. */
export class PageSweeper {
  readonly #host: ReplicaHost
  readonly #cache: WriteBackCache
  readonly #onFault: (fault: Error) => void
  readonly #busy = new Set<Replica>()

  constructor(host: ReplicaHost, cache: WriteBackCache, onFault: (fault: Error) => void) {
    this.#host = host
    this.#cache = cache
    this.#onFault = onFault
  }

  tick(): void {
    if (this.#host.clusterVersion() < PAGES_SINCE) return
    for (const replica of this.#host.replicas()) {
      const { pages } = replica.state
      if (!pages.mayHaveUnreferenced || replica.group === SYSTEM_GROUP) continue
      if (!replica.mayServe || !replica.raft.committedInTerm || this.#busy.has(replica)) continue
      pages.mayHaveUnreferenced = false
      this.#busy.add(replica)
      this.#sweepSets(replica, UNREFERENCED_SPAN, (isSwept) => {
        this.#busy.delete(replica)
        if (!isSwept) pages.mayHaveUnreferenced = true
      })
    }
  }

  #sweepSets(replica: Replica, range: KeyRange, done: OnSwept): void {
    this.#readKeys(replica, { range, limit: SETS_MAX }, done, ({ entries, next }) => {
      let pending = entries.length + 1
      let areAllSwept = true
      const onSwept: OnSwept = (isSwept) => {
        areAllSwept &&= isSwept
        if (--pending > 0) return
        if (!areAllSwept || next === undefined) done(areAllSwept)
        else this.#sweepSets(replica, { ...range, gte: next }, done)
      }
      for (const [rowKey] of entries) {
        const pageSet = pageSetOfRow(rowKey)
        this.#sweepPages(replica, pageSet, pageSpan(pageSet), onSwept)
      }
      onSwept(true)
    })
  }

  #sweepPages(replica: Replica, pageSet: PageSet, range: KeyRange, done: OnSwept): void {
    this.#readKeys(replica, { range, limit: SWEEP_BATCH_MAX }, done, ({ entries, next }) => {
      const pages = entries.map(([rowKey]) => pageOfRow(rowKey))
      const respond = ({ outcome }: ReplyContent): void => {
        if (outcome !== 'ok' || next === undefined) done(outcome === 'ok')
        else this.#sweepPages(replica, pageSet, { ...range, gte: next }, done)
      }
      const sweep = { type: 'sweep-pages', pageSet, pages, isLast: next === undefined } as const
      replica.mutate(leaderCommand(sweep), { respond, isExpired: () => false })
    })
  }

  /** Reads at most `limit` row keys. Ends the sweep instead if the replica no longer leads. */
  #readKeys(
    replica: Replica,
    { range, limit }: { readonly range: KeyRange; readonly limit: number },
    done: OnSwept,
    onPage: (page: RangePage) => void
  ): void {
    if (!replica.mayServe) {
      done(false)
      return
    }
    const options = { range, limit, project: () => NO_BYTES }
    this.#cache.readRange(replica.group, options, (fault, { entries, next }) => {
      if (fault !== undefined) this.#onFault(fault)
      if (this.#host.isStopped) return
      if (replica.damage !== undefined) done(false)
      else onPage({ entries: entries.slice(0, limit), next: entries[limit]?.[0] ?? next })
    })
  }
}
