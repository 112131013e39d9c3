import { type Coroutine, spawn } from '../../../base/platform/coroutine.ts'
import { equalBytes } from '../../../base/protocol/bytes.ts'
import { logsOfGroups } from '../../../base/protocol/cluster/log-placement.ts'
import type { ClusterMap } from '../../../base/protocol/cluster/map.ts'
import type { GroupId, LogId } from '../../../base/protocol/ids.ts'
import { includesAll, partitionSetOf } from '../../../base/protocol/keys/partition-set.ts'
import type { KeySpan } from '../../../base/protocol/reads/scan.ts'
import { BATCH_PAGES_MAX } from '../../../base/protocol/reads/scan-batch.ts'
import type { CallOf, CallOutcome, MergedSet } from '../../routing/calls/types.ts'
import type { ScanContext } from '../scans/scan.ts'
import type { Origin } from './log-reads.ts'
import type { ReadCheck } from './read-checks.ts'
import type { TransactionRetries } from './transaction-retries.ts'

type PageKind = 'scan' | 'merged-scan'

/**
 * Fetches the pages of one scan of a transaction by log, and remembers the earliest stamp of each
 * log. A page that the log's reply lacks is requested by itself, and is then newer than that stamp.
 */
export class LogScan {
  readonly context: ScanContext
  readonly #loop: TransactionRetries
  readonly #map: ClusterMap
  /** The log of each group. A group without one is read by itself. */
  readonly #logs: readonly LogId[]
  readonly #origins = new Map<LogId, Origin>()
  /** Whether a partition was no longer in its log, so that no stamp covers its page. */
  #hasMoved = false

  /** A scan `by` partition costs more, but also works while the map has the logs wrong. */
  constructor(loop: TransactionRetries, map: ClusterMap, by: 'log' | 'partition' = 'log') {
    this.#logs = by === 'log' ? logsOfGroups(map) : []
    this.#loop = loop
    this.#map = map
    const { clock, timers } = loop.context
    const call = <Kind extends PageKind>(
      page: CallOf<Kind>,
      _options: unknown,
      done: (outcome: CallOutcome<Kind>) => void
    ) => spawn(this.#fetch(page) as Coroutine<CallOutcome<Kind>>, done)
    const mergeableGroups = ({ groups }: { readonly groups: readonly GroupId[] }) =>
      this.#setsOf(groups)
    this.context = { clock, timers, call, merging: { clock, timers, call, mergeableGroups } }
  }

  /** The checks for a span that has been read in `groups`. Undefined if a stamp is missing. */
  checksOf(span: KeySpan, groups: readonly GroupId[]): readonly ReadCheck[] | undefined {
    if (this.#hasMoved) return undefined
    const checks: ReadCheck[] = []
    for (const [log, own] of this.#byLog(groups)) {
      const origin = this.#origins.get(log)
      if (origin === undefined) return undefined
      const partitions = partitionSetOf(own)
      checks.push({ type: 'range', ...span, partitions, stamp: origin.stamp, origin })
    }
    return checks
  }

  #byLog(groups: readonly GroupId[]): ReadonlyMap<LogId, readonly GroupId[]> {
    return Map.groupBy(groups, (group) => this.#logs[group] ?? group)
  }

  #setsOf(groups: readonly GroupId[]): MergedSet[] {
    const sets: MergedSet[] = []
    for (const own of this.#byLog(groups).values()) {
      for (let from = 0; own.length > 1 && from < own.length; from += BATCH_PAGES_MAX) {
        const some = own.slice(from, from + BATCH_PAGES_MAX)
        sets.push({ groups: some.map((group) => ({ group, applied: 0 })) })
      }
    }
    return sets
  }

  *#fetch(operation: CallOf<PageKind>): Coroutine<CallOutcome<PageKind>> {
    const { scan } = operation
    const isMerged = operation.kind === 'merged-scan'
    const groups = isMerged ? operation.groups : [{ group: operation.group, applied: 0 }]
    const partitions = partitionSetOf(groups.map(({ group }) => group))
    const group = groups[0]?.group as GroupId
    const log = this.#logs[group] ?? group
    const share = isMerged ? operation.share : scan.entriesMax
    const part = yield* this.#loop.logs.read(log, group, { scans: [{ partitions, share, scan }] })
    if (!part.ok) return part
    const { reply } = part
    this.#hasMoved ||= !includesAll(reply.partitions, partitions)
    this.#note(log, { partitions: reply.partitions, stamp: reply.stamp, isExact: reply.isAtomic })
    const page = reply.pages[part.firstScan]
    if (page === undefined) return yield* this.#loop.call(operation)
    if (!isMerged) return { ok: true, kind: 'scan', page, group, applied: 0, stalenessMs: 0 }
    const { partitions: count } = this.#map.settings
    return {
      ok: true,
      kind: 'merged-scan',
      page,
      groups,
      unserved: [],
      stalenessMs: 0,
      partitions: count
    }
  }

  #note(log: LogId, origin: Origin): void {
    const known = this.#origins.get(log) ?? origin
    const isSame = known.stamp === origin.stamp && equalBytes(known.partitions, origin.partitions)
    const isExact = known.isExact && origin.isExact && isSame
    this.#origins.set(log, { ...origin, stamp: Math.min(known.stamp, origin.stamp), isExact })
  }
}
